{{- with .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "gatepass.tls" $ | quote }}
  {{- $name := (include "gatepass.routes" $ | fromYaml).backendName }}
  {{- $isAddress := regexMatch "^[0-9.]+$|:" $name }}
  {{ ternary "ipAddresses" "dnsNames" $isAddress }}: [{{ $name | quote }}]
  {{- /* HAProxy looks for an IP address only among the DNS names. */}}
  {{- if and $isAddress (include "gatepass.config" $ | fromYaml).listen.terminatingProxy }}
  dnsNames: [{{ $name | quote }}]
  {{- end }}
  {{- with $.Values.tls.privateKey }}
  privateKey: {{- toYaml . | nindent 4 }}
  {{- end }}
  issuerRef: {{- toYaml . | nindent 4 }}
{{- end }}
