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

{{- define "gatepass.tls" -}}
{{ if .Values.tls.issuerRef }}{{ .Release.Name }}-tls{{ else }}{{ .Values.tls.secret | default "" }}{{ end }}
{{- end }}

{{- define "gatepass.port" -}}
{{ (urlParse .).host | regexFind ":[0-9]+$" | trimPrefix ":" | default "443" }}
{{- end }}

{{/* Validation that gives clearer errors than a pattern in the schema would. */}}
{{- define "gatepass.check" -}}
{{- if not (regexMatch "^(?i)https://[^/?#@]+/?$" .Values.url) }}
{{- fail (printf "url is %q: it must be https://HOST or https://HOST:PORT, without a path" .Values.url) }}
{{- end }}
{{- if not (regexMatch "^(?i)https://[^?#@]+$" .Values.idp.issuer) }}
{{- fail (printf "idp.issuer is %q: it must begin with https://, exactly as in the `iss` claim of the identity provider's tokens" .Values.idp.issuer) }}
{{- end }}
{{- range $name, $pem := dict "idp.ca" .Values.idp.ca "tls.ca" .Values.tls.ca "terminatingProxy.publicCA" (.Values.terminatingProxy).publicCA }}
{{- if and $pem (not (contains "-----BEGIN CERTIFICATE-----" $pem)) }}
{{- fail (printf "%s contains no PEM certificate: paste the certificate itself into your values file, as a block after `|`" $name) }}
{{- end }}
{{- if and $pem (contains "PRIVATE KEY-----" $pem) }}
{{- fail (printf "%s contains a private key, which the chart would expose in a ConfigMap: pass only the certificate" $name) }}
{{- end }}
{{- end }}
{{- with .Values.notifications }}
{{- if not (regexMatch "^[a-z0-9.-]*$" (.secret | default "")) }}
{{- fail "notifications.secret must be the name of a Secret that contains the webhook's URL under the key `url`. See docs/notifications.md" }}
{{- end }}
{{- if and .ca (not (contains "-----BEGIN CERTIFICATE-----" .ca)) }}
{{- fail "notifications.ca contains no PEM certificate: paste the certificate itself into your values file, as a block after `|`" }}
{{- end }}
{{- end }}
{{- range $name := list "commonLabels" "podLabels" }}
{{- range $key, $_ := include "gatepass.selector" $ | fromYaml }}
{{- if hasKey (get $.Values $name | default dict) $key }}
{{- fail (printf "%s sets %s, which the chart's selectors use: remove it" $name $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- include "gatepass.checkHour" (list "config.certificate.ttl" (get (.Values.config.certificate | default dict) "ttl")) }}
{{- if regexMatch "^([0-9]+|[0-5]?[0-9]s|0+[mhd]|(2[5-9]|[3-9][0-9]|[0-9]{3,})h|([2-9]|[0-9]{2,})d)$" (.Values.idp.maxTokenAge | default "") }}
{{- fail (printf "idp.maxTokenAge is %q: it must be from 1m to 24h, such as 10m" .Values.idp.maxTokenAge) }}
{{- end }}
{{- range $position, $provider := (.Values.config.authentication).jwt }}
{{- if not (and ($provider).issuer ($provider).claimMappings) }}
{{- fail (printf "config.authentication.jwt replaces the provider in idp, so its entry %d needs issuer and claimMappings. To change that provider, set a value such as idp.maxTokenAge instead. To add a provider, use extraIdentityProviders" $position) }}
{{- end }}
{{- end }}
{{- if and .Values.sudo .Values.apiServer }}
{{- fail "sudo needs the gateway, which closes open shells when a role expires, but apiServer selects direct mode: remove either sudo or apiServer" }}
{{- end }}
{{- with .Values.recording }}
{{- if $.Values.apiServer }}
{{- fail "recording needs the gateway, but apiServer selects direct mode, in which shells bypass the gateway: remove either recording or apiServer" }}
{{- end }}
{{- if or (not .recipients) (eq (empty .storage) (empty .existingClaim)) }}
{{- fail "recording requires recipients, and either storage or existingClaim (not both). See docs/session-recording.md" }}
{{- end }}
{{- /* In base64, an RSA key of 2048 to 4096 bits has 372 to 716 characters. The error must not quote the value, which may be a secret. */}}
{{- $sshKey := "ssh-ed25519 [A-Za-z0-9+/]{68}|ssh-rsa [A-Za-z0-9+/=]{372,716}" }}
{{- range $position, $key := .recipients }}
{{- if not (trim $key | regexMatch (printf "^(age1[02-9ac-hj-np-z]{58}|(%s)( .*)?)$" $sshKey)) }}
{{- fail (printf "recording.recipients[%d] must be a complete public key: age1… (X25519), ssh-ed25519, or ssh-rsa with 2048 to 4096 bits. Post-quantum (age1pq1…) and plugin recipients are not supported. Keep private keys out of the cluster" $position) }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.breakGlass .Values.apiServer }}
{{- fail "breakGlass needs the gateway, but apiServer selects direct mode: remove breakGlass, and make the API servers trust the kit instead. See docs/direct-mode.md#4-set-up-break-glass" }}
{{- end }}
{{- range $position, $entry := .Values.breakGlass }}
{{- if not (contains "BEGIN GATEPASS KIT" $entry.kit) }}
{{- fail (printf "breakGlass[%d].kit must be the contents of the .kit file that `kubectl gatepass break-glass init` wrote: paste them into your values file, as a block after `kit: |`" $position) }}
{{- end }}
{{- if contains "BEGIN AGE ENCRYPTED FILE" $entry.kit }}
{{- fail (printf "breakGlass[%d].kit is a share file, which contains part of the break-glass private key and must not be stored in the cluster: pass the public .kit file instead" $position) }}
{{- end }}
{{- /* The kit is base64-encoded JSON, whose payload is a string of JSON. The payload is empty here if either cannot be decoded. */}}
{{- $encoded := splitList "BEGIN GATEPASS KIT" $entry.kit | last | regexFind "eyJ[^-]*" | nospace | replace ">" "" }}
{{- $payload := (b64dec $encoded | fromJson).payload | default "{}" | fromJson }}
{{- if and $payload.fleet (not $entry.fleet) }}
{{- fail (printf "breakGlass[%d].kit is for a fleet: to give its holders emergency access to this cluster too, add `fleet: true` to that entry" $position) }}
{{- end }}
{{- if and $payload.server $entry.fleet }}
{{- fail (printf "breakGlass[%d].kit is for a single cluster: remove breakGlass[%d].fleet, or create a kit with `kubectl gatepass break-glass init --fleet NAME`" $position $position) }}
{{- end }}
{{- end }}
{{- if and (.Values.web).enabled (or .Values.apiServer (not (or (include "gatepass.tls" .) (.Values.terminatingProxy).trustedProxies (.Values.config.listen).terminatingProxy))) }}
{{- fail "web.enabled needs the gateway and a certificate that browsers trust: leave apiServer empty, and set tls.secret, tls.issuerRef or terminatingProxy" }}
{{- end }}
{{- if gt (len (omit (.Values.signer | default dict) "switchedAt")) 1 }}
{{- fail "signer: set only one of agent, vault and aws. Remove the previous signer from your values: see docs/keys.md#change-the-signer" }}
{{- end }}
{{- if and (.Values.keyRotation).interval (or .Values.apiServer (omit (.Values.signer | default dict) "switchedAt")) }}
{{- fail "keyRotation needs the gateway and a CA key in the chart's Secret: with apiServer or signer, remove it and follow docs/keys.md#rotate-keys-by-hand" }}
{{- end }}
{{- range list "PodCertificateRequest" "ClusterTrustBundle" }}
{{- $served := $.Capabilities.APIVersions }}
{{- if and $.Values.podCertificates (not ($served.Has (print "certificates.k8s.io/v1/" .))) (not ($served.Has (print "certificates.k8s.io/v1beta1/" .))) }}
{{- fail (printf "podCertificates: the cluster does not serve %s, so pods would start without their certificates. See docs/pod-certificates.md" .) }}
{{- end }}
{{- end }}
{{- range .Values.sudo }}
{{- include "gatepass.checkHour" (list (printf "`longest` of the role %s" .role) .longest) }}
{{- end }}
{{- end }}

{{/* Takes the name of a value and its duration, and fails if the duration is longer than an hour. */}}
{{- define "gatepass.checkHour" -}}
{{- if regexMatch "[0-9] *(d|w)|([2-9]|[0-9]{2}) *h|1h *[1-9]|(6[1-9]|[7-9][0-9]|[0-9]{3}) *m$" (toString (last .)) }}
{{- fail (printf "%s is %q: it must be from 1m to 1h, such as 10m" (first .) (last .)) }}
{{- end }}
{{- end }}

{{- define "gatepass.config" -}}
{{- include "gatepass.check" . -}}
{{- $config := mergeOverwrite (include "gatepass.defaults" . | fromYaml) .Values.config }}
{{- with .Values.extraIdentityProviders }}
{{- $_ := concat ($config.authentication.jwt | default list) . | set $config.authentication "jwt" }}
{{- end }}
{{- include "gatepass.checkRoutes" (list . $config) }}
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
{{- if ((.Values.gateway).streams).requireRenewal }}
{{- $_ := set $gateway "streams" .Values.gateway.streams }}
{{- end }}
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
