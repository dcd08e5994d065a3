{{/*
Describes how traffic reaches the issuer, as YAML with these keys:
  passthrough, terminating   the name of the enabled chart value, such as `tlsRoute`, that passes TLS through or terminates it; else unset
  controller                 the Ingress controller, if there is an Ingress
  host, port                 the address that users connect to; the Service has the same port
  serviceType                the type of that Service
  backendName                the name in the issuer's own serving certificate
*/}}
{{- define "gatepass.routes" -}}
{{- $ingress := .Values.ingress | default dict }}
{{- $host := (urlParse (lower .Values.url)).hostname }}
{{- $routes := dict "host" $host "port" (include "gatepass.port" .Values.url) }}
{{- $_ := set $routes "backendName" ((.Values.terminatingProxy).backendName | default $host) }}
{{- if $ingress.enabled }}
{{- $_ := set $routes "controller" ($ingress.controller | default $ingress.className | default "") }}
{{- $_ := set $routes ($ingress.passthrough | empty | ternary "terminating" "passthrough") "ingress" }}
{{- end }}
{{- range $name, $kind := dict "tlsRoute" "passthrough" "openshiftRoute" "passthrough" "httpRoute" "terminating" }}
{{- if (get $.Values $name | default dict).enabled }}{{ $_ := set $routes $kind $name }}{{ end }}
{{- end }}
{{- $default := or $routes.passthrough $routes.terminating | empty | ternary "LoadBalancer" "ClusterIP" }}
{{- set $routes "serviceType" (.Values.service.type | default $default) | toYaml }}
{{- end }}

{{/* The name of the Secret and the ConfigMap from which a terminating proxy reads the issuer's serving CA. Empty for a public CA. */}}
{{- define "gatepass.backendCA" -}}
{{- $listen := (include "gatepass.config" . | fromYaml).listen }}
{{- if and $listen.terminatingProxy $listen.tls.authority }}{{ .Release.Name }}-backend-ca{{ end }}
{{- end }}

{{/* Takes the root context, a Gateway API kind and an alpha version. Returns the apiVersion: v1, unless only the alpha is served. */}}
{{- define "gatepass.gatewayApi" -}}
{{- $served := (first .).Capabilities.APIVersions }}
{{- $stable := "gateway.networking.k8s.io/v1" }}
{{- $alpha := print "gateway.networking.k8s.io/" (last .) }}
{{- and ($served.Has (print $alpha "/" (index . 1))) (not ($served.Has (print $stable "/" (index . 1)))) | ternary $alpha $stable }}
{{- end }}

{{/* Takes the root context and maps of annotations. */}}
{{- define "gatepass.routeMetadata" -}}
{{- $ := first . -}}
name: {{ $.Release.Name | quote }}
namespace: {{ $.Release.Namespace | quote }}
labels: {{- include "gatepass.labels" $ | nindent 2 }}
{{- with compact (rest .) }}
annotations: {{- include "gatepass.stringMap" . | nindent 2 }}
{{- end }}
{{- end }}

{{/* Takes a Service's values. Not empty if they enable the PROXY protocol on an AWS load balancer. */}}
{{- define "gatepass.sendsProxyHeader" -}}
{{- $annotations := .annotations | default dict }}
{{- $protocol := get $annotations "service.beta.kubernetes.io/aws-load-balancer-proxy-protocol" | toString }}
{{- $attributes := get $annotations "service.beta.kubernetes.io/aws-load-balancer-target-group-attributes" | toString }}
{{- /* With another class or none, the Service may get a load balancer that ignores these attributes. */}}
{{- $isAws := has (toString .loadBalancerClass) (list "eks.amazonaws.com/nlb" "service.k8s.aws/nlb") }}
{{- $hasAttribute := and .enabled $isAws (contains "proxy_protocol_v2.enabled=true" $attributes) }}
{{- if or (eq $protocol "*") $hasAttribute }}true{{ end }}
{{- end }}

{{/* Takes the root context and the issuer's configuration, and rejects combinations that cannot work. */}}
{{- define "gatepass.checkRoutes" -}}
{{- $ := first . }}
{{- $config := last . }}
{{- $listen := $config.listen }}
{{- $routes := include "gatepass.routes" $ | fromYaml }}
{{- $ingress := $.Values.ingress | default dict }}
{{- $route := or $routes.passthrough $routes.terminating }}

