{{- if .Values.monitoring }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labelsWith" (list . .Values.monitoringLabels) | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "gatepass.selector" . | nindent 6 }}
  podMetricsEndpoints:
  - port: health
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labelsWith" (list . .Values.monitoringLabels) | nindent 4 }}
spec:
  {{- .Files.Get "alerts.yaml" | nindent 2 }}
---
# A dashboard that Grafana's sidecar loads.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ .Release.Name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labelsWith" (list . (dict "grafana_dashboard" "1")) | nindent 4 }}
data:
  gatepass.json: |
    {{- $panels := list }}
    {{- range $n, $panel := list
      (list "Requests through the gateway" "outcome" "sum by (outcome) (rate(gatepass_gateway_requests_total[5m]))")
      (list "In-flight requests, including watches and shells" "pod" "gatepass_gateway_open_requests")
      (list "Requests that the gateway closed" "reason" "sum by (reason) (increase(gatepass_gateway_closed_requests_total[5m]))")
      (list "Certificates" "outcome" "sum by (outcome) (increase(gatepass_certificates_total[5m])) > 0")
      (list "Findings" "finding" "sum by (finding) (increase(gatepass_findings_total[5m]))")
      (list "Active revocations" "pod" "gatepass_revocations")
      (list "Seconds since revocations were read" "pod" "gatepass_revocation_view_age_seconds")
    }}
    {{- $place := dict "w" 12 "h" 8 "x" (mod $n 2 | mul 12) "y" (div $n 2 | mul 8) }}
    {{- $target := dict "refId" "A" "legendFormat" (index $panel 1 | printf "{{%s}}") "expr" (index $panel 2) }}
    {{- $panels = dict "title" (index $panel 0) "type" "timeseries" "gridPos" $place "targets" (list $target) | append $panels }}
    {{- end }}
    {{- dict "title" "Gatepass" "uid" "gatepass" "schemaVersion" 39 "panels" $panels | toJson | nindent 4 }}
{{- end }}
