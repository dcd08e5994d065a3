{{- $web := .Values.web | default dict }}
{{- $storage := (.Values.recording).storage | default "" }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  # Replicas have the same keys and configuration, and read the same revocations.
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels: {{- include "gatepass.selector" . | nindent 6 }}
  strategy: {{- include "gatepass.strategy" . | nindent 4 }}
  template:
    metadata:
      {{- /* Opt out of service meshes: the NetworkPolicy would block a mesh's control plane, and the issuer terminates TLS itself. */}}
      {{- $noIstio := dict "sidecar.istio.io/inject" "false" "istio.io/dataplane-mode" "none" }}
      {{- $noLinkerd := dict "linkerd.io/inject" "disabled" }}
      {{- /* The issuer reloads the rest of its configuration, so that open shells stay open. */}}
      {{- $required := dict "checksum/restart" (include "gatepass.restartChecksum" .) }}
      {{- with include "gatepass.repairChecksum" . }}{{ $_ := set $required "checksum/repair" . }}{{ end }}
      {{- if $web.enabled }}
      {{- /* Stop EKS from mounting AWS credentials into the Headlamp init container, which could use them to sign with the CA key. */}}
      {{- $skip := "eks.amazonaws.com/skip-containers" }}
      {{- $_ := list "headlamp" (get (.Values.podAnnotations | default dict) $skip) | compact | join "," | set $required $skip }}
      {{- if hasPrefix "az:" $storage }}
      {{- /* Likewise, stop Azure Workload Identity from giving that container the credentials for the recording storage. */}}
      {{- $skip = "azure.workload.identity/skip-containers" }}
      {{- $_ := list "headlamp" (get (.Values.podAnnotations | default dict) $skip) | compact | join ";" | set $required $skip }}
      {{- end }}
      {{- end }}
      {{- /* Flux can add each commit's ID to the chart's version, and a changed label would replace the pods. */}}
      {{- $noChartVersion := dict "helm.sh/chart" nil }}
      labels: {{- include "gatepass.labelsWith" (list . $noChartVersion $noIstio .Values.podLabels) | nindent 8 }}
      annotations: {{- include "gatepass.stringMap" (list $noLinkerd .Values.podAnnotations $required) | nindent 8 }}
    spec: {{- include "gatepass.podSpec" . }}

{{- /* By default, a new pod is ready before an old one stops, so that a bad image stops no working replica. */}}
{{- define "gatepass.strategy" }}
{{- $strategy := .Values.strategy | default dict }}
{{- if eq (toString $strategy.type) "Recreate" -}}
type: Recreate
{{- else -}}
type: RollingUpdate
rollingUpdate:
  maxUnavailable: {{ dig "maxUnavailable" 0 ($strategy.rollingUpdate | default dict) | toJson }}
  maxSurge: {{ dig "maxSurge" 1 ($strategy.rollingUpdate | default dict) | toJson }}
{{- end }}
{{- end }}

{{- define "gatepass.podSpec" }}
{{- $config := include "gatepass.config" . | fromYaml }}
{{- $web := .Values.web | default dict }}
{{- $signer := omit (.Values.signer | default dict) "switchedAt" }}
{{- $storage := (.Values.recording).storage | default "" }}
{{- $pullPolicy := "" }}
{{- if kindIs "map" .Values.image }}{{ $pullPolicy = .Values.image.pullPolicy }}{{ end }}
{{- $preStop := .Values.preStopSeconds | default (include "gatepass.awsIpTargets" . | empty | ternary 5 180) | int }}
      serviceAccountName: {{ .Release.Name | quote }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        {{- /* OpenShift assigns the user and group IDs itself, and rejects pods that request other IDs. */}}
        {{- if not (.Capabilities.APIVersions.Has "security.openshift.io/v1") }}
        runAsUser: 65532
        runAsGroup: 65532
        # Gives the issuer write access to the `keys` volume.
        fsGroup: 65532
        {{- end }}
        {{- if (.Values.recording).existingClaim }}
        # With the default policy, the kubelet would change the group of every recording each time a pod starts.
        fsGroupChangePolicy: OnRootMismatch
        {{- end }}
        seccompProfile:
          type: RuntimeDefault
      {{- /* GKE refuses pods with the class system-cluster-critical unless their namespace has a ResourceQuota for it. */}}
      {{- with include "gatepass.existingPriorityClass" . }}
      priorityClassName: {{ . | quote }}
      {{- else }}
      {{- if (.Values.priority).enabled }}
      priorityClassName: {{ include "gatepass.priorityName" . }}
      {{- end }}
      {{- end }}
      {{- /* The image exists only for Linux, and AKS and EKS do not taint their Windows nodes. */}}
      {{- $hasOldLabel := hasKey (.Values.nodeSelector | default dict) "beta.kubernetes.io/os" }}
      {{- $linux := $hasOldLabel | ternary dict (dict "kubernetes.io/os" "linux") }}
      nodeSelector: {{- include "gatepass.stringMap" (list $linux .Values.nodeSelector) | nindent 8 }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.hostAliases }}
      hostAliases: {{- toYaml . | nindent 6 }}
      {{- end }}
      topologySpreadConstraints:
      {{- range .Values.topologySpreadConstraints }}
      {{- $ownPods := dict "matchLabels" (include "gatepass.selector" $ | fromYaml) }}
      - {{ set (deepCopy .) "labelSelector" (.labelSelector | default $ownPods) | toJson }}
      {{- else }}
      # Two replicas never share a node if another node can take one.
      - topologyKey: kubernetes.io/hostname
        maxSkew: 1
        whenUnsatisfiable: DoNotSchedule
        nodeTaintsPolicy: Honor
        labelSelector:
          matchLabels: {{- include "gatepass.selector" . | nindent 12 }}
        matchLabelKeys: [pod-template-hash]
      - topologyKey: topology.kubernetes.io/zone
        maxSkew: 1
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {{- include "gatepass.selector" . | nindent 12 }}
        matchLabelKeys: [pod-template-hash]
      {{- end }}
      {{- $shutdown := include "gatepass.shutdownSeconds" $config }}
      # The preStop delay, plus `limits.shutdownTimeout` ({{ $shutdown }} s) to finish requests, {{ $shutdown }} s to write their audit records, and a 10 s margin.
      {{- $grace := add $preStop (mul 2 $shutdown) 10 }}
      {{- $drain := include "gatepass.drainSeconds" $config }}
      {{- if $drain }}
      # It also includes `gateway.streams.drainTimeout` ({{ $drain }} s).
      {{- end }}
      terminationGracePeriodSeconds: {{ add $grace $drain }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 6 }}
      {{- end }}
      {{- if or $web.enabled $signer.agent }}
      initContainers:
      {{- end }}
      {{- with $signer.agent }}
      - name: agent
        restartPolicy: Always
        image: {{ .image | quote }}
        command: [/etc/gatepass/agent.sh]
        env:
        - {name: SSH_AUTH_SOCK, value: /run/signer/socket}
        - {name: MODULE, value: {{ .module | quote }}}
        {{- with ($config.signer.agent).key }}
        - {name: SIGNING_KEY, value: {{ . | quote }}}
        {{- end }}
        {{- range .env }}
        - {{ toJson . }}
        {{- end }}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        resources: {{ include "gatepass.resources" (list .resources "10m" "32Mi" "256Mi") }}
        startupProbe:
          exec: {command: [/etc/gatepass/agent.sh, probe]}
          periodSeconds: 2
          timeoutSeconds: 10
          failureThreshold: 300
        volumeMounts:
        - {name: config, mountPath: /etc/gatepass, readOnly: true}
        - {name: signer, mountPath: /run/signer}
        - {name: pin, mountPath: /run/pin, readOnly: true}
        - {name: agent-tmp, mountPath: /tmp}
        - {name: no-token, mountPath: /var/run/secrets/kubernetes.io/serviceaccount, readOnly: true}
        {{- range .volumeMounts }}
        - {{ toJson . }}
        {{- end }}
      {{- end }}
      {{- if $web.enabled }}
      - name: headlamp
        image: {{ $web.image | required "web.image has no value: set one, or remove the key to use the default" | quote }}
        command: [cp, -R, /headlamp/frontend/., /run/headlamp]
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        resources: {{ include "gatepass.resources" (list $web.resources "50m" "64Mi" "256Mi") }}
        volumeMounts:
        - name: headlamp
          mountPath: /run/headlamp
        # Hides the issuer's service account token, which would let this image impersonate any user.
        - name: no-token
          mountPath: /var/run/secrets/kubernetes.io/serviceaccount
          readOnly: true
      {{- end }}
      containers:
      - name: issuer
        image: {{ include "gatepass.image" . | quote }}
        {{- with $pullPolicy }}
        imagePullPolicy: {{ . }}
        {{- end }}
        args: [serve, --config, /etc/gatepass/issuer.yaml, --keys, {{ .Release.Name }}-keys{{ with include "gatepass.backendCA" . }}, --publish-ca, {{ . }}{{ end }}]
        {{- with (.Values.recording).credentialsSecret }}
        envFrom:
        # Optional, because missing credentials for recordings must not keep the pods from starting.
        - secretRef: {name: {{ . | quote }}, optional: true}
        {{- end }}
        env:
        # For key rotation, which waits until every selected pod has loaded a change to the Secret.
        - name: GATEPASS_KEYS_SECRET
          value: {{ .Release.Name }}-keys
        - name: GATEPASS_POD_SELECTOR
          value: app.kubernetes.io/name=gatepass,app.kubernetes.io/instance={{ .Release.Name }}
        - name: GATEPASS_POD_NAME
          valueFrom: {fieldRef: {apiVersion: v1, fieldPath: metadata.name}}
        {{- with .Values.idp.proxy }}
        - name: HTTPS_PROXY
          value: {{ . | quote }}
        {{- /* If the recording storage is a Service in this cluster, add it to NO_PROXY, because the HTTP proxy cannot reach it. */}}
        {{- $host := $storage | replace "%3A" ":" | replace "%2F" "/" | regexFind "[?&]endpoint=https://[^&:/]+" | splitList "/" | last }}
        {{- $service := regexFind "^[a-z0-9-]+$|^.+[.]svc([.].+)?$" $host }}
        # `check --online` must reach these hosts directly, without the proxy.
        - name: NO_PROXY
          value: "{{ (urlParse $.Values.url).hostname }}{{ with $.Values.apiServer }},{{ (urlParse .).hostname }}{{ end }}{{ with $signer.vault }},{{ (urlParse (.url | default $config.signer.vault.url)).hostname }}{{ end }}{{ with $service }},{{ . }}{{ end }}"
        {{- end }}
        {{- range .Values.extraEnv }}
        - {{ toJson . }}
        {{- end }}
        ports:
        - name: https
          containerPort: {{ print "https://" $config.listen.address | include "gatepass.port" }}
          protocol: TCP
        {{- with $config.webhooks }}
        - name: webhooks
          containerPort: {{ print "https://" .address | include "gatepass.port" }}
          protocol: TCP
        {{- end }}
        - name: health
          containerPort: {{ print "https://" $config.listen.healthAddress | include "gatepass.port" }}
          protocol: TCP
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          capabilities:
            drop: [ALL]
        resources: {{ include "gatepass.resources" (list .Values.resources "50m" "64Mi" "1Gi") }}
        startupProbe:
          httpGet: {path: /readyz, port: health}
          periodSeconds: 1
          # Allow ten minutes, because a newly installed issuer is not ready until it has reached the identity provider.
          failureThreshold: 600
          {{- if $drain }}
          terminationGracePeriodSeconds: {{ $grace }}
          {{- end }}
        readinessProbe:
          httpGet: {path: /readyz, port: health}
          periodSeconds: 5
          timeoutSeconds: 2
          failureThreshold: 2
        # Checks only that the process responds: a restart would not fix an identity provider outage or a full disk.
        livenessProbe:
          httpGet: {path: /livez, port: health}
          periodSeconds: 10
          timeoutSeconds: 5
          failureThreshold: 3
          {{- if $drain }}
          # A process that hangs must not get the time of a drain.
          terminationGracePeriodSeconds: {{ $grace }}
          {{- end }}
        lifecycle:
          preStop:
            # Gives the Services time to stop sending requests here. Uses the `sleep` action, because the image has no shell.
            sleep:
              seconds: {{ $preStop }}
        volumeMounts:
        - name: config
          mountPath: /etc/gatepass
          readOnly: true
        - name: keys
          mountPath: /run/gatepass
        {{- if include "gatepass.tls" . }}
        - name: tls
          mountPath: /run/tls
          readOnly: true
        {{- end }}
        {{- if $web.enabled }}
        - name: headlamp
          mountPath: /run/headlamp
          readOnly: true
        {{- end }}
        {{- if $web.clientSecret }}
        - name: web
          mountPath: /run/web
          readOnly: true
        {{- end }}
        {{- if $signer }}
        - name: signer
          mountPath: /run/signer
        {{- end }}
        {{- if (.Values.notifications).secret }}
        - name: notifications
          mountPath: /run/notifications
          readOnly: true
        {{- end }}
        {{- if (.Values.recording).existingClaim }}
        - name: recordings
          mountPath: /var/lib/gatepass/recordings
        {{- end }}
        {{- range .Values.extraVolumeMounts }}
        - {{ toJson . }}
        {{- end }}
      volumes:
      {{- if $signer.agent }}
      - {name: signer, emptyDir: {medium: Memory}}
      - {name: agent-tmp, emptyDir: {medium: Memory}}
      - {name: pin, secret: {secretName: {{ $signer.agent.pinSecret | quote }}, defaultMode: 0440}}
      {{- range $signer.agent.volumes }}
      - {{ toJson . }}
      {{- end }}
      {{- else if $signer }}
      # A token that only Vault or AWS STS accepts. The pod's default token would let that service impersonate any user.
      - name: signer
        projected:
          sources:
          - serviceAccountToken: {path: token, expirationSeconds: 600, audience: {{ if $signer.vault }}vault{{ else }}sts.amazonaws.com{{ end }}}
      {{- end }}
      {{- if $web.enabled }}
      - name: headlamp
        emptyDir: {}
      {{- end }}
      {{- if or $web.enabled $signer.agent }}
      - name: no-token
        emptyDir: {}
      {{- end }}
      {{- with $web.clientSecret }}
      - name: web
        secret: {secretName: {{ . | quote }}, defaultMode: 0440}
      {{- end }}
      - name: config
        configMap:
          name: {{ .Release.Name | quote }}
          defaultMode: 0555
      # The issuer copies its keys from the Secret into this in-memory volume, so that they are never written to disk.
      - name: keys
        emptyDir: {medium: Memory, sizeLimit: 1Mi}
      {{- with include "gatepass.tls" . }}
      - name: tls
        secret:
          secretName: {{ . | quote }}
          # Root owns the files, so the issuer needs group read access. The issuer rejects a key that is world-readable.
          defaultMode: 0440
      {{- end }}
      {{- with (.Values.notifications).secret }}
      # Optional, because a missing webhook Secret must not keep the pods from starting.
      - name: notifications
        secret: {secretName: {{ . | quote }}, defaultMode: 0440, optional: true}
      {{- end }}
      {{- with (.Values.recording).existingClaim }}
      - name: recordings
        persistentVolumeClaim: {claimName: {{ . | quote }}}
      {{- end }}
      {{- range .Values.extraVolumes }}
      - {{ toJson . }}
      {{- end }}
{{- end }}