{{- if and $routes.passthrough $routes.terminating }}
{{- fail (printf "%s passes TLS through, and %s terminates it for the same host: enable only one" $routes.passthrough $routes.terminating) }}
{{- end }}
{{- if and $route (regexMatch "^[0-9.]+$|:" $routes.host) }}
{{- fail (printf "%s selects traffic by host name, but url has the IP address %s: use a DNS name" $route $routes.host) }}
{{- end }}
{{- range $name := list "tlsRoute" "httpRoute" }}
{{- $values := get $.Values $name | default dict }}
{{- if and $values.enabled (not $values.parentRefs) }}
{{- fail (printf "%s.parentRefs is empty: set it to the Gateway that the route attaches to, such as [{name: public, namespace: gateways}]" $name) }}
{{- end }}
{{- end }}

{{- if $ingress.enabled }}
{{- if not (has $routes.controller (list "nginx" "traefik" "haproxy" "alb" "other")) }}
{{- fail "the chart cannot determine the Ingress controller from ingress.className: set ingress.controller to nginx, traefik, haproxy, alb or other" }}
{{- end }}
{{- if and (eq $routes.controller "other") (not (or $ingress.annotations $.Values.service.annotations)) }}
{{- fail "ingress.controller is `other`, so the chart adds no annotations: set ingress.annotations or service.annotations to configure your controller for TLS passthrough, or for an HTTPS backend and long timeouts" }}
{{- end }}
{{- if and $ingress.passthrough (eq $routes.controller "alb") }}
{{- fail "an ALB cannot pass TLS through: remove ingress.passthrough, or use an NLB with service.type=LoadBalancer" }}
{{- end }}
{{- if and $ingress.passthrough $ingress.tlsSecret }}
{{- fail "with ingress.passthrough, the issuer presents the certificate: set tls.secret instead of ingress.tlsSecret" }}
{{- end }}
{{- if and (eq $routes.controller "alb") $ingress.tlsSecret }}
{{- fail "an ALB cannot use ingress.tlsSecret: set the annotation alb.ingress.kubernetes.io/certificate-arn" }}
{{- end }}
{{- end }}

{{- $breakGlassService := $.Values.breakGlassService | default dict }}
{{- if $breakGlassService.enabled }}
{{- if not $breakGlassService.loadBalancerSourceRanges }}
{{- fail "breakGlassService.loadBalancerSourceRanges is empty: list the networks from which users connect in an emergency" }}
{{- end }}
{{- $annotations := $breakGlassService.annotations | default dict }}
{{- $attributes := get $annotations "service.beta.kubernetes.io/aws-load-balancer-target-group-attributes" | toString }}
{{- if and (include "gatepass.nlbIpTargets" $annotations) (not (contains "preserve_client_ip.enabled=true" $attributes)) }}
{{- fail "breakGlassService needs the client's address, which an NLB with ip targets replaces: use instance targets, or set the target group attribute preserve_client_ip.enabled=true" }}
{{- end }}
{{- end }}

{{- $proxy := $.Values.terminatingProxy | default dict }}
{{- if and (not $listen.terminatingProxy) (or $routes.terminating $proxy.publicCA $proxy.backendName) }}
{{- fail "these values put a proxy that terminates TLS in front of the issuer, but terminatingProxy.trustedProxies is empty: list the proxy's addresses there. See docs/exposing-the-gateway.md" }}
{{- end }}
{{- if $listen.terminatingProxy }}
{{- if and (not $.Values.apiServer) (ne (toString ($config.gateway).bearerTokens) "always") }}
{{- fail "terminatingProxy is set, and a proxy that terminates TLS cannot forward client certificates: set gateway.bearerTokens=always, or use TLS passthrough. See docs/exposing-the-gateway.md" }}
{{- end }}
{{- /* Without a PROXY header, every client of a passthrough route appears to connect from the proxy's trusted address. */}}
{{- $sendsProxyHeader := and $listen.proxyProtocol (eq (toString $routes.passthrough) "ingress") (has $routes.controller (list "traefik" "haproxy")) }}
{{- if and $routes.passthrough (not $sendsProxyHeader) }}
{{- fail (printf "%s passes TLS through without a PROXY header, so its clients could forge X-Forwarded-For: remove terminatingProxy, or use a Traefik or HAProxy ingress with proxyProtocol" $routes.passthrough) }}
{{- end }}
{{- $keepsClientAddress := eq (toString $.Values.service.externalTrafficPolicy) "Local" }}
{{- if and $config.breakGlass (not (or $routes.passthrough $breakGlassService.enabled $keepsClientAddress)) }}
{{- fail "breakGlass needs client certificates, which cannot cross a proxy that terminates TLS: use passthrough, or enable breakGlassService. If the main Service is also exposed directly, set service.externalTrafficPolicy=Local instead. See docs/exposing-the-gateway.md#break-glass" }}
{{- end }}
{{- if and $proxy.backendName (not $listen.tls.certificate) }}
{{- fail "terminatingProxy.backendName needs tls.secret or tls.issuerRef, because the issuer's default certificate is valid only for the host of `url`: set one of them, or remove backendName" }}
{{- end }}
{{- end }}
{{- if and $.Values.tls.ca (not (include "gatepass.tls" $)) }}
{{- fail "tls.ca is set, but there is no serving certificate that it applies to: also set tls.secret or tls.issuerRef. For the CA of a proxy's certificate, use terminatingProxy.publicCA instead" }}
{{- end }}

