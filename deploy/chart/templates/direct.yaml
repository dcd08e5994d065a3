{{- if .Values.apiServer }}
# The authorization and audit webhooks. This is a separate Service so that it is not exposed externally by mistake. API servers use
# its IP address, because most cannot resolve cluster DNS names.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-webhooks
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
  annotations:
    # A new Service would get another address, and revocations would have no effect after a reinstall.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Delete=false
spec:
  selector: {{- include "gatepass.selector" . | nindent 4 }}
  ports:
  - name: webhooks
    port: 443
    targetPort: webhooks
---
# The files that the API server's flags refer to. The files that contain keys are in the issuer's Secret instead.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-apiserver
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
data:
  authorization.yaml: |
    {{- $unknown := semverCompare ">=1.34-0" .Capabilities.KubeVersion.Version | ternary "^$" "orizedRequests:" }}
    {{- range .Files.Lines "apiserver/authorization.yaml" }}
    {{- if not (regexMatch $unknown .) }}
    {{ . }}
    {{- end }}
    {{- end }}
  audit-policy.yaml: |
    {{- .Files.Get "apiserver/audit-policy.yaml" | nindent 4 }}
{{- end }}
