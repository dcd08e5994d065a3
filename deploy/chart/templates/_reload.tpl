{{/*
Not empty if the image has the command `wait-for-reload`. The chart can also run the previous release's image, which lacks it. Every change
then replaces the pods.
*/}}
{{- define "gatepass.reloads" -}}
{{- if not (include "gatepass.image" . | regexMatch `:v?0[.]9[.][^/]*$`) }}true{{ end }}
{{- end }}

{{/* Not empty if the release has the Job that waits for a reload. A missing number of replicas means one. */}}
{{- define "gatepass.hasReloadJob" -}}
{{- if ne (toString .Values.replicas) "0" }}{{ include "gatepass.reloads" . }}{{ end }}
{{- end }}

{{/* The Job's pod must not match gatepass.selector, or the Services and a key rotation would take it for a replica. */}}
{{- define "gatepass.reloadSelector" -}}
app.kubernetes.io/name: gatepass-reload
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{/* A hash of what running pods cannot follow. It includes the pod's spec, so that reload.yaml can tell whether the pods are replaced. */}}
{{- define "gatepass.restartChecksum" -}}
{{- $config := include "gatepass.config" . | fromYaml }}
{{- $inputs := dict "pod" (include "gatepass.podSpec" .) }}
{{- range $key, $reloadable := .Files.Get "restart-keys.yaml" | fromYaml }}
{{- $value := $config }}
{{- range splitList "." $key }}{{ $value = index (kindIs "map" $value | ternary $value dict) . }}{{ end }}
{{- range $reloadable }}{{ if kindIs "map" $value }}{{ $value = omit $value . }}{{ end }}{{ end }}
{{- $_ := set $inputs $key $value }}
{{- end }}
{{- /* `--publish-ca` keeps the path that it has found at startup, and the sidecar reads its script once. */}}
{{- if include "gatepass.backendCA" . }}{{ $_ := set $inputs "publishedCA" $config.listen.tls.authority }}{{ end }}
{{- if (.Values.signer).agent }}{{ $_ := .Files.Get "agent.sh" | set $inputs "agent.sh" }}{{ end }}
{{- if not (include "gatepass.reloads" .) }}{{ $_ := include (print .Template.BasePath "/config.yaml") . | set $inputs "files" }}{{ end }}
{{- toJson $inputs | sha256sum }}
{{- end }}
