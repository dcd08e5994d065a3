{{- if (.Values.openshiftRoute).enabled }}
{{- /* By default, the router closes a connection that has been idle for an hour. */}}
{{- $timeout := dict "haproxy.router.openshift.io/timeout-tunnel" "24h" }}
apiVersion: route.openshift.io/v1
kind: Route
metadata: {{- include "gatepass.routeMetadata" (list . $timeout .Values.openshiftRoute.annotations) | nindent 2 }}
spec:
  host: {{ (include "gatepass.routes" . | fromYaml).host | quote }}
  to: {kind: Service, name: {{ .Release.Name | quote }}, weight: 100}
  port: {targetPort: https}
  tls: {termination: passthrough, insecureEdgeTerminationPolicy: None}
  wildcardPolicy: None
{{- end }}
