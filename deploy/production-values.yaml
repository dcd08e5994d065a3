# Chart values for a production gateway. Copy this file to gatepass-values.yaml, or merge it into yours, and replace the examples.
# docs/production-checklist.md has the steps that values cannot do.

# The name of the context in users' kubeconfigs. Give each cluster a different one.
# An existing installation keeps its name: if your values have none, leave this out.
name: prod
url: https://gatepass.example.com
image: registry.example.com/gatepass-issuer:0.11.0
idp:
  issuer: https://idp.example.com
  # No API server or other application may accept this client.
  clientId: gatepass

# Most clouds make the load balancer public. List all networks from which your users connect.
service:
  loadBalancerSourceRanges: [192.0.2.0/24]

# The gateway stays up while one pod is replaced.
replicas: 2

# A busy cluster neither starves the issuer's reads of revocations, nor preempts its pods.
priority:
  enabled: true

# Limits how long a stolen copy of the keys works. Remove this if you set `signer`.
keyRotation:
  interval: 90d

# Members of dev can be administrators for 30 minutes, if a member of oncall approves. See docs/sudo.md.
# sudo:
# - role: admin
#   clusterRole: cluster-admin
#   for: [dev]
#   longest: 30m
#   approval: {by: [oncall], count: 1}

# Emergency access while the identity provider is down. Add the kit once you have created it: see docs/break-glass.md.
# breakGlass:
# - kit: |
#     KIT-FILE-CONTENTS

# Scrapes the metrics and loads the alerts. Helm fails with this value unless the cluster has the Prometheus operator.
# monitoring: true
# The labels by which your Prometheus selects PodMonitors and rules.
# monitoringLabels: {release: kube-prometheus-stack}
