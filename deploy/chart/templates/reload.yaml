{{- if include "gatepass.hasReloadJob" . }}
{{- $config := include "gatepass.config" . | fromYaml }}
{{- $files := (include (print .Template.BasePath "/config.yaml") . | fromYaml).data }}
{{- $pod := (include (print .Template.BasePath "/deployment.yaml") . | fromYaml).spec.template }}
{{- $issuer := first $pod.spec.containers }}

{{- /*
An upgrade needs no hook if no running pod outlasts it: a new pod starts with the new configuration, or not at all. Without a cluster,
`lookup` finds nothing, and the hook stays.

A rollback has no hook. Where the Job cannot run, the rollback of a failed upgrade would fail too, and Helm would lock the release.
*/}}
{{- $live := lookup "apps/v1" "Deployment" .Release.Namespace .Release.Name }}
{{- $liveCount := dig "status" "replicas" 0 $live | int }}
{{- $isRolledOut := eq $liveCount (dig "status" "updatedReplicas" 0 $live | int) }}
{{- $liveChecksum := dig "spec" "template" "metadata" "annotations" "checksum/restart" "" $live }}
{{- $replacesPods := and $isRolledOut (ne $liveChecksum (get $pod.metadata.annotations "checksum/restart")) }}
{{- $needsNoHook := and $live (or (eq $liveCount 0) $replacesPods) }}
{{- if not $needsNoHook }}

{{- /* The configuration may refer to a file in another volume, which the kubelet can update up to 90 seconds after the ConfigMap. */}}
{{- $hasOtherVolumes := or (include "gatepass.tls" .) .Values.extraVolumes }}
{{- $selector := printf "app.kubernetes.io/name=gatepass,app.kubernetes.io/instance=%s" .Release.Name }}
{{- $args := list "wait-for-reload"
  (printf "--address=%s-replicas.%s.svc:%s" .Release.Name .Release.Namespace (print "https://" $config.listen.healthAddress | include "gatepass.port"))
  (printf "--replicas=%d" (.Values.replicas | default 1 | int))
  (printf "--digest=%s" (get $files "issuer.yaml" | sha256sum))
  (printf "--refusal-timeout=%d" (empty $hasOtherVolumes | ternary 10 100))
  (printf "--log-command=kubectl --namespace %s logs --selector %s --tail=-1 | grep 'reload failed'" .Release.Namespace $selector)
}}

{{- /* The pod meets the same policies as the issuer's pods, but has no keys, no token and no credentials of a cloud. */}}
{{- $container := set (pick $issuer "name" "image" "imagePullPolicy" "securityContext" "resources") "args" $args }}
{{- $_ := set $container "terminationMessagePolicy" "FallbackToLogsOnError" }}
{{- /* The command checks the configuration itself before it waits, so that a mistake fails at once and Helm shows the cause. */}}
{{- $_ := set $container "env" (list (dict "name" "GATEPASS_AWAITED_CONFIG" "value" "/etc/gatepass/issuer.yaml")) }}
{{- $_ := set $container "volumeMounts" (list (dict "name" "config" "mountPath" "/etc/gatepass" "readOnly" true)) }}
{{- /* The standard policies of Kyverno, Gatekeeper and Azure require probes, also of Jobs. Some policies require that they differ. */}}
{{- range $probe, $flag := dict "startupProbe" "--version" "readinessProbe" "--help" "livenessProbe" "--version" }}
{{- $_ := set $container $probe (dict "exec" (dict "command" (list "/gatepass-issuer" $flag)) "timeoutSeconds" 10) }}
{{- end }}
{{- $spec := pick $pod.spec "serviceAccountName" "enableServiceLinks" "securityContext" "priorityClassName" "nodeSelector" "tolerations" "imagePullSecrets" }}
{{- $_ := set $spec "automountServiceAccountToken" false }}
{{- $_ := set $spec "restartPolicy" "Never" }}
{{- $_ := set $spec "containers" (list $container) }}
{{- $_ := set $spec "volumes" (list (dict "name" "config" "configMap" (dict "name" .Release.Name))) }}
{{- with ($pod.spec.affinity).nodeAffinity }}{{ $_ := set $spec "affinity" (dict "nodeAffinity" .) }}{{ end }}
{{- /* A sidecar would keep the Job running, so it gets none even if the issuer's pods do. */}}
{{- $noSidecar := dict "linkerd.io/inject" "disabled" "vault.hashicorp.com/agent-inject" "false" }}
{{- $labels := merge (include "gatepass.reloadSelector" . | fromYaml) (dict "sidecar.istio.io/inject" "false") $pod.metadata.labels }}
{{- $noCredentials := dict "eks.amazonaws.com/skip-containers" $issuer.name "azure.workload.identity/skip-containers" $issuer.name }}
{{- $annotations := merge $noCredentials $noSidecar (omit $pod.metadata.annotations "checksum/restart" "checksum/repair") }}
{{- /* The API server rejects an AppArmor or seccomp annotation for a container that the pod does not have. */}}
{{- range keys $annotations }}
{{- if and (regexMatch `^container[.].+[.]kubernetes[.]io/` .) (ne (base .) $issuer.name) }}{{ $_ := unset $annotations . }}{{ end }}
{{- end }}
{{- $template := dict "metadata" (dict "labels" $labels "annotations" $annotations) "spec" $spec }}
# Makes Helm wait until every replica has loaded the configuration, and fail if they refuse it.
apiVersion: batch/v1
kind: Job
metadata:
  # The name follows the pod's template, because `kubectl apply` cannot change the template of an existing Job.
  name: {{ .Release.Name | trunc 45 | trimSuffix "." }}-reload-{{ toJson $template | sha256sum | trunc 10 }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  # An evicted or preempted pod is replaced.
  podFailurePolicy:
    rules:
    - action: Ignore
      onPodConditions: [{type: DisruptionTarget, status: "True"}]
  # The command has a shorter timeout of its own. This one ends a Job whose pod never starts.
  activeDeadlineSeconds: 600
  ttlSecondsAfterFinished: 3600
  template: {{- toYaml $template | nindent 4 }}
{{- end }}
{{- end }}
