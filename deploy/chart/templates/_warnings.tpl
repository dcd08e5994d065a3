{{/* Takes a map and a path such as `idp.ca`. Returns the value there as JSON, or nothing if it is missing or empty. */}}
{{- define "gatepass.valueAt" -}}
{{- $value := first . }}
{{- range splitList "." (last .) }}{{ $value = get (kindIs "map" $value | ternary $value dict) . }}{{ end }}
{{- with $value }}{{ toJson . }}{{ end }}
{{- end }}

{{/* One line for each value that another value discards. These are not errors, because such a release works. */}}
{{- define "gatepass.warnings" -}}
{{- include "gatepass.unusedValues" . }}
{{- include "gatepass.overriddenValues" . }}
{{- end }}

{{- define "gatepass.unusedValues" -}}
{{- $values := .Values }}
{{- /* Templates cannot tell a default from a value that the user set, so the defaults that are not empty are repeated here. */}}
{{- $defaults := dict
  "idp.usernameClaim" "preferred_username" "idp.groupsClaim" "groups" "gateway.bearerTokens" "off" "gateway.streams.renewalGrace" "2m"
  "breakGlassClusterRole" "cluster-admin" "notifications.format" "slack" "notifications.port" 443
}}
{{- /* Each rule has a condition, the reason to print, and the values that have no effect if the condition holds. */}}
{{- $rules := list
  (list $values.idp.usernameExpression "idp.usernameExpression is set" "idp.usernameClaim idp.usernamePrefix")
  (list $values.idp.groupsExpression "idp.groupsExpression is set" "idp.groupsClaim idp.groupsPrefix")
  (list (not (or $values.idp.groupsClaim $values.idp.groupsExpression)) "idp.groupsClaim is empty" "idp.groupsPrefix")
  (list $values.apiServer "apiServer selects direct mode" "gateway.bearerTokens gateway.streams.renewalGrace gateway.streams.drainTimeout constrainedImpersonation")
  (list (and (not $values.apiServer) (include "gatepass.renewalsAreOff" .)) "gateway.streams.requireRenewal is false" "gateway.streams.renewalGrace gateway.streams.drainTimeout")
  (list $values.tls.issuerRef "tls.issuerRef is set" "tls.secret")
  (list (not $values.breakGlass) "breakGlass is empty" "breakGlassClusterRole")
  (list (not ($values.notifications).secret) "notifications.secret is empty" "notifications.format notifications.port notifications.ca")
  (list (not $values.monitoring) "monitoring is false" "monitoringLabels")
  (list ($values.networkPolicy).egress "networkPolicy.egress replaces the default rules" "notifications.port signer.agent.ports")
}}
{{- range $section := list "breakGlassService" "httpRoute" "ingress" "networkPolicy" "openshiftRoute" "tlsRoute" "web" }}
{{- $settings := get $values $section | default dict }}
{{- $isOff := not (dig "enabled" (eq $section "networkPolicy") $settings) }}
{{- /* web.image has a different default in each release. */}}
{{- range omit $settings "enabled" "image" | keys | sortAlpha }}
{{- $rules = list $isOff (print $section ".enabled is false") (print $section "." .) | append $rules }}
{{- end }}
{{- end }}
{{- range $rule := $rules }}
{{- range $name := last $rule | splitList " " }}
{{- $value := include "gatepass.valueAt" (list $values $name) }}
{{- if and (first $rule) $value (ne $value (get $defaults $name | toJson)) }}
WARNING: {{ $name }} has no effect, because {{ index $rule 1 }}.
{{- end }}
{{- end }}
{{- end }}
{{- range $index, $alias := $values.hostAliases }}
{{- if not $alias.hostnames }}
WARNING: hostAliases[{{ $index }}] has no effect, because it has no hostnames.
{{- end }}
{{- end }}
{{- end }}

{{- define "gatepass.overriddenValues" -}}
{{- /* Each value, and the part of the issuer's configuration that the chart generates from it. */}}
{{- $generates := dict
  "url" "cluster.url" "name" "cluster.name" "apiServer" "cluster.apiServer" "idp" "authentication.jwt"
  "tls.secret" "listen.tls.certificate" "tls.issuerRef" "listen.tls.certificate" "tls.ca" "listen.tls.authority"
  "proxyProtocol" "listen.proxyProtocol" "terminatingProxy" "listen.terminatingProxy"
  "web.clientId" "web.clientId" "web.clientSecret" "web.clientSecretFile"
}}
{{- range list "breakGlass" "gateway" "keyRotation" "notifications" "recording" "signer" "sudo" }}{{ $_ := set $generates . . }}{{ end }}
{{- /* The order of a merge matters only where both sides set a key, to different values. */}}
{{- $generated := include "gatepass.defaults" . | fromYaml }}
{{- $configWins := mergeOverwrite (deepCopy $generated) (deepCopy .Values.config) }}
{{- $valuesWin := mergeOverwrite (deepCopy .Values.config) $generated }}
{{- range $name, $key := $generates }}
{{- $differs := ne (include "gatepass.valueAt" (list $configWins $key)) (include "gatepass.valueAt" (list $valuesWin $key)) }}
{{- if and $differs (include "gatepass.valueAt" (list $.Values $name)) }}
WARNING: config.{{ $key }} overrides what you set in {{ $name }}.
{{- if eq $name "idp" }} Only idp.proxy still applies. To add a provider, use extraIdentityProviders.{{ end }}
{{- end }}
{{- end }}
{{- end }}
