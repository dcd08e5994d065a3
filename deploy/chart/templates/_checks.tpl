{{/* Validation that gives clearer errors than a pattern in the schema would. */}}
{{- define "gatepass.check" -}}
{{- include "gatepass.checkSections" . }}
{{- include "gatepass.checkUrls" . }}
{{- include "gatepass.checkCAs" . }}
{{- include "gatepass.checkPrivateKey" . }}
{{- include "gatepass.checkNotifications" . }}
{{- include "gatepass.checkLabels" . }}
{{- include "gatepass.checkLifetimes" . }}
{{- include "gatepass.checkProviders" . }}
{{- include "gatepass.checkSudo" . }}
{{- include "gatepass.checkRecording" . }}
{{- include "gatepass.checkBreakGlass" . }}
{{- include "gatepass.checkWeb" . }}
{{- include "gatepass.checkSigner" . }}
{{- include "gatepass.checkPodCertificates" . }}
{{- end }}

{{/* A section whose lines are all commented out is null, and Helm then removes its defaults. */}}
{{- define "gatepass.checkSections" -}}
{{- if not .Values.idp }}
{{- fail "idp has no value: set idp.issuer and idp.clientId" }}
{{- end }}
{{- range list "tls" "service" "config" }}
{{- include "gatepass.checkHasValue" (list . (index $.Values .)) }}
{{- end }}
{{- range $name, $section := pick .Values.config "authentication" "listen" "signer" }}
{{- include "gatepass.checkHasValue" (list (print "config." $name) $section) }}
{{- end }}
{{- end }}

{{- define "gatepass.checkUrls" -}}
{{- if not (regexMatch "^(?i)https://[^/?#@]+/?$" .Values.url) }}
{{- fail (printf "url is %q: it must be https://HOST or https://HOST:PORT, without a path" .Values.url) }}
{{- end }}
{{- if not (regexMatch "^(?i)https://[^?#@]+$" .Values.idp.issuer) }}
{{- fail (printf "idp.issuer is %q: it must begin with https://, exactly as in the `iss` claim of the identity provider's tokens" .Values.idp.issuer) }}
{{- end }}
{{- end }}

{{- define "gatepass.checkCAs" -}}
{{- range $name, $pem := dict "idp.ca" .Values.idp.ca "tls.ca" .Values.tls.ca "terminatingProxy.publicCA" (.Values.terminatingProxy).publicCA }}
{{- if and $pem (not (contains "-----BEGIN CERTIFICATE-----" $pem)) }}
{{- fail (printf "%s contains no PEM certificate: paste the certificate itself into your values file, as a block after `|`" $name) }}
{{- end }}
{{- if and $pem (contains "PRIVATE KEY-----" $pem) }}
{{- fail (printf "%s contains a private key, which the chart would expose in a ConfigMap: pass only the certificate" $name) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "gatepass.checkPrivateKey" -}}
{{- if and .Values.tls.privateKey (not .Values.tls.issuerRef) }}
{{- fail "tls.privateKey needs tls.issuerRef, because it applies only to a certificate from cert-manager: set tls.issuerRef, or remove tls.privateKey" }}
{{- end }}
{{- end }}

{{- define "gatepass.checkDrain" -}}
{{- if eq (toString (.Values.strategy).type) "Recreate" }}
{{- fail "gateway.streams.drainTimeout does not work with the strategy Recreate, because a draining pod needs a new one beside it: remove one of the two values" }}
{{- end }}
{{- end }}

{{- define "gatepass.checkNotifications" -}}
{{- with .Values.notifications }}
{{- if not (regexMatch "^[a-z0-9.-]*$" (.secret | default "")) }}
{{- fail "notifications.secret must be the name of a Secret that contains the webhook's URL under the key `url`. See docs/notifications.md" }}
{{- end }}
{{- if and .ca (not (contains "-----BEGIN CERTIFICATE-----" .ca)) }}
{{- fail "notifications.ca contains no PEM certificate: paste the certificate itself into your values file, as a block after `|`" }}
{{- end }}
{{- end }}
{{- end }}

