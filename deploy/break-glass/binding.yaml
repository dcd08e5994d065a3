# A break-glass certificate is signed by a quorum of share holders, has only this group, and is valid for at most an hour. The issuer
# never grants this group, but anyone with the key of a CA in the API server's client CA bundle can also create such a certificate.
# Unlike a certificate in `system:masters`, a break-glass certificate can be revoked by its credential ID.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: gatepass-break-glass
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: cluster-admin
subjects:
- apiGroup: rbac.authorization.k8s.io
  kind: Group
  name: gatepass:break-glass
