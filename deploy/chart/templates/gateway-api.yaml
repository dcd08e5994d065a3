{{- $routes := include "gatepass.routes" . | fromYaml }}
{{- if (.Values.tlsRoute).enabled }}
# The Gateway's listener must have the protocol TLS and the mode Passthrough.
apiVersion: {{ include "gatepass.gatewayApi" (list . "TLSRoute" "v1alpha2") }}
kind: TLSRoute
metadata: {{- include "gatepass.routeMetadata" (list . .Values.tlsRoute.annotations) | nindent 2 }}
spec:
  parentRefs: {{- include "gatepass.parentRefs" .Values.tlsRoute.parentRefs | nindent 2 }}
  hostnames: [{{ $routes.host | quote }}]
  rules:
  - backendRefs:
    - {group: "", kind: Service, name: {{ .Release.Name | quote }}, port: {{ $routes.port }}, weight: 1}
{{- end }}
{{- if (.Values.httpRoute).enabled }}
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {{- include "gatepass.routeMetadata" (list . .Values.httpRoute.annotations) | nindent 2 }}
spec:
  parentRefs: {{- include "gatepass.parentRefs" .Values.httpRoute.parentRefs | nindent 2 }}
  hostnames: [{{ $routes.host | quote }}]
  rules:
  - matches:
    - path: {type: PathPrefix, value: /}
    backendRefs:
    - {group: "", kind: Service, name: {{ .Release.Name | quote }}, port: {{ $routes.port }}, weight: 1}
    # Disable the timeout. By default, Envoy Gateway aborts every request, including a watch, after 15 seconds.
    timeouts: {request: 0s}
---
apiVersion: {{ include "gatepass.gatewayApi" (list . "BackendTLSPolicy" "v1alpha3") }}
kind: BackendTLSPolicy
metadata: {{- include "gatepass.routeMetadata" (list .) | nindent 2 }}
spec:
  targetRefs:
  - {group: "", kind: Service, name: {{ .Release.Name | quote }}}
  validation:
    hostname: {{ $routes.backendName | quote }}
    {{- with include "gatepass.backendCA" . }}
    caCertificateRefs:
    - {group: "", kind: ConfigMap, name: {{ . }}}
    {{- else }}
    wellKnownCACertificates: System
    {{- end }}
{{- end }}
