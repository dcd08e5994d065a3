# Grants break-glass certificates their permissions. The chart's `breakGlass` value and `gatepass-issuer init --gateway` create an
# equivalent binding. Apply this one if you use neither, for example in direct mode.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
- pairs:
    app.kubernetes.io/part-of: gatepass
resources:
- binding.yaml
