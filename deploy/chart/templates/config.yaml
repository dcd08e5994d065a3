apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
data:
  issuer.yaml: |
    {{- include "gatepass.config" . | nindent 4 }}
  {{- range $position, $entry := .Values.breakGlass }}
  break-glass-{{ $position }}.kit: {{ $entry.kit | quote }}
  {{- end }}
  {{- with .Values.tls.ca }}
  serving-ca.crt: {{ . | quote }}
  {{- end }}
  {{- with (.Values.terminatingProxy).publicCA }}
  public-ca.crt: {{ . | quote }}
  {{- end }}
  {{- if (.Values.signer).agent }}
  agent.sh: |
    {{- .Files.Get "agent.sh" | nindent 4 }}
  {{- end }}
