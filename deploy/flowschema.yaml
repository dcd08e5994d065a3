# Keeps the issuer's own requests working while other service accounts fill the priority level `workload-low`.
# A gateway that cannot read revocations refuses all requests. Users' requests are not affected by this schema.
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata:
  name: gatepass
spec:
  priorityLevelConfiguration:
    name: workload-high
  # Before the built-in schema `service-accounts`, which has 9000.
  matchingPrecedence: 1000
  distinguisherMethod:
    type: ByUser
  rules:
  - subjects:
    # The chart's account has the name and the namespace of the Helm release.
    - kind: ServiceAccount
      serviceAccount: {namespace: gatepass, name: gatepass}
    # The account that `gatepass-issuer init` creates.
    - kind: ServiceAccount
      serviceAccount: {namespace: gatepass, name: gatepass-issuer}
    resourceRules:
    - apiGroups: ["*"]
      resources: ["*"]
      verbs: ["*"]
      clusterScope: true
      namespaces: ["*"]
    nonResourceRules:
    - nonResourceURLs: ["*"]
      verbs: ["*"]
