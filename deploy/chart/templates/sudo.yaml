{{- $global := include "gatepass.global" . }}
{{- range .Values.sudo }}
{{- if .clusterRole }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  # The name includes the ClusterRole, because the roleRef of a binding is immutable.
  name: {{ printf "%s:sudo:%s:%s" $global .role .clusterRole | quote }}
  labels: {{- include "gatepass.labels" $ | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ .clusterRole | quote }}
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: Group
  name: gatepass:sudo:{{ .role }}
{{- end }}
{{- end }}
{{- $config := include "gatepass.config" . | fromYaml }}
{{- if $config.sudo }}
{{- $name := printf "%s-sudo" ($global | replace ":" ".") }}
---
# Allows only the issuer to write its SudoRequests. The issuer ignores forged requests anyway, but this policy also prevents deletion.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  matchConstraints:
    resourceRules:
    - apiGroups: [gatepass.dev]
      apiVersions: ["*"]
      operations: ["*"]
      resources: [sudorequests]
  validations:
  - expression: >-
      request.userInfo.username == 'system:serviceaccount:{{ .Release.Namespace }}:{{ .Release.Name }}' ||
      ![object, oldObject].exists(one, one != null && one.spec.cluster == '{{ $config.cluster.id }}')
    message: "Gatepass: only the issuer may modify sudo requests; approve them with `kubectl gatepass approve`"
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
{{- end }}