{{- define "gatepass.checkLabels" -}}
{{- range $name := list "commonLabels" "podLabels" }}
{{- range $key, $_ := include "gatepass.selector" $ | fromYaml }}
{{- if hasKey (get $.Values $name | default dict) $key }}
{{- fail (printf "%s sets %s, which the chart's selectors use: remove it" $name $key) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "gatepass.checkLifetimes" -}}
{{- include "gatepass.checkHour" (list "config.certificate.ttl" (get (.Values.config.certificate | default dict) "ttl")) }}
{{- if regexMatch "^([0-9]+|[0-5]?[0-9]s|0+[mhd]|(2[5-9]|[3-9][0-9]|[0-9]{3,})h|([2-9]|[0-9]{2,})d)$" (.Values.idp.maxTokenAge | default "") }}
{{- fail (printf "idp.maxTokenAge is %q: it must be from 1m to 24h, such as 10m" .Values.idp.maxTokenAge) }}
{{- end }}
{{- end }}

{{- define "gatepass.checkProviders" -}}
{{- /* From 4.2, Helm drops a dependency's nulls before the schema can refuse them. YAML reads {hd:example.com} as a key with a null. */}}
{{- $isEmptyMap := and (kindIs "map" .Values.idp.requiredClaims) (empty .Values.idp.requiredClaims) }}
{{- if $isEmptyMap }}
{{- if and (semverCompare ">=4.2.0-0" .Capabilities.HelmVersion.Version) (not .Chart.IsRoot) }}
{{- fail "idp.requiredClaims is empty, so no claim would be required. Helm drops a key that is mistyped or has no value: write {hd: example.com}, with a colon and a space. To require no claim, remove idp.requiredClaims" }}
{{- end }}
{{- end }}
{{- if and .Values.idp.requiredClaims (.Values.config.authentication).jwt }}
{{- fail "config.authentication.jwt replaces the provider in idp, so idp.requiredClaims would not be enforced: move the claims to that entry's claimValidationRules" }}
{{- end }}
{{- range $position, $provider := (.Values.config.authentication).jwt }}
{{- if not (and ($provider).issuer ($provider).claimMappings) }}
{{- fail (printf "config.authentication.jwt replaces the provider in idp, so its entry %d needs issuer and claimMappings. To change that provider, set a value such as idp.maxTokenAge instead. To add a provider, use extraIdentityProviders" $position) }}
{{- end }}
{{- end }}
{{- end }}

{{- define "gatepass.checkSudo" -}}
{{- if and .Values.sudo .Values.apiServer }}
{{- fail "sudo needs the gateway, which closes open shells when a role expires, but apiServer selects direct mode: remove either sudo or apiServer" }}
{{- end }}
{{- range .Values.sudo }}
{{- include "gatepass.checkHour" (list (printf "`longest` of the role %s" .role) .longest) }}
{{- end }}
{{- end }}

{{- define "gatepass.checkRecording" -}}
{{- with .Values.recording }}
{{- if $.Values.apiServer }}
{{- fail "recording needs the gateway, but apiServer selects direct mode, in which shells bypass the gateway: remove either recording or apiServer" }}
{{- end }}
{{- if or (not .recipients) (eq (empty .storage) (empty .existingClaim)) }}
{{- fail "recording requires recipients, and either storage or existingClaim (not both). See docs/session-recording.md" }}
{{- end }}
{{- /* In base64, an RSA key of 2048 to 4096 bits has 372 to 716 characters. The error must not quote the value, which may be a secret. */}}
{{- $sshKey := "ssh-ed25519 [A-Za-z0-9+/]{68}|ssh-rsa [A-Za-z0-9+/=]{372,716}" }}
{{- /* Go's regular expressions repeat at most 1000 times. */}}
{{- $postQuantumKey := "^age1(pq1B{952}|tagpq1B{1000}B{5})B{1000}$" | replace "B" "[02-9ac-hj-np-z]" }}
{{- $isFirstPostQuantum := first .recipients | trim | regexMatch $postQuantumKey }}
{{- range $position, $key := .recipients }}
{{- $isPostQuantum := trim $key | regexMatch $postQuantumKey }}
{{- if not (or $isPostQuantum (trim $key | regexMatch (printf "^(age1[02-9ac-hj-np-z]{58}|(%s)( .*)?)$" $sshKey))) }}
{{- fail (printf "recording.recipients[%d] must be a complete public key: age1pq1…, age1tagpq1…, age1… (X25519), ssh-ed25519, or ssh-rsa with 2048 to 4096 bits. Plugin recipients are not supported. Keep private keys out of the cluster" $position) }}
{{- end }}
{{- if ne $isPostQuantum $isFirstPostQuantum }}
{{- fail "recording.recipients: post-quantum keys (age1pq1…, age1tagpq1…) cannot be mixed with other keys, which would undo their protection. Have every auditor create a key with `age-keygen -pq`, or list only X25519 and SSH keys" }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}

