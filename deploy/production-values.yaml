# Chart values for a production gateway. Copy this file to gatepass-values.yaml, or merge it into yours, and replace the examples.
# docs/production-checklist.md has the steps that values cannot do.

url: https://gatepass.example.com
image: registry.example.com/gatepass-issuer:0.8.0
idp:
  issuer: https://idp.example.com
  # No API server or other application may accept this client.
  clientId: gatepass

# The gateway stays up while one pod is replaced.
replicas: 2

# A busy cluster neither starves the issuer's reads of revocations, nor preempts its pods.
priority:
  enabled: true

# Limits how long a stolen copy of the keys works. Remove this if you set `signer`.
keyRotation:
  interval: 90d

gateway:
  streams:
    # Disabling an account at the identity provider also closes its shells and watches. So does an outage of the provider.
    requireRenewal: true

# Scrapes the metrics and loads the alerts. It needs the Prometheus operator: without one, remove this and see docs/monitoring.md.
monitoring: true
# The labels by which your Prometheus selects PodMonitors and rules.
# monitoringLabels: {release: kube-prometheus-stack}

# Emergency access while the identity provider is down. Add the kit once you have created it: see docs/break-glass.md.
# breakGlass:
# - kit: CONTENTS
