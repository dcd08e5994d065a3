{{- $files := dict }}
{{- range $position, $entry := .Values.breakGlass }}{{ $_ := set $files (printf "break-glass-%d.kit" $position) $entry.kit }}{{ end }}
{{- with .Values.tls.ca }}{{ $_ := set $files "serving-ca.crt" . }}{{ end }}
{{- with (.Values.terminatingProxy).publicCA }}{{ $_ := set $files "public-ca.crt" . }}{{ end -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
data:
  issuer.yaml: |
    {{- include "gatepass.config" . | nindent 4 }}
    {{- /* Replicas report only the digest of issuer.yaml, so it must change with the files that it refers to. */}}
    {{- with $files }}
    # The checksum of the other files: {{ toJson . | sha256sum }}
    {{- end }}
  {{- range $name, $text := $files }}
  {{ $name }}: {{ $text | quote }}
  {{- end }}
  {{- if (.Values.signer).agent }}
  agent.sh: |
    {{- .Files.Get "agent.sh" | nindent 4 }}
  {{- end }}