{{- define "gatepass.checkBreakGlass" -}}
{{- if and .Values.breakGlass .Values.apiServer }}
{{- fail "breakGlass needs the gateway, but apiServer selects direct mode: remove breakGlass, and make the API servers trust the kit instead. See docs/direct-mode.md#4-set-up-break-glass" }}
{{- end }}
{{- range $position, $entry := .Values.breakGlass }}
{{- if not (contains "BEGIN GATEPASS KIT" $entry.kit) }}
{{- fail (printf "breakGlass[%d].kit must be the contents of the .kit file that `kubectl gatepass break-glass init` wrote: paste them into your values file, as a block after `kit: |`" $position) }}
{{- end }}
{{- if contains "BEGIN AGE ENCRYPTED FILE" $entry.kit }}
{{- fail (printf "breakGlass[%d].kit is a share file, which contains part of the break-glass private key and must not be stored in the cluster: pass the .kit file instead" $position) }}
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
{{- end }}

{{- define "gatepass.checkWeb" -}}
{{- if and (.Values.web).enabled (or .Values.apiServer (not (or (include "gatepass.tls" .) (.Values.terminatingProxy).trustedProxies (.Values.config.listen).terminatingProxy))) }}
{{- fail "web.enabled needs the gateway and a certificate that browsers trust: leave apiServer empty, and set tls.secret, tls.issuerRef or terminatingProxy" }}
{{- end }}
{{- end }}

{{- define "gatepass.checkSigner" -}}
{{- if gt (len (omit (.Values.signer | default dict) "switchedAt")) 1 }}
{{- fail "signer: set only one of agent, vault and aws. Remove the previous signer from your values: see docs/keys.md#change-the-signer" }}
{{- end }}
{{- range $name, $keys := dict "vault" (list "url" "key" "version") "aws" (list "key") }}
{{- with $signer := get ($.Values.signer | default dict) $name }}
{{- $overrides := get ($.Values.config.signer | default dict) $name | default dict }}
{{- range $keys }}
{{- if and (kindIs "invalid" (index $signer .)) (not (get $overrides .)) }}
{{- fail (printf "signer.%s.%s has no value: set one. See docs/keys.md" $name .) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
{{- if and (.Values.keyRotation).interval (or .Values.apiServer (omit (.Values.signer | default dict) "switchedAt")) }}
{{- fail "keyRotation needs the gateway and a CA key in the chart's Secret: with apiServer or signer, remove it and follow docs/rotating-keys-by-hand.md" }}
{{- end }}
{{- end }}

{{- define "gatepass.checkPodCertificates" -}}
{{- range list "PodCertificateRequest" "ClusterTrustBundle" }}
{{- $served := $.Capabilities.APIVersions }}
{{- if and $.Values.podCertificates (not ($served.Has (print "certificates.k8s.io/v1/" .))) (not ($served.Has (print "certificates.k8s.io/v1beta1/" .))) }}
{{- fail (printf "podCertificates: the cluster does not serve %s, so pods would start without their certificates. See docs/pod-certificates.md" .) }}
{{- end }}
{{- end }}
{{- end }}

{{/* Takes a name and its value, and fails if the value is null. */}}
{{- define "gatepass.checkHasValue" -}}
{{- if kindIs "invalid" (last .) }}
{{- fail (printf "%s has no value: set one, or remove the key to use the default" (first .)) }}
{{- end }}
{{- end }}

{{/* Takes the name of a value and its duration, and fails if the duration is longer than an hour. */}}
{{- define "gatepass.checkHour" -}}
{{- if regexMatch "[0-9] *(d|w)|([2-9]|[0-9]{2}) *h|1h *[1-9]|(6[1-9]|[7-9][0-9]|[0-9]{3}) *m$" (toString (last .)) }}
{{- fail (printf "%s is %q: it must be from 1m to 1h, such as 10m" (first .) (last .)) }}
{{- end }}
{{- end }}
