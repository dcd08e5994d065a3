{{- with .Values.tls.issuerRef }}
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $.Release.Name | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" $ | nindent 4 }}
spec:
  secretName: {{ include "gatepass.tls" $ | quote }}
  dnsNames: [{{ (include "gatepass.routes" $ | fromYaml).backendName | quote }}]
  issuerRef: {{- toYaml . | nindent 4 }}
{{- end }}
