{{/*
`helm upgrade --reuse-values` uses the previous release's values.yaml, which lacks newer values. The templates must therefore work when a
newer value is missing: access it as (.Values.a).b, and repeat its default in the template unless the default is empty.
A value that is set to null is missing too, because Helm then removes its default.
*/}}

{{/* A Deployment's selector is immutable, so these labels must never change. */}}
{{- define "gatepass.selector" -}}
app.kubernetes.io/name: gatepass
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "gatepass.labels" -}}
{{ include "gatepass.labelsWith" (list .) }}
{{- end }}

{{/* Takes the root context, followed by maps of additional labels. */}}
{{- define "gatepass.labelsWith" -}}
{{- $ := first . }}
{{- $standard := dict
  "app.kubernetes.io/version" $.Chart.AppVersion
  "app.kubernetes.io/managed-by" $.Release.Service
  "helm.sh/chart" (printf "%s-%s" $.Chart.Name $.Chart.Version | replace "+" "_")
}}
{{- $selector := include "gatepass.selector" $ | fromYaml }}
{{- include "gatepass.stringMap" (concat (list $standard ($.Values.global).commonLabels $.Values.commonLabels) (rest .) (list $selector)) }}
{{- end }}

{{/* Merges a list of maps into labels or annotations. Later maps win, and numbers and booleans become strings. */}}
{{- define "gatepass.stringMap" -}}
{{- $merged := dict }}
{{- range compact . }}
{{- range $key, $value := . }}
{{- if kindIs "invalid" $value }}
{{- $_ := unset $merged $key }}
{{- else }}
{{- $_ := set $merged $key (kindIs "string" $value | ternary $value (toJson $value)) }}
{{- end }}
{{- end }}
{{- end }}
{{- toYaml $merged }}
{{- end }}

{{/*
A published chart stores its default image and digest in Chart.yaml. If they were in values.yaml, `--reuse-values` would keep the previous
release's digest. The default digest is not used if the repository or tag is overridden, because that image may have a different digest.
*/}}
{{- define "gatepass.image" -}}
{{- $image := .Values.image | default dict }}
{{- if kindIs "string" $image }}
{{- $image }}
{{- else }}
{{- $published := index .Chart.Annotations "gatepass.dev/image" | default "gatepass-issuer" | splitList "@" }}
{{- $digest := $image.digest }}
{{- if not (or $digest $image.repository $image.tag) }}{{ $digest = rest $published | first }}{{ end }}
{{- /* toJson prints a numeric tag such as 20270131 without an exponent. */}}
{{- $tag := $image.tag | default .Chart.AppVersion | toJson | trimAll "\"" }}
{{- $image.repository | default (first $published) }}:{{ $tag }}{{ with $digest }}@{{ . }}{{ end }}
{{- end }}
{{- end }}

{{/* Takes a container's `resources` value, followed by its default CPU request, memory request and memory limit. */}}
{{- define "gatepass.resources" -}}
{{- $default := dict "requests" (dict "cpu" (index . 1) "memory" (index . 2)) "limits" (dict "memory" (index . 3)) }}
{{- first . | default $default | toJson }}
{{- end }}

{{/* A name for cluster-scoped objects that is unique to this installation. */}}
{{- define "gatepass.global" -}}
{{ if ne .Release.Name .Release.Namespace }}{{ .Release.Namespace }}:{{ end }}{{ .Release.Name }}
{{- end }}

{{/* Like gatepass.global, for kinds whose names cannot have a colon. A namespace has no dot, so the name is unambiguous. */}}
{{- define "gatepass.priorityName" -}}
gatepass.{{ .Release.Namespace }}.{{ .Release.Name }}
{{- end }}

{{- define "gatepass.existingPriorityClass" -}}
{{ .Values.priorityClassName | default (.Values.global).priorityClassName | default "" }}
{{- end }}

{{- define "gatepass.tls" -}}
{{ if .Values.tls.issuerRef }}{{ .Release.Name }}-tls{{ else }}{{ .Values.tls.secret | default "" }}{{ end }}
{{- end }}

{{- define "gatepass.port" -}}
{{ (urlParse .).host | regexFind ":[0-9]+$" | trimPrefix ":" | default "443" }}
{{- end }}

{{/*
Takes the issuer's configuration, and returns the seconds to allow for `limits.shutdownTimeout`, but no fewer than its default. The issuer
reads more notations than 1m30s. For those, this returns the longest timeout that the issuer accepts.
*/}}
{{- define "gatepass.shutdownSeconds" -}}
{{- $timeout := (.limits).shutdownTimeout | default "30s" | toString }}
{{- if regexMatch "^([0-9]+m)?([0-9]+s)?$" $timeout }}
{{- $minutes := regexFind "[0-9]+m" $timeout | trimSuffix "m" | atoi }}
{{- $seconds := regexFind "[0-9]+s" $timeout | trimSuffix "s" | atoi }}
{{- add (mul 60 $minutes) $seconds | max 30 }}
{{- else }}
{{- 120 }}
{{- end }}
{{- end }}

