{{/*
The annotations that each Ingress controller needs, as YAML. Idle timeouts are a day, because the connection of `kubectl logs -f` is idle
while the container logs nothing.
*/}}
{{- define "gatepass.ingressAnnotations" -}}
{{- $routes := include "gatepass.routes" . | fromYaml }}
{{- $ca := include "gatepass.backendCA" . }}
{{- if eq $routes.controller "nginx" }}
nginx.ingress.kubernetes.io/backend-protocol: HTTPS
{{- if $routes.passthrough }}
nginx.ingress.kubernetes.io/ssl-passthrough: "true"
{{- else }}
nginx.ingress.kubernetes.io/proxy-read-timeout: "86400"
nginx.ingress.kubernetes.io/proxy-send-timeout: "86400"
# The API server limits request bodies itself. Buffering would delay watch events and write Secrets to the proxy's disk.
nginx.ingress.kubernetes.io/proxy-body-size: "0"
nginx.ingress.kubernetes.io/proxy-buffering: "off"
nginx.ingress.kubernetes.io/proxy-request-buffering: "off"
# The buffers must hold the response headers that set the dashboard's cookies.
nginx.ingress.kubernetes.io/proxy-buffer-size: 80k
nginx.ingress.kubernetes.io/proxy-busy-buffers-size: 160k
{{- with $ca }}
nginx.ingress.kubernetes.io/proxy-ssl-secret: {{ $.Release.Namespace }}/{{ . }}
nginx.ingress.kubernetes.io/proxy-ssl-verify: "on"
nginx.ingress.kubernetes.io/proxy-ssl-verify-depth: "3"
nginx.ingress.kubernetes.io/proxy-ssl-name: {{ $routes.backendName | quote }}
# With proxy-ssl-secret, ingress-nginx offers at most TLS 1.2 to the backend by default.
nginx.ingress.kubernetes.io/proxy-ssl-protocols: TLSv1.3
{{- end }}
{{- end }}

{{- else if eq $routes.controller "haproxy" }}
haproxy.org/timeout-server: 24h
{{- if $routes.passthrough }}
haproxy.org/ssl-passthrough: "true"
{{- if (include "gatepass.config" . | fromYaml).listen.proxyProtocol }}
haproxy.org/send-proxy-protocol: proxy-v2
{{- end }}
{{- else }}
haproxy.org/ssl-redirect: "true"
haproxy.org/server-ssl: "true"
{{- with $ca }}
haproxy.org/server-ca: {{ $.Release.Namespace }}/{{ . }}
{{- end }}
{{- end }}

{{- else if eq $routes.controller "traefik" }}
# Traefik reads the backend's settings from annotations on the Service, not on the Ingress.
traefik.ingress.kubernetes.io/router.tls: "true"

{{- else if eq $routes.controller "alb" }}
alb.ingress.kubernetes.io/listen-ports: '[{"HTTPS": {{ $routes.port }}}]'
alb.ingress.kubernetes.io/backend-protocol: HTTPS
alb.ingress.kubernetes.io/target-type: {{ eq $routes.serviceType "ClusterIP" | ternary "ip" "instance" }}
# The NetworkPolicy blocks the health port, so the ALB checks an unauthenticated endpoint on the HTTPS port.
alb.ingress.kubernetes.io/healthcheck-protocol: HTTPS
alb.ingress.kubernetes.io/healthcheck-path: /v1/cluster
# 4000 seconds is the longest idle timeout that an ALB allows.
alb.ingress.kubernetes.io/load-balancer-attributes: idle_timeout.timeout_seconds=4000
{{- end }}
{{- end }}

{{/* Takes a Service's annotations. Not empty if they select an NLB that sends traffic directly to the pods. */}}
{{- define "gatepass.nlbIpTargets" -}}
{{- $prefix := "service.beta.kubernetes.io/aws-load-balancer-" }}
{{- $types := list (get . (print $prefix "nlb-target-type")) (get . (print $prefix "type")) }}
{{- if or (has "ip" $types) (has "nlb-ip" $types) }}true{{ end }}
{{- end }}

{{/* Not empty if an AWS load balancer sends users' traffic directly to the pods. */}}
{{- define "gatepass.awsIpTargets" -}}
{{- include "gatepass.nlbIpTargets" (.Values.service.annotations | default dict) }}
{{- if (.Values.ingress).enabled }}
{{- $ingress := include "gatepass.stringMap" (list (include "gatepass.ingressAnnotations" . | fromYaml) .Values.ingress.annotations) | fromYaml }}
{{- if eq (get $ingress "alb.ingress.kubernetes.io/target-type") "ip" }}true{{ end }}
{{- end }}
{{- end }}
