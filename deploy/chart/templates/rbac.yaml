{{- $rules := .Files.Get "rules.yaml" | fromYaml }}
{{- $global := include "gatepass.global" . }}
# A pod gets this account's token only if it sets automountServiceAccountToken itself.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
  {{- with (.Values.serviceAccount).annotations }}
  annotations: {{- include "gatepass.stringMap" (list .) | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
rules:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [{{ .Release.Name }}-keys, {{ .Release.Name }}-keys-last-good]
  verbs: [get, update]
# The record of the keys that an emergency rotation dropped. The issuer creates it, so that no sync or rollback resets it.
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [{{ .Release.Name }}-keys-dropped]
  verbs: [get, create, patch]
{{ toYaml $rules.accounts }}
{{- if not (or .Values.apiServer (omit (.Values.signer | default dict) "switchedAt")) }}
# A key rotation waits for every pod, including those that no Service lists because they are terminating or not ready.
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
{{- end }}
{{- if include "gatepass.config" . | fromYaml | include "gatepass.drainSeconds" }}
# A draining replica reads its own pod, to learn when it must exit.
- apiGroups: [""]
  resources: [pods]
  verbs: [get]
{{- end }}
{{- with include "gatepass.backendCA" . }}
- apiGroups: [""]
  resources: [secrets, configmaps]
  resourceNames: [{{ . }}]
  verbs: [get, update]
{{- end }}
{{- if (include "gatepass.config" . | fromYaml).notifications }}
{{ toYaml $rules.notifications }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ .Release.Name | quote }}
subjects:
- kind: ServiceAccount
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
rules:
{{ toYaml $rules.issuer }}
{{- if .Values.podCertificates }}
{{ toYaml $rules.podCertificates }}
{{- end }}
{{- if not .Values.apiServer }}
{{- /*
A 1.36 API server that emulates 1.35 has no constrained impersonation, and Helm sees only the binary's version. Detect such a server
by the absence of MutatingAdmissionPolicy v1, which is new in 1.36. `helm template` has no list of kinds, so it uses only the version.
*/}}
{{- $apis := .Capabilities.APIVersions }}
{{- $knowsKinds := $apis.Has "admissionregistration.k8s.io/v1/ValidatingAdmissionPolicy" }}
{{- $isOlder := and $knowsKinds (not ($apis.Has "admissionregistration.k8s.io/v1/MutatingAdmissionPolicy")) }}
{{- $constrained := and (semverCompare ">=1.36-0" .Capabilities.KubeVersion.Version) (not $isOlder) }}
{{- if hasKey .Values "constrainedImpersonation" }}{{ $constrained = .Values.constrainedImpersonation }}{{ end }}
{{ ternary $rules.gateway $rules.gatewayBefore136 $constrained | toYaml }}
{{- range (include "gatepass.config" . | fromYaml).authentication.jwt }}
{{- range dig "claimMappings" "extra" list . }}
- apiGroups: [authentication.k8s.io]
  resources: [{{ printf "userextras/%s" .key | quote }}]
  verbs: [{{ ternary "impersonate:user-info" "impersonate" $constrained | quote }}]
{{- end }}
{{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $global | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $global | quote }}
subjects:
- kind: ServiceAccount
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $global }}-revoker
  labels: {{- include "gatepass.labels" . | nindent 4 }}
rules:
{{ toYaml $rules.revoker }}
