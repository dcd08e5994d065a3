# The API server's settings for direct mode, on Kubernetes 1.32 or later. Add them to your cluster's ClusterConfiguration, as described in
# docs/direct-mode.md. Do not use this file in its place: kubeadm would reset all other settings to their defaults.
apiVersion: kubeadm.k8s.io/v1beta4
kind: ClusterConfiguration
apiServer:
  extraArgs:
  # The cluster's CA, followed by Gatepass's and the break-glass kit's. If you replace the cluster's CA, rebuild this bundle.
  - {name: client-ca-file, value: /etc/kubernetes/gatepass/client-ca.crt}
  # With this flag, kubeadm omits its default --authorization-mode.
  - {name: authorization-config, value: /etc/kubernetes/gatepass/authorization.yaml}
  # Omit this entry if the cluster has an audit policy, which it would replace.
  - {name: audit-policy-file, value: /etc/kubernetes/gatepass/audit-policy.yaml}
  # Omit these entries if the cluster has an audit webhook. The two limits make findings faster, and lost events rarer.
  - {name: audit-webhook-config-file, value: /etc/kubernetes/gatepass/audit.kubeconfig}
  - {name: audit-webhook-batch-max-wait, value: 5s}
  - {name: audit-webhook-batch-throttle-qps, value: "50"}
  extraVolumes:
  - {name: gatepass, hostPath: /etc/kubernetes/gatepass, mountPath: /etc/kubernetes/gatepass, readOnly: true, pathType: Directory}
