# The audit events that gatepass-issuer needs: for each request, the user and the credential, without bodies. Flags:
# --audit-policy-file and --audit-webhook-config-file.
#
# An API server has only one policy. If yours already has one, remove any rule that drops events by `users` or `userGroups`, even
# for service accounts and nodes. An attacker with a CA key can put any name or group into a certificate, and could evade auditing
# by claiming an excluded group such as system:serviceaccounts. Rules that drop events by resource and verb are safer, because they
# hide only the matching requests. In an idle cluster, most requests are for leases, which you can drop with this rule:
#
# - level: None
#   verbs: [get, update, patch]
#   resources: [{group: coordination.k8s.io, resources: [leases]}]
apiVersion: audit.k8s.io/v1
kind: Policy
# Without this, each request would send two events: one when it arrives, and one when the response is complete.
omitStages: [RequestReceived]
rules:
- level: Metadata
