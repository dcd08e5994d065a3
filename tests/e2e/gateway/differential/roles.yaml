- user: without-rules
  rules: []

- user: impersonates-anyone
  rules:
  - {apiGroups: ["", authentication.k8s.io], resources: ["*"], verbs: [impersonate]}
- user: impersonates-names
  rules:
  - {apiGroups: [""], resources: [users, groups], resourceNames: [target, a], verbs: [impersonate]}

- user: constrained-to-reads
  rules:
  - {apiGroups: [authentication.k8s.io], resources: [users, groups, uids], verbs: ["impersonate:user-info"]}
  - {apiGroups: ["*"], resources: ["*"], verbs: ["impersonate-on:user-info:get", "impersonate-on:user-info:list"]}
  - {nonResourceURLs: ["*"], verbs: ["impersonate-on:user-info:get"]}
- user: constrained-to-names
  rules:
  - {apiGroups: [authentication.k8s.io], resources: [users], resourceNames: [target], verbs: ["impersonate:user-info"]}
  - apiGroups: [""]
    resources: [pods]
    resourceNames: [web]
    verbs: ["impersonate-on:user-info:get", "impersonate-on:user-info:list", "impersonate-on:user-info:proxy"]
- user: constrained-to-accounts
  rules:
  - {apiGroups: [authentication.k8s.io], resources: ["*"], verbs: ["impersonate:serviceaccount"]}
  - {apiGroups: ["*"], resources: ["*"], verbs: ["impersonate-on:serviceaccount:create", "impersonate-on:serviceaccount:list"]}
# For four or more groups, the API server first asks about a group with this name. It never combines the two kinds of verb.
- user: constrained-to-group-named-star
  rules:
  - {apiGroups: [authentication.k8s.io], resources: [users, groups], resourceNames: [target, "*"], verbs: ["impersonate:user-info"]}
  - {apiGroups: [""], resources: [groups], verbs: [impersonate]}
  - {apiGroups: [""], resources: [pods], verbs: ["impersonate-on:user-info:list"]}

- user: wildcard-for-token-reviews
  rules:
  - {apiGroups: [authentication.k8s.io], resources: ["*"], verbs: ["*"]}
  - {apiGroups: [""], resources: [pods], verbs: ["*"]}
- user: wildcard-in-namespace
  binding: RoleBinding
  rules:
  - {apiGroups: ["*"], resources: ["*"], verbs: ["*"]}
- user: wildcard-everywhere
  rules:
  - {apiGroups: ["*"], resources: ["*"], verbs: ["*"]}
  - {nonResourceURLs: ["*"], verbs: ["*"]}
