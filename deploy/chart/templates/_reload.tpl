{{/* Not empty if the release can have the Job that waits for a reload. A missing number of replicas means one. */}}
{{- define "gatepass.hasReloadJob" -}}
{{- if not (or .Values.restartOnChange (eq (toString .Values.replicas) "0")) }}true{{ end }}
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
{{- /* A cloud gives a pod its workload identity only when the pod is created. */}}
{{- $_ := set $inputs "identity" (list ((.Values.serviceAccount).annotations | default dict) ((.Values.recording).storage | default "")) }}
{{- /* `--publish-ca` keeps the path that it has found at startup, and the sidecar reads its script once. */}}
{{- if include "gatepass.backendCA" . }}{{ $_ := set $inputs "publishedCA" $config.listen.tls.authority }}{{ end }}
{{- if (.Values.signer).agent }}{{ $_ := .Files.Get "agent.sh" | set $inputs "agent.sh" }}{{ end }}
{{- if .Values.restartOnChange }}{{ $_ := include (print .Template.BasePath "/config.yaml") . | set $inputs "files" }}{{ end }}
{{- toJson $inputs | sha256sum }}
{{- end }}

{{/*
While no pod is ready, a hash of the whole configuration, so that a corrected value replaces pods that cannot start. Otherwise, the hash that
the pods already have, if any. Without a cluster, `lookup` finds nothing, and this is empty.
*/}}
{{- define "gatepass.repairChecksum" -}}
{{- $live := lookup "apps/v1" "Deployment" .Release.Namespace .Release.Name }}
{{- if and $live (not (dig "status" "readyReplicas" 0 $live)) }}
{{- include (print .Template.BasePath "/config.yaml") . | sha256sum }}
{{- else }}
{{- dig "spec" "template" "metadata" "annotations" "checksum/repair" "" $live }}
{{- end }}
{{- end }}
