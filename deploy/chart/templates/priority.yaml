{{- if (.Values.priority).enabled }}
{{- $name := include "gatepass.priorityName" . }}
# GKE refuses a FlowSchema whose priority level does not exist yet. Helm would create the FlowSchema first, but it keeps the order of a list.
apiVersion: v1
kind: List
metadata:
  # Only `helm lint` needs this name.
  name: {{ $name }}
items:
# Capacity at the API server that other clients can neither fill nor borrow.
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: PriorityLevelConfiguration
  metadata:
    name: {{ $name }}
    labels: {{- include "gatepass.labels" . | nindent 6 }}
    annotations:
      # Argo CD takes the list apart.
      argocd.argoproj.io/sync-wave: "-1"
  spec:
    type: Limited
    limited:
      nominalConcurrencyShares: 5
      lendablePercent: 0
      limitResponse:
        type: Queue
        queuing: {queues: 1, handSize: 1, queueLengthLimit: 100}
# Only reads of revocations use that level. A write keeps its seat while it waits for an admission webhook, so a few `sudo` requests could
# fill the level and stop the gateway.
- apiVersion: flowcontrol.apiserver.k8s.io/v1
  kind: FlowSchema
  metadata:
    name: {{ $name }}
    labels: {{- include "gatepass.labels" . | nindent 6 }}
  spec:
    priorityLevelConfiguration:
      name: {{ $name }}
    # Before the built-in schema `kube-system-service-accounts`, which has 900, and deploy/flowschema.yaml, which has 1000.
    matchingPrecedence: 850
    rules:
    - subjects:
      - kind: ServiceAccount
        serviceAccount: {namespace: {{ .Release.Namespace | quote }}, name: {{ .Release.Name | quote }}}
      resourceRules:
      - apiGroups: [gatepass.dev]
        resources: [revocations]
        verbs: [get, list, watch]
        clusterScope: true
---
# The issuer's other requests stay apart from those of ordinary service accounts. Users' requests match neither schema.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: other.{{ $name }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  priorityLevelConfiguration:
    name: workload-high
  matchingPrecedence: 860
  distinguisherMethod:
    type: ByUser
  rules:
  - subjects:
    - kind: ServiceAccount
      serviceAccount: {namespace: {{ .Release.Namespace | quote }}, name: {{ .Release.Name | quote }}}
    resourceRules:
    - apiGroups: ["*"]
      resources: ["*"]
      verbs: ["*"]
      clusterScope: true
      namespaces: ["*"]
    nonResourceRules:
    - nonResourceURLs: ["*"]
      verbs: ["*"]
{{- if not (include "gatepass.existingPriorityClass" .) }}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata:
  name: {{ $name }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
# The highest value below those of the built-in `system-` classes.
value: 1000000000
description: Keeps other workloads from preempting the pods through which users reach the cluster.
{{- end }}
{{- end }}
