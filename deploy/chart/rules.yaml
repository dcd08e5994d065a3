# RBAC rules. Both the chart and `gatepass-issuer init --kubeconfig` create their roles from this file.

# The issuer reads revocations, creates one when a user logs out or a block is deleted, and deletes expired ones.
issuer:
- apiGroups: [gatepass.dev]
  resources: [revocations]
  verbs: [get, list, watch, create, update, delete]
- apiGroups: [gatepass.dev]
  resources: [revocations/status]
  verbs: [patch]
# In direct mode, to test that the API server calls the webhook. The gateway needs it for
# `kubectl auth can-i --as=system:serviceaccount:…`, because it does not impersonate service accounts.
- apiGroups: [authorization.k8s.io]
  resources: [subjectaccessreviews]
  verbs: [create]

# Replicas race to create an Event when a break-glass certificate is first used, and only the winner sends the notification. The chart
# grants this in the release's namespace, and only with `notifications`. `init --kubeconfig` always grants it, in all namespaces, because
# notifications can be enabled later.
notifications:
- apiGroups: [""]
  resources: [events]
  verbs: [create]

# The gateway impersonates users. The `gateway` rules, for Kubernetes 1.36 and later, cannot impersonate service accounts, nodes or
# system:masters. Never add the verb `impersonate` to them: the API server would fall back to that verb, which has no such limits.
gateway:
- &requests # for `kubectl gatepass sudo`
  apiGroups: [gatepass.dev]
  resources: [sudorequests]
  verbs: [get, list, watch, create, update, delete]
- apiGroups: [authentication.k8s.io]
  resources: &names
  - users
  - groups
  - uids
  - userextras/authentication.kubernetes.io/credential-id
  - userextras/gatepass.dev/session
  - userextras/gatepass.dev/impersonator
  - userextras/gatepass.dev/lent
  - userextras/gatepass.dev/sudo
  verbs: ["impersonate:user-info"]
- apiGroups: ["*"]
  resources: ["*"]
  verbs:
  - impersonate-on:user-info:get
  - impersonate-on:user-info:list
  - impersonate-on:user-info:watch
  - impersonate-on:user-info:create
  - impersonate-on:user-info:update
  - impersonate-on:user-info:patch
  - impersonate-on:user-info:delete
  - impersonate-on:user-info:deletecollection
  - impersonate-on:user-info:proxy
  - "impersonate-on:user-info:" # OPTIONS and all other methods have an empty verb
- nonResourceURLs: ["*"]
  verbs:
  - impersonate-on:user-info:get
  - impersonate-on:user-info:post
  - impersonate-on:user-info:put
  - impersonate-on:user-info:patch
  - impersonate-on:user-info:delete
  - impersonate-on:user-info:head
  - impersonate-on:user-info:options
  - impersonate-on:user-info:trace
  - impersonate-on:user-info:connect
gatewayBefore136:
- *requests
- apiGroups: ["", authentication.k8s.io]
  resources: *names
  verbs: [impersonate]

# With `podCertificates`, the issuer handles the requests for its own signer, and publishes that signer's CA.
podCertificates:
- apiGroups: [certificates.k8s.io]
  resources: [podcertificaterequests]
  verbs: [list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [podcertificaterequests/status]
  verbs: [patch]
- apiGroups: [certificates.k8s.io]
  resources: [clustertrustbundles]
  resourceNames: ["gatepass.dev:service:1"]
  verbs: [create, patch]
- apiGroups: [certificates.k8s.io]
  resources: [signers]
  resourceNames: [gatepass.dev/service]
  verbs: [sign, attest]

# For operators who revoke and restore access: `kubectl gatepass revoke`, `unrevoke`, `revocations`. Bind this role yourself.
# With this role, an operator can lock out all users except `system:` users. The role can
# revoke single break-glass certificates, but not break-glass itself.
revoker:
- apiGroups: [gatepass.dev]
  resources: [revocations]
  verbs: [get, list, watch, create, delete]

# The issuer creates this Secret, to remember which account has which name. Grant the rule only in the issuer's namespace: a Secret
# can request the token of any service account beside it.
accounts:
- apiGroups: [""]
  resources: [secrets]
  resourceNames: [gatepass-accounts]
  verbs: [get, create, patch]