{{/*
Takes the issuer's configuration, and returns the seconds to allow for `gateway.streams.drainTimeout`, or nothing if it is not set. For a
notation other than 1h30m, this returns the longest timeout that the issuer accepts.
*/}}
{{- define "gatepass.drainSeconds" -}}
{{- with ((.gateway).streams).drainTimeout }}
{{- $timeout := toString . }}
{{- $seconds := 43200 }}
{{- if regexMatch "^([0-9]+h)?([0-9]+m)?([0-9]+s)?$" $timeout }}
{{- $seconds = 0 }}
{{- range $unit, $length := dict "h" 3600 "m" 60 "s" 1 }}
{{- $seconds = regexFind (print "[0-9]+" $unit) $timeout | trimSuffix $unit | atoi | mul $length | add $seconds }}
{{- end }}
{{- end }}
{{- $seconds }}
{{- end }}
{{- end }}

{{- define "gatepass.config" -}}
{{- include "gatepass.check" . -}}
{{- $config := mergeOverwrite (include "gatepass.defaults" . | fromYaml) .Values.config }}
{{- with .Values.extraIdentityProviders }}
{{- $_ := concat ($config.authentication.jwt | default list) . | set $config.authentication "jwt" }}
{{- end }}
{{- if include "gatepass.drainSeconds" $config }}
{{- $address := printf "%s-draining.%s.svc:%s" .Release.Name .Release.Namespace ($config.listen.address | splitList ":" | last) }}
{{- $_ := $config.listen.drainingReplicas | default (list $address) | set $config.listen "drainingReplicas" }}
{{- include "gatepass.checkDrain" . }}
{{- end }}
{{- include "gatepass.checkRoutes" (list . $config) }}
{{- include "gatepass.checkLoadBalancers" . }}
{{- include "gatepass.issuerYaml" $config }}
{{- end }}

{{/*
Like toYaml, but also quotes the strings that only the issuer's parser reads as another type: numbers that overflow in Go, such as 83e4721,
and booleans in mixed case. A temporary prefix forces the quotes.
*/}}
{{- define "gatepass.issuerYaml" -}}
{{- $ambiguous := `(?i)([\[{:,]")([-+]?[0-9.]+e[-+]?[0-9]+|[-+]?0[box][0-9a-f_]+|true|false|yes|no|on|off)"` }}
{{- regexReplaceAll $ambiguous (toJson .) `${1}@quote@${2}"` | fromJson | toYaml | replace "'@quote@" "'" }}
{{- end }}

{{- define "gatepass.defaults" -}}
{{- $url := urlParse (lower .Values.url) -}}
{{- $idp := .Values.idp -}}
apiVersion: gatepass.dev/v1alpha1
kind: IssuerConfiguration
cluster:
  id: {{ regexReplaceAll "[^a-z0-9.]+" (trimSuffix ":443" $url.host) "-" | trimAll "-" | quote }}
  name: {{ .Values.name | default $url.hostname | quote }}
  url: {{ .Values.url | quote }}
  {{- with .Values.apiServer }}
  apiServer: {url: {{ . | quote }}}
  {{- end }}
