{{- if .Values.breakGlass }}
{{- $role := .Values.breakGlassClusterRole | default "cluster-admin" }}
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  # The name includes the ClusterRole, because the roleRef of a binding is immutable.
  name: {{ printf "%s:break-glass:%s" (include "gatepass.global" .) $role | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $role | quote }}
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: Group
  name: gatepass:break-glass
{{- end }}
{{- if (.Values.breakGlassService).enabled }}
{{- $service := .Values.breakGlassService }}
---
# A second load balancer, which carries break-glass certificates around a proxy that terminates TLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | trunc 51 }}-break-glass
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
  {{- with $service.annotations }}
  annotations: {{- include "gatepass.stringMap" (list .) | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  selector: {{- include "gatepass.selector" . | nindent 4 }}
  # Preserves the client's address. A node's address may be that of a trusted proxy, from which the issuer requests no certificate.
  externalTrafficPolicy: Local
  {{- with $service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with $service.ipFamilies }}
  ipFamilies: {{ toJson . }}
  {{- end }}
  {{- with $service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson $service.loadBalancerSourceRanges }}
  ports:
  - {name: https, port: 443, targetPort: https}
{{- end }}
