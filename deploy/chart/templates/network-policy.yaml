{{- $policy := .Values.networkPolicy | default dict }}
{{- if dig "enabled" true $policy }}
{{- $config := include "gatepass.config" . | fromYaml }}
{{- $storage := ($config.recording).storage | default "" }}
{{- $endpoint := regexFind "[?&]endpoint=[^&]+" $storage | replace "%3A" ":" | replace "%2F" "/" | splitList "endpoint=" | last }}
{{- /* $cloud is the URL scheme of the recording bucket, such as `s3:`, if the issuer accesses it with workload identity. */}}
{{- $cloud := (.Values.recording).credentialsSecret | empty | ternary (regexFind "^[a-z0-9]+:" $storage) "" }}
{{- $podIdentity := or (and $config.signer.aws (not ($config.signer.aws).role)) (eq $cloud "s3:") }}
# To allow more traffic, add your own NetworkPolicy: policies are additive.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "gatepass.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  {{- $replicas := dict "podSelector" (dict "matchLabels" (include "gatepass.selector" . | fromYaml)) }}
  {{- $named := list }}
  ingress:
  {{- range $policy.ingress }}
  {{- range .ports }}{{ $named = toString .port | append $named }}{{ end }}
  - {{ toJson . }}
  {{- end }}
  {{- if and $policy.ingress (.Values.breakGlassService).enabled }}
  # Clients of the break-glass load balancer. A range of all addresses excludes the trusted proxies' networks, from which a client could
  # forge its address.
  - ports:
    - port: https
      protocol: TCP
    from:
    {{- range $range := .Values.breakGlassService.loadBalancerSourceRanges }}
    {{- $block := dict "cidr" $range }}
    {{- range ($config.listen.terminatingProxy).trustedProxies }}
    {{- if and (hasSuffix "/0" $range) (eq (contains ":" .) (contains ":" $range)) }}
    {{- $cidr := contains "/" . | ternary . (print . (contains ":" . | ternary "/128" "/32")) }}
    {{- $_ := append ($block.except | default list) $cidr | set $block "except" }}
    {{- end }}
    {{- end }}
    - ipBlock: {{ toJson $block }}
    {{- end }}
  {{- end }}
  # Open to all sources by default: users connect from their own machines, and the issuer authenticates each request.
  - ports:
    - port: https
      protocol: TCP
    {{- if $policy.ingress }}
    # Replicas query each other for active users.
    from: [{{ toJson $replicas }}]
    {{- end }}
  {{- $webhooks := print "https://" (($config.webhooks).address | default "") | include "gatepass.port" }}
  {{- if and .Values.apiServer (not (or (has "webhooks" $named) (has $webhooks $named))) }}
  # Also open to all sources: API servers use the host network, which policies cannot select by labels. Clients without a
  # certificate from the CA in `webhooks.clients.ca` are refused during the TLS handshake.
  - ports:
    - port: webhooks
      protocol: TCP
  {{- end }}
  # The health port is open only to the Job that waits for a reload and, with `monitoring`, to Prometheus. Kubelet probes need no rule: a
  # node can always reach its pods.
  - ports:
    - port: health
      protocol: TCP
    from:
    - podSelector:
        matchLabels: {{- include "gatepass.reloadSelector" . | nindent 10 }}
  {{- $health := print "https://" $config.listen.healthAddress | include "gatepass.port" }}
  {{- if and .Values.monitoring (not (or (has "health" $named) (has $health $named))) }}
  - ports:
    - port: health
      protocol: TCP
    from:
    - namespaceSelector: {}
      podSelector:
        matchLabels:
          app.kubernetes.io/name: prometheus
  {{- end }}
  egress:
  {{- if $policy.egress }}
  {{- toYaml $policy.egress | nindent 2 }}
  - to: [{{ toJson $replicas }}]
    ports:
    - port: {{ print "https://" $config.listen.address | include "gatepass.port" }}
      protocol: TCP
  {{- else }}
  {{- include "gatepass.dnsRule" . | nindent 2 }}
  # The ports of API servers (16443 on MicroK8s), most identity providers, and the issuer's own pods, which `check --online` probes.
  # Policies apply to a Service's target port; `kubectl get endpointslice -n default kubernetes` shows the API server's target port.
  # This rule has no `to`: API servers and ingress controllers often use a node's address, which Cilium matches to no ipBlock or selector.
  - ports:
    {{- $open := list "443" "6443" "8443" "16443" }}
    {{- range $open }}
    - port: {{ . }}
      protocol: TCP
    {{- end }}
  {{- $ports := list (print "https://" $config.listen.address | include "gatepass.port") (.Values.idp.proxy | default "" | include "gatepass.port") }}
  {{- range $config.authentication.jwt }}{{ $ports = include "gatepass.port" .issuer.url | append $ports }}{{ end }}
  {{- range list ($config.signer.vault).url ($config.signer.aws).url ($config.signer.aws).stsUrl | compact }}
  {{- $ports = include "gatepass.port" . | append $ports }}
  {{- end }}
  {{- range ((.Values.signer).agent).ports }}{{ $ports = toString . | append $ports }}{{ end }}
  {{- /* `check --online` connects to `url`. Envoy Gateway's pods listen on 10443 for port 443. */}}
  {{- $routes := include "gatepass.routes" . | fromYaml }}
  {{- if or $routes.passthrough $routes.terminating $config.listen.terminatingProxy }}{{ $ports = append $ports $routes.port }}{{ end }}
  {{- if or (.Values.tlsRoute).enabled (.Values.httpRoute).enabled }}{{ $ports = append $ports "10443" }}{{ end }}
  {{- if (.Values.notifications).secret }}{{ $ports = .Values.notifications.port | default 443 | toString | append $ports }}{{ end }}
  {{- with $endpoint }}
  {{- $ports = regexMatch "^http://[^:]+$" . | ternary "80" (include "gatepass.port" .) | append $ports }}
  {{- end }}
  {{- range $open }}{{ $ports = without $ports . }}{{ end }}
  {{- with uniq $ports }}
  # Other configured ports. Policies cannot select by host name, so every address is allowed except cloud metadata services (link-local
  # addresses and fd00:ec2::254). The namespaceSelector is for network plugins that do not match pods to an ipBlock.
  - to:
    - ipBlock:
        cidr: 0.0.0.0/0
        except: [169.254.0.0/16]
    - ipBlock:
        cidr: ::/0
        except: ["fe80::/10", "fd00:ec2::/32"]
    - namespaceSelector: {}
    ports:
    {{- range . }}
    - port: {{ . }}
      protocol: TCP
    {{- end }}
  {{- end }}
  {{- if eq $cloud "gs:" }}
  # GKE's metadata server, with and without Dataplane V2.
  - to: [{ipBlock: {cidr: 169.254.169.254/32}}]
    ports: [{port: 80, protocol: TCP}]
  - to: [{ipBlock: {cidr: 169.254.169.252/32}}]
    ports: [{port: 988, protocol: TCP}]
  {{- end }}
  {{- if $podIdentity }}
  # The EKS Pod Identity agent.
  - to:
    - ipBlock: {cidr: 169.254.170.23/32}
    - ipBlock: {cidr: "fd00:ec2::23/128"}
    ports:
    - port: 80
      protocol: TCP
  {{- end }}
  {{- end }}
