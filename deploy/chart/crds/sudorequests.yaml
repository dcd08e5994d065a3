---
# A SudoRequest records a `kubectl gatepass sudo` request and its outcome. Only the issuer writes these objects, and it deletes them after
# 30 days.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: sudorequests.gatepass.dev
  annotations:
    # Deleting this definition would delete all of its objects.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: gatepass.dev
  scope: Cluster
  names:
    kind: SudoRequest
    listKind: SudoRequestList
    plural: sudorequests
    singular: sudorequest
  versions:
  - name: v1alpha1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: User, type: string, jsonPath: .spec.terms.user}
    - {name: Role, type: string, jsonPath: .spec.terms.role}
    - {name: Reason, type: string, jsonPath: .spec.terms.reason}
    - {name: First approval, type: string, jsonPath: ".spec.approvals[0].user"}
    - {name: Denied by, type: string, jsonPath: .spec.deniedBy.user}
    - {name: Session, type: string, priority: 1, jsonPath: .spec.terms.session}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: A request for temporary elevated permissions. Review it with `kubectl gatepass approve`.
        required: [spec, seal]
        properties:
          spec:
            type: object
            description: The requester, the role, the approvals or denial, and when the role expires. Times are Unix seconds.
            x-kubernetes-preserve-unknown-fields: true
            required: [cluster]
            properties:
              cluster:
                type: string
                description: The `cluster.id` of the issuer that wrote this request.
          seal:
            type: string
            description: A MAC that proves that the issuer wrote `spec`. The issuer ignores an object that anyone else has modified.
