{{- if (.Values.ingress).enabled }}
{{- $ingress := .Values.ingress }}
{{- $routes := include "gatepass.routes" . | fromYaml }}
{{- $isTraefik := eq $routes.controller "traefik" }}
{{- if and $isTraefik $ingress.passthrough }}
{{- $class := empty $ingress.className | ternary dict (dict "kubernetes.io/ingress.class" $ingress.className) }}
# Traefik cannot pass TLS through for an Ingress, so the chart creates an IngressRouteTCP instead. An annotation selects the Traefik
# instance, because only recent versions support `spec.ingressClassName`.
apiVersion: traefik.io/v1alpha1
kind: IngressRouteTCP
metadata: {{- include "gatepass.routeMetadata" (list . $class $ingress.annotations) | nindent 2 }}
spec:
  {{- with get ($ingress.annotations | default dict) "traefik.ingress.kubernetes.io/router.entrypoints" }}
  entryPoints: {{ nospace . | splitList "," | toJson }}
  {{- end }}
  tls: {passthrough: true}
  routes:
  - match: HostSNI(`{{ $routes.host }}`)
    services:
    - name: {{ .Release.Name | quote }}
      port: {{ $routes.port }}
      {{- if (include "gatepass.config" . | fromYaml).listen.proxyProtocol }}
      proxyProtocol: {version: 2}
      {{- end }}
{{- else }}
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {{- include "gatepass.routeMetadata" (list . (include "gatepass.ingressAnnotations" . | fromYaml) $ingress.annotations) | nindent 2 }}
spec:
  {{- with $ingress.className }}
  ingressClassName: {{ . | quote }}
  {{- end }}
  {{- /* Traefik logs an error for a `tls` entry without a Secret. It needs no entry, because the `router.tls` annotation enables TLS. */}}
  {{- if or $ingress.tlsSecret (not $isTraefik) }}
  tls:
  - hosts: [{{ $routes.host | quote }}]
    {{- with $ingress.tlsSecret }}
    secretName: {{ . | quote }}
    {{- end }}
  {{- end }}
  rules:
  - host: {{ $routes.host | quote }}
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: {{ .Release.Name | quote }}
            port: {name: https}
{{- if $isTraefik }}
---
# Configures how Traefik verifies the issuer's certificate. An annotation on the Service refers to this object.
apiVersion: traefik.io/v1alpha1
kind: ServersTransport
metadata: {{- include "gatepass.routeMetadata" (list .) | nindent 2 }}
spec:
  serverName: {{ $routes.backendName | quote }}
  {{- with include "gatepass.backendCA" . }}
  # `rootCAs` replaces this field, but only since Traefik 3.4.
  rootCAsSecrets: [{{ . }}]
  {{- end }}
{{- end }}
{{- end }}
{{- end }}