{{- range $name := list "terminatingProxy" "proxyProtocol" }}
{{- range (get $listen $name | default dict).trustedProxies }}
{{- if hasSuffix "/0" . }}
{{- fail (printf "%s.trustedProxies contains %s, which would let anyone forge a client address: list only the proxies' networks" $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- $mainService := merge (dict "enabled" true) ($.Values.service | default dict) }}
{{- range $name, $service := dict "service" $mainService "breakGlassService" $breakGlassService }}
{{- if and (include "gatepass.sendsProxyHeader" $service) (not $listen.proxyProtocol) }}
{{- fail (printf "%s.annotations enables the PROXY protocol on the load balancer, but the issuer is not configured to accept it: list the load balancer's subnets in proxyProtocol.trustedProxies" $name) }}
{{- end }}
{{- end }}
{{- range list "loadBalancerClass" "loadBalancerSourceRanges" }}
{{- if and (get $.Values.service .) (ne $routes.serviceType "LoadBalancer") }}
{{- fail (printf "service.%s needs service.type=LoadBalancer. Set that type, or remove the value. To restrict access to another type of Service, use networkPolicy.ingress" .) }}
{{- end }}
{{- end }}
{{- range list "nodePort" "externalTrafficPolicy" }}
{{- if and (get $.Values.service .) (eq $routes.serviceType "ClusterIP") }}
{{- fail (printf "service.%s cannot be set on a ClusterIP Service, which is the default with an Ingress or a route: remove it, or set service.type to LoadBalancer or NodePort" .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Rejects values that open a load balancer to all addresses without saying so. */}}
{{- define "gatepass.checkLoadBalancers" -}}
{{- /* Another default type would delete the load balancers of existing installations. */}}
{{- $isLoadBalancer := eq (include "gatepass.routes" . | fromYaml).serviceType "LoadBalancer" }}
{{- if and $isLoadBalancer (not (or .Values.service.type .Values.service.loadBalancerSourceRanges)) }}
{{- fail "these values create a load balancer, which most clouds open to the internet: list your users' networks in service.loadBalancerSourceRanges. If the load balancer is internal, or if every address may connect, set service.type=LoadBalancer instead. See docs/exposing-the-gateway.md" }}
{{- end }}
{{- include "gatepass.checkSourceRanges" (list "service" .Values.service) }}
{{- if (.Values.breakGlassService).enabled }}
{{- include "gatepass.checkSourceRanges" (list "breakGlassService" .Values.breakGlassService) }}
{{- end }}
{{- end }}

{{/* Takes the name of a Service's values, and those values. kube-proxy and GKE admit every address of an IP family that has no range. */}}
{{- define "gatepass.checkSourceRanges" -}}
{{- $name := first . }}
{{- $service := last . }}
{{- $restricted := list }}
{{- range $service.loadBalancerSourceRanges }}{{ $restricted = contains ":" . | ternary "IPv6" "IPv4" | append $restricted }}{{ end }}
{{- $isDualStack := hasSuffix "DualStack" (toString $service.ipFamilyPolicy) }}
{{- range $family := $isDualStack | ternary (list "IPv4" "IPv6") $service.ipFamilies }}
{{- if and $restricted (not (has $family $restricted)) }}
{{- fail (printf "%[1]s.loadBalancerSourceRanges has no %[2]s range, so every %[2]s address could connect: add your users' %[2]s networks, or turn %[2]s off in %[1]s.ipFamilyPolicy and %[1]s.ipFamilies" $name $family) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Sets each parentRef's default group and kind explicitly. If the API server added them, Argo CD would report the route as changed. */}}
{{- define "gatepass.parentRefs" -}}
{{- $refs := list }}
{{- range . }}{{ $refs = mergeOverwrite (dict "group" "gateway.networking.k8s.io" "kind" "Gateway") . | append $refs }}{{ end }}
{{- toYaml $refs }}
{{- end }}
