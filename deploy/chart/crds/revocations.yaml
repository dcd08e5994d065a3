---
# A Revocation denies access before credentials expire. The issuer creates one when a user logs out. Operators create the
# others with `kubectl gatepass revoke`, or with `kubectl apply` and a file like
#
#   apiVersion: gatepass.dev/v1alpha1
#   kind: Revocation
#   metadata: {name: stolen-laptop-alice}
#   spec:
#     target: {user: alice}
#     blockIssuance: true
#     reason: laptop stolen, ticket 4711
#
# `kubectl explain revocation.spec` describes all fields.
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  name: revocations.gatepass.dev
  annotations:
    # Deleting this definition would delete all of its objects.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  group: gatepass.dev
  scope: Cluster
  names:
    kind: Revocation
    listKind: RevocationList
    plural: revocations
    singular: revocation
  versions:
  - name: v1alpha1
    served: true
    storage: true
    subresources:
      status: {}
    additionalPrinterColumns:
    - {name: Target, type: string, jsonPath: .spec.target}
    - {name: Logged in before, type: string, jsonPath: .spec.loggedInBefore, description: "Defaults to the creation time."}
    - {name: Blocks login, type: boolean, jsonPath: .spec.blockIssuance, description: Whether new logins are also refused.}
    - {name: Expires, type: string, jsonPath: .spec.expiresAt}
    - {name: Reason, type: string, jsonPath: .spec.reason}
    - name: Status
      type: string
      jsonPath: .status.conditions[?(@.type=="Accepted")].reason
      description: >-
        The status that the issuer reports. Checked: the revocation is in effect. UnknownName: it is in effect, but no issuer has seen its
        target. NotAsked: it might not be enforced, because no API server calls the issuer's authorization webhook. Refused: it is invalid,
        and the issuer ignores it.
    - name: Accounts
      type: string
      priority: 1
      jsonPath: .status.conditions[?(@.type=="AccountsRevoked")].message
      description: The UIDs of the accounts that the revocation also applies to.
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema:
      openAPIV3Schema:
        type: object
        description: >-
          A Revocation denies access to a user, group, session or certificate. It applies to credentials from logins up to loggedInBefore,
          and prevents their renewal. It takes effect within two seconds, at the gateway and at every API server that uses the issuer's
          authorization webhook. A new login restores access, unless blockIssuance is set. Deleting the object undoes the revocation, except
          for a block: the issuer replaces that with revocations named lifted-…, so that only new logins work.
        required: [spec]
        properties:
          apiVersion:
            type: string
          kind:
            type: string
          metadata:
            type: object
          spec:
            type: object
            description: The target, the reason and the duration of the revocation.
            required: [target]
            x-kubernetes-validations:
            - rule: "!self.blockIssuance || !has(self.target.credentialId)"
              message: >-
                blockIssuance cannot be used with a credential ID: revoke its session or its user instead
            properties:
              target:
                type: object
                description: >-
                  The identity or credential to revoke. Set exactly one of user, subject, uid, group, session and credentialId. Values
                  are compared exactly. The target is immutable.
                x-kubernetes-validations:
                - rule: >-
                    [has(self.user), has(self.subject), has(self.uid), has(self.group), has(self.session),
                    has(self.credentialId)].exists_one(given, given)
                  message: a target must have exactly one of user, subject, uid, group, session and credentialId
                - rule: self == oldSelf
                  message: "a target cannot be changed: delete this revocation and create another"
                properties:
                  user:
                    type: string
                    description: >-
                      A username, as shown by `kubectl auth whoami`, regardless of who issued the credential. Usernames that begin with
                      `system:` or `gatepass:` cannot be revoked.
                    minLength: 1
                    maxLength: 1024
                    x-kubernetes-validations:
                    - rule: "!self.startsWith('system:') && !self.startsWith('gatepass:')"
                      message: &reserved >-
                        names that begin with `system:` or `gatepass:` cannot be revoked: that could lock everyone out
                    - rule: bytes(self).size() <= 1024
                      message: &long must not be longer than 1024 bytes
                  subject:
                    type: object
                    description: An account at an identity provider, regardless of its username.
                    required: [issuer, subject]
                    properties:
                      issuer:
                        type: string
                        description: The provider's OIDC issuer URL, exactly as in the `iss` claim of its tokens.
                        minLength: 1
                        maxLength: 1024
                        x-kubernetes-validations:
                        - rule: bytes(self).size() <= 1024
                          message: *long
                      subject:
                        type: string
                        description: The `sub` claim of the account's tokens.
                        minLength: 1
                        maxLength: 1024
                        x-kubernetes-validations:
                        - rule: bytes(self).size() <= 1024
                          message: *long
                  uid:
                    type: string
                    description: A user's UID, as shown by `kubectl auth whoami`.
                    minLength: 1
                    maxLength: 1024
                    x-kubernetes-validations:
                    - rule: "!self.startsWith('system:') && !self.startsWith('gatepass:')"
                      message: *reserved
                    - rule: bytes(self).size() <= 1024
                      message: *long
                  group:
                    type: string
                    description: >-
                      All members of a group. Groups that begin with `system:` or `gatepass:` cannot be revoked.
                    minLength: 1
                    maxLength: 1024
                    x-kubernetes-validations:
                    - rule: "!self.startsWith('system:') && !self.startsWith('gatepass:')"
                      message: *reserved
                    - rule: bytes(self).size() <= 1024
                      message: *long
                  session:
                    type: string
                    description: >-
                      The session ID of one login, as shown by `kubectl gatepass status` and in the certificate's `gatepass:session:…`
                      group. The session is denied regardless of loggedInBefore.
                    maxLength: 53
                    x-kubernetes-validations:
                    - rule: self.matches('^[a-z2-7]{26}-[a-z2-7]{26}$')
                      message: a session ID must be two groups of 26 characters (a-z, 2-7) joined by `-`
                  credentialId:
                    type: string
                    description: >-
                      One certificate: `X509SHA256=` and the SHA-256 of its DER in lower-case hexadecimal, as the API server
                      writes it into audit events.
                    maxLength: 75
                    x-kubernetes-validations:
                    - rule: self.matches('^X509SHA256=[0-9a-f]{64}$')
                      message: a credential ID must be `X509SHA256=` followed by 64 lower-case hexadecimal digits
              loggedInBefore:
                type: string
                format: date-time
                description: >-
                  An RFC 3339 time. Credentials are denied if the user logged in before this time or, to allow for clock skew, up to 60
                  seconds after it. Defaults to the creation time. A credential without a login time is always denied.
                maxLength: 64
                pattern: &time ^[0-9]{4}-[0-9]{2}-[0-9]{2}T[0-9]{2}:[0-9]{2}:[0-9]{2}(\.[0-9]+)?(Z|[+-]([01][0-9]|2[0-3]):[0-5][0-9])$
              blockIssuance:
                type: boolean
                default: false
                description: >-
                  Whether later logins are also refused, which makes the revocation a block. Set it for a stolen laptop, whose browser may
                  be able to log in again. Defaults to false.
              reason:
                type: string
                description: The reason that denied users see in the error message. At most 1024 bytes.
                maxLength: 1024
                x-kubernetes-validations:
                - rule: bytes(self).size() <= 1024
                  message: *long
              expiresAt:
                type: string
                format: date-time
                description: >-
                  When the revocation expires and is deleted, as an RFC 3339 time. By default it never expires, except that a session's
                  revocation expires after 30 days, the maximum session lifetime. An expired block still denies the logins from before
                  its expiry, and is deleted 30 days later.
                maxLength: 64
                pattern: *time
          status:
            type: object
            description: The status that the issuer reports.
            properties:
              accounts:
                type: array
                description: The accounts that were seen with the blocked username or the revoked UID. The revocation also applies to them.
                maxItems: 20
                items: &account
                  type: object
                  required: [provider, subjectId, uid, seen]
                  properties:
                    provider:
                      type: string
                      description: The provider's OIDC issuer URL.
                    subjectId:
                      type: string
                      description: The hash of the provider's URL and the `sub` claim. Each session ID of the account starts with it.
                    uid:
                      type: string
                    seen:
                      type: string
                      format: date-time
              renamedAccounts:
                type: array
                description: >-
                  Accounts that had the blocked username, but were seen with another one before the revocation was created. It does not
                  apply to them.
                maxItems: 20
                items: *account
              conditions:
                type: array
                description: >-
                  `Accepted` is `False` if the issuer ignores this revocation, and its message says why. The reason `UnknownName` means
                  that no issuer has seen the target; the message lists similar names. `OtherSpellings` lists, as JSON, other names of
                  the target that were not revoked as strictly. `AccountsRevoked` is `False` if there are too many accounts.
                  `StreamsClosed` is `False` in direct mode, where open watches and shells outlast the revocation.
                  `ProbeFailed` records that an API server did not call the webhook while the revocation was new.
                maxItems: 8
                x-kubernetes-list-type: map
                x-kubernetes-list-map-keys: [type]
                items:
                  type: object
                  required: [type, status, reason, message, lastTransitionTime]
                  properties:
                    type:
                      type: string
                      maxLength: 316
                    status:
                      type: string
                      enum: ["True", "False", Unknown]
                    reason:
                      type: string
                      maxLength: 1024
                    message:
                      type: string
                      maxLength: 32768
                    lastTransitionTime:
                      type: string
                      format: date-time
                    observedGeneration:
                      type: integer
                      format: int64
                      minimum: 0
