{{- $routes := include "gatepass.routes" . | fromYaml }}
{{- $traefik := dict }}
{{- if and $routes.terminating (eq (toString $routes.controller) "traefik") }}
{{- $traefik = dict
  "traefik.ingress.kubernetes.io/service.serversscheme" "https"
  "traefik.ingress.kubernetes.io/service.serverstransport" (printf "%s-%s@kubernetescrd" .Release.Namespace .Release.Name)
}}
{{- end }}
# The Service that clients connect to, directly or through a proxy. Its port accepts only TLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
  {{- with compact (list $traefik .Values.service.annotations) }}
  annotations: {{- include "gatepass.stringMap" . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $routes.serviceType }}
  selector: {{- include "gatepass.selector" . | nindent 4 }}
  {{- with .Values.service.sessionAffinity }}
  sessionAffinity: {{ . }}
  {{- end }}
  {{- with .Values.service.externalTrafficPolicy }}
  externalTrafficPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.ipFamilyPolicy }}
  ipFamilyPolicy: {{ . }}
  {{- end }}
  {{- with .Values.service.ipFamilies }}
  ipFamilies: {{ toJson . }}
  {{- end }}
  {{- with .Values.service.loadBalancerClass }}
  loadBalancerClass: {{ . | quote }}
  {{- end }}
  {{- with .Values.service.loadBalancerSourceRanges }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  ports:
  - name: https
    port: {{ $routes.port }}
    targetPort: https
    {{- with .Values.service.nodePort }}
    nodePort: {{ . }}
    {{- end }}
---
# Resolves to all replicas, which query each other for active users. The Job that waits for a reload finds them here too.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-replicas
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "gatepass.selector" . | nindent 4 }}
  ports:
  - {name: https, port: 8443, targetPort: https}
{{- if include "gatepass.config" . | fromYaml | include "gatepass.drainSeconds" }}
---
# Also resolves to the pods that are terminating, so that the replicas can pass renewals on to those that are draining.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-draining
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "gatepass.selector" . | nindent 4 }}
  ports:
  - {name: https, port: 8443, targetPort: https}
{{- end }}
