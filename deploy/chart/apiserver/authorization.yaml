# The API server checks revocations with gatepass-issuer, then applies Node and RBAC as before. Flag: --authorization-config, in
# place of --authorization-mode and --authorization-webhook-*. The API server loads a changed file within a minute, without a restart.
#
# API servers older than 1.34 fail to start with the two `cache…` keys below, so the chart and `gatepass-issuer init --kubeconfig` omit
# the keys for those versions. Without --kubeconfig, `init` also writes authorization-1.32.yaml, which omits them: use it for 1.32 and 1.33.
#
# The issuer responds with "denied" or "no opinion", never "allowed". The API server does not consult it for:
# - the group system:masters. Its members bypass all authorizers, so they cannot be revoked. Never grant this group: such a
#   certificate works until its CA is removed from the client CA bundle;
# - usernames that begin with `system:`, such as the control plane, kubelets and service accounts. They must work while the issuer
#   is down, especially if it runs in this cluster. Gatepass never issues such a name.
apiVersion: apiserver.config.k8s.io/v1
kind: AuthorizationConfiguration
authorizers:
# Users with Gatepass certificates, which carry a session marker.
- type: Webhook
  name: gatepass
  webhook:
    connectionInfo:
      type: KubeConfigFile
      kubeConfigFile: /etc/kubernetes/gatepass/authorize.kubeconfig
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    timeout: 3s
    # Reject these users while the issuer is unreachable, because some of them may be blocked.
    failurePolicy: Deny
    # Caching is off, because the API server would miss a revocation while it uses a cached response. API servers older than
    # 1.34 always cache, so the TTLs are one second. A TTL of zero would select the default, which is at least 30 s.
    authorizedTTL: 1s
    unauthorizedTTL: 1s
    cacheAuthorizedRequests: false
    cacheUnauthorizedRequests: false
    matchConditions:
    - expression: "!request.user.startsWith('system:')"
    - expression: "request.groups.exists(group, group.startsWith('gatepass:session:'))"
# All other users: tokens, break-glass certificates, and certificates that Gatepass did not issue. Never use `Deny` here, because
# administrators need access to the cluster while the issuer is unreachable.
- type: Webhook
  name: gatepass-others
  webhook:
    connectionInfo:
      type: KubeConfigFile
      kubeConfigFile: /etc/kubernetes/gatepass/authorize.kubeconfig
    subjectAccessReviewVersion: v1
    matchConditionSubjectAccessReviewVersion: v1
    timeout: 3s
    failurePolicy: NoOpinion
    authorizedTTL: 1s
    unauthorizedTTL: 1s
    cacheAuthorizedRequests: false
    cacheUnauthorizedRequests: false
    matchConditions:
    - expression: "!request.user.startsWith('system:')"
    - expression: "!request.groups.exists(group, group.startsWith('gatepass:session:'))"
- type: Node
  name: node
- type: RBAC
  name: rbac