listen:
  address: "[::]:8443"
  healthAddress: "[::]:8081"
  {{- if not .Values.apiServer }}
  replicas: ["{{ .Release.Name }}-replicas.{{ .Release.Namespace }}.svc:{{ dig "listen" "address" "[::]:8443" .Values.config | splitList ":" | last }}"]
  {{- end }}
  tls:
    {{- if include "gatepass.tls" . }}
    certificate: /run/tls/tls.crt
    key: /run/tls/tls.key
    {{- if .Values.tls.ca }}
    authority: serving-ca.crt
    {{- end }}
    {{- else }}
    authority: /run/gatepass/serving-ca.crt
    key: /run/gatepass/serving-ca.key
    {{- end }}
    {{- /* Toward backends, an ALB with an older security policy and Envoy Gateway before 1.8.3 offer at most TLS 1.2. */}}
    {{- if or (.Values.httpRoute).enabled (eq (toString (include "gatepass.routes" . | fromYaml).controller) "alb") }}
    minVersion: "1.2"
    {{- end }}
  {{- with (.Values.proxyProtocol).trustedProxies }}
  proxyProtocol: {trustedProxies: {{ toJson . }}}
  {{- end }}
  {{- with (.Values.terminatingProxy).trustedProxies }}
  terminatingProxy:
    trustedProxies: {{ toJson . }}
    {{- if $.Values.terminatingProxy.publicCA }}
    publicAuthority: public-ca.crt
    {{- end }}
  {{- end }}
{{- if .Values.apiServer }}
webhooks:
  address: "[::]:8444"
  tls: {certificate: /run/gatepass/webhooks.crt, key: /run/gatepass/webhooks.key}
  clients: {ca: /run/gatepass/webhook-ca.crt, names: [kube-apiserver]}
{{- else }}
{{- $gateway := dict }}
{{- if has (.Values.gateway).bearerTokens (list "whenNeeded" "always") }}
{{- $_ := set $gateway "bearerTokens" .Values.gateway.bearerTokens }}
{{- end }}
{{- $streams := dict "requireRenewal" (not (include "gatepass.renewalsAreOff" .)) }}
{{- with and $streams.requireRenewal ((.Values.gateway).streams).renewalGrace }}
{{- $_ := set $streams "renewalGrace" . }}
{{- end }}
{{- with and $streams.requireRenewal ((.Values.gateway).streams).drainTimeout }}
{{- $_ := set $streams "drainTimeout" . }}
{{- end }}
{{- $_ := set $gateway "streams" $streams }}
gateway: {{ toJson $gateway }}
{{- end }}
authentication:
  jwt:
  - issuer:
      url: {{ $idp.issuer | quote }}
      audiences: [{{ $idp.clientId | quote }}]
      {{- with $idp.ca }}
      certificateAuthority: {{ . | quote }}
      {{- end }}
    {{- with $idp.requiredClaims }}
    claimValidationRules:
    {{- range $claim, $value := . }}
    - {{ dict "claim" $claim "requiredValue" $value | toJson }}
    {{- end }}
    {{- end }}
    claimMappings:
      {{- if $idp.usernameExpression }}
      username: {expression: {{ $idp.usernameExpression | quote }}}
      {{- else }}
      username: {claim: {{ $idp.usernameClaim | default "preferred_username" | quote }}, prefix: {{ $idp.usernamePrefix | default "" | quote }}}
      {{- end }}
      {{- if $idp.groupsExpression }}
      groups: {expression: {{ $idp.groupsExpression | quote }}}
      {{- else if $idp.groupsClaim }}
      groups: {claim: {{ $idp.groupsClaim | quote }}, prefix: {{ $idp.groupsPrefix | default "" | quote }}}
      {{- end }}
      {{- with $idp.uidClaim }}
      uid: {claim: {{ . | quote }}}
      {{- end }}
    clients:
    - {{ pick $idp "clientId" "publicClientSecret" "scopes" "redirectPort" "parameters" "flows" | toJson }}
    {{- with $idp.maxTokenAge }}
    maxTokenAge: {{ . | quote }}
    {{- end }}
{{- with .Values.sudo }}
sudo:
{{- range . }}
- {{ omit . "clusterRole" | toJson }}
{{- end }}
{{- end }}
{{- with .Values.breakGlass }}
breakGlass:
{{- range $position, $entry := . }}
- {{ merge (dict "kit" (printf "break-glass-%d.kit" $position)) (pick $entry "issuer" "fleet") | toJson }}
{{- end }}
{{- end }}
{{- if (.Values.web).enabled }}
web:
  headlamp: /run/headlamp
  {{- with .Values.web.clientId }}
  clientId: {{ . | quote }}
  {{- end }}
  {{- if .Values.web.clientSecret }}
  clientSecretFile: /run/web/secret
  {{- end }}
{{- end }}
{{- if (.Values.notifications).secret }}
{{- $format := .Values.notifications.format | default "slack" }}
notifications:
  format: {{ $format }}
  urlFile: /run/notifications/url
  {{- if eq $format "json" }}
  signingKeyFile: /run/notifications/signingKey
  {{- end }}
  {{- with .Values.notifications.ca }}
  certificateAuthority: {{ . | quote }}
  {{- end }}
{{- end }}
{{- $signer := .Values.signer | default dict }}
signer:
  {{- range $name, $section := $signer }}
  {{- if eq $name "switchedAt" }}
  switchedAt: {{ $section | quote }}
  {{- else if eq $name "agent" }}
  agent: {{ merge (dict "certificate" "/run/gatepass/ca.crt" "socket" "/run/signer/socket") (pick $section "key") | toJson }}
  {{- else }}
  {{ $name }}: {{ merge (dict "certificate" "/run/gatepass/ca.crt" "tokenFile" "/run/signer/token") $section | toJson }}
  {{- end }}
  {{- end }}
  {{- if not (omit $signer "switchedAt") }}
  file: {certificate: /run/gatepass/ca.crt, key: /run/gatepass/ca.key}
  {{- end }}
{{- with .Values.recording }}
recording: {{ merge (omit . "credentialsSecret" "existingClaim") (dict "storage" "/var/lib/gatepass/recordings") | toJson }}
{{- end }}
{{- if .Values.podCertificates }}
podCertificates: {certificate: /run/gatepass/services.crt, key: /run/gatepass/services.key}
{{- end }}
marker:
  keys: [/run/gatepass/marker.key]
{{- with (.Values.keyRotation).interval }}
keyRotation: {interval: {{ . | quote }}}
{{- end }}
audit:
  file: "-"
{{- end }}

{{/* Not empty if renewals are turned off. A missing or null value leaves them on. */}}
{{- define "gatepass.renewalsAreOff" -}}
{{- if eq (toJson ((.Values.gateway).streams).requireRenewal) "false" }}true{{ end }}
{{- end }}