---
# Lets the Job that waits for a reload find and query the replicas, also in a namespace that denies all traffic by default.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ .Release.Name }}-reload
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "gatepass.reloadSelector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  egress:
  - to: [{{ toJson $replicas }}]
    ports:
    - port: {{ $health }}
      protocol: TCP
  {{- with $policy.egress }}
  {{- toYaml . | nindent 2 }}
  {{- else }}
  {{- include "gatepass.dnsRule" . | nindent 2 }}
  {{- end }}
{{- if and $podIdentity (not $policy.egress) (.Capabilities.APIVersions.Has "cilium.io/v2/CiliumNetworkPolicy") }}
---
# Cilium treats traffic to the EKS Pod Identity agent as traffic to the pod's node, which no `ipBlock` matches.
apiVersion: cilium.io/v2
kind: CiliumNetworkPolicy
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  endpointSelector:
    matchLabels: {{- include "gatepass.selector" . | nindent 6 }}
  egress:
  - toEntities: [host]
    toPorts:
    - ports:
      - {port: "80", protocol: TCP}
{{- end }}
{{- end }}

{{- define "gatepass.dnsRule" -}}
# Allow DNS to any address: on GKE, and with NodeLocal DNSCache, pods query a link-local address that no selector matches. OpenShift's
# DNS servers listen on port 5353.
- ports:
  {{- range list 53 5353 }}
  - port: {{ . }}
    protocol: UDP
  - port: {{ . }}
    protocol: TCP
  {{- end }}
{{- end }}
