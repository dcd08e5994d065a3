# The issuer generates its keys and stores them in this Secret when it first starts. The Secret must outlive the pods and the release,
# because clients have pinned the issuer's CA.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-keys
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
    # Without this, Flux takes over the entries that kubectl wrote, and deletes them.
    kustomize.toolkit.fluxcd.io/ssa: merge
---
# The replicas keep their last good set of keys here, and restore the Secret above from it. Only they may write its entries.
apiVersion: v1
kind: Secret
metadata:
  name: {{ .Release.Name }}-keys-last-good
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "gatepass.labels" . | nindent 4 }}
