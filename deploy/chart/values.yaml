# The HTTPS URL at which users reach Gatepass (required). Its host must resolve to the Service or route below. If you change it,
# clients treat it as a different cluster. A change replaces the pods.
# url: https://gatepass.example.com
# The cluster's display name. Defaults to the host of `url`.
name: ""

# The identity provider. See docs/identity-providers.md for how to register Gatepass with it.
idp:
  # The OIDC issuer URL, exactly as in the `iss` claim (required).
  # issuer: https://idp.example.com
  # The OAuth client ID (required). Do not share the client with another application.
  # clientId: gatepass
  # The ID token claim to use as the username.
  usernameClaim: preferred_username
  # A prefix to add to each username.
  usernamePrefix: ""
  # The ID token claim to use as the user's groups.
  groupsClaim: groups
  # A prefix to add to each group name.
  groupsPrefix: ""
  # The ID token claim to use as the UID, which `revoke --uid` matches. Logins without it are refused. Defaults to a hash of `iss` and `sub`.
  # uidClaim: oid
  # A CEL expression to use instead of usernameClaim and usernamePrefix, as in the API server's AuthenticationConfiguration. An empty
  # result refuses the login.
  # usernameExpression: "claims.email_verified && claims.email.matches('^[^@]+@example[.]com$') ? claims.email.split('@')[0] : ''"
  # A CEL expression to use instead of groupsClaim and groupsPrefix.
  # groupsExpression: claims.realm_access.roles
  # Claims that an ID token must have, with exactly these string values, as with the API server's `--oidc-required-claim`.
  # requiredClaims: {hd: example.com}
  # The HTTP proxy for reaching the identity provider, such as http://proxy.example.com:3128. A change replaces the pods.
  proxy: ""
  # PEM CA certificates to trust for the identity provider. Defaults to the public CAs.
  # ca: |
  # The client secret, if the provider requires one even from public clients. Anyone who can reach the issuer can read it.
  # publicClientSecret: SECRET
  # The OAuth scopes to request. Defaults to the scopes that the username and groups claims require.
  # scopes: [openid]
  # The port in the redirect URI `http://127.0.0.1:PORT/callback`, if the provider requires an exact match. Defaults to any free port.
  # redirectPort: 28517
  # Additional parameters for the authorization request. If you change one that selects a tenant, such as `organization`, every user must
  # repeat `setup`.
  # parameters: {prompt: consent}
  # The allowed login flows. Defaults to `[browser]`.
  # flows: [browser, device]
  # The maximum age of an ID token, from 1m to 24h. Defaults to 10m. See docs/revocation.md#how-long-access-lasts.
  # maxTokenAge: 1m

# The issuer's image. A complete reference also works: `image: registry.example.com/gatepass-issuer:0.11.0`. A change replaces the pods.
image:
  # The image's name, with its registry. A published chart defaults to the image that was released with it, pinned by digest. The chart
  # in the source tree defaults to gatepass-issuer, which is what `make image` builds.
  repository: ""
  # The image's tag. Defaults to the chart's appVersion.
  tag: ""
  # The image's digest, such as sha256:0123…. It takes precedence over the tag.
  digest: ""
  # Always, IfNotPresent or Never. By default, Kubernetes derives the policy from the tag.
  pullPolicy: ""
# Secrets for pulling images from a private registry. A change replaces the pods.
imagePullSecrets: []

# The Service that users or a proxy connect to. See docs/exposing-the-gateway.md.
service:
  # LoadBalancer, NodePort or ClusterIP. Defaults to ClusterIP if an Ingress or route is enabled, and otherwise to LoadBalancer.
  # That default needs `loadBalancerSourceRanges`. For an internal load balancer, or one that admits every address, set LoadBalancer yourself.
  type: ""
  # The port on each node. By default, Kubernetes chooses one.
  # nodePort: 30443
  # Set it to Local if audit records show a node's address instead of the client's.
  # externalTrafficPolicy: Local
  # ClientIP keeps each client on one replica, which then closes the user's watches sooner after the user is removed from a group. AWS and
  # Oracle load balancers do not support it.
  # sessionAffinity: ClientIP
  # PreferDualStack or RequireDualStack asks for both IPv4 and IPv6 in a dual-stack cluster. Defaults to SingleStack.
  # ipFamilyPolicy: PreferDualStack
  # The Service's IP families. Kubernetes does not let you change the first one on an existing Service. Defaults to the cluster's.
  # ipFamilies: [IPv4, IPv6]
  # Annotations for the Service, which configure a cloud's load balancer.
  annotations: {}
  # The CIDRs that may connect to the load balancer. A dual-stack Service needs both IPv4 and IPv6 ranges.
  loadBalancerSourceRanges: []
  # The load balancer implementation, such as service.k8s.aws/nlb. Kubernetes does not let you change it on an existing Service.
  loadBalancerClass: ""

# Any other issuer configuration, such as the lifetimes of certificates and sessions: {certificate: {ttl: 10m}, session: {maxAge: 12h}}.
# It overrides what the chart generates, and its lists replace the chart's. See docs/reference/configuration.md.
# A change replaces the pods if that page says that the key requires a restart.
config: {}

gateway:
  # When to issue bearer tokens: "off", whenNeeded or always. Bearer tokens are not bound to a key. They let long-running programs that
  # are not written in Go renew their credentials. See docs/client-libraries.md.
  bearerTokens: "off"
  streams:
    # Close a user's shells and watches within minutes after the account is disabled at the identity provider. Set this to false only if
    # the provider gives no refresh tokens, or if users' keys need a touch. See docs/revocation.md. A change replaces the pods.
    requireRenewal: true
    # How long a stream outlives its session's newest credential, from 30s to 1h. A change replaces the pods.
    renewalGrace: 2m
    # How long a replica that is being replaced or evicted keeps its shells and port forwards open, such as 2h, and at most 12h. A node's
    # drain then waits for as long. By default, they close after 30 seconds. See docs/upgrades.md. A change replaces the pods.
    drainTimeout: ""

# Direct mode: kubectl connects to the API server at this URL instead of the gateway. Requires API server flags. See docs/direct-mode.md.
# A change replaces the pods.
apiServer: ""

# More identity providers, such as a CI platform, which the chart appends to `authentication.jwt`. See docs/ci.md.
extraIdentityProviders: []

# Emergency access while the identity provider is down: see docs/break-glass.md. Each entry's `kit` is the text of a kit file.
breakGlass: []
# - kit: CONTENTS                         # the kit file that `kubectl gatepass break-glass init` wrote
#   issuer: https://gatepass.example.com  # set it to `url` if the kit has no issuer URL and was created for another server
#   fleet: true                           # opts in to a kit from `break-glass init --fleet`
# The ClusterRole to grant to break-glass certificates. The chart creates the binding only if `breakGlass` is not empty.
breakGlassClusterRole: cluster-admin
# A second load balancer, for break-glass behind a proxy that terminates TLS. See docs/exposing-the-gateway.md#break-glass.
breakGlassService:
  # Whether to create the Service RELEASE-break-glass, with port 443.
  enabled: false
  # The CIDRs that may connect. The list must not be empty. The NetworkPolicy admits them too.
  loadBalancerSourceRanges: []
  # The load balancer implementation, such as service.k8s.aws/nlb.
  loadBalancerClass: ""
  # Like service.ipFamilyPolicy, for this Service.
  # ipFamilyPolicy: PreferDualStack
  # Like service.ipFamilies, for this Service.
  # ipFamilies: [IPv4, IPv6]
  # Annotations for the Service. The load balancer must preserve the client's address.
  annotations: {}

# Roles that users can request temporarily with `kubectl gatepass sudo`. See docs/sudo.md.
# sudo:
# - role: admin                         # the role's name
#   clusterRole: cluster-admin          # the permissions to grant; or bind the group gatepass:sudo:admin yourself
#   for: [dev]                          # the groups that may request it
#   longest: 30m                        # the maximum duration of a grant
#   login: {maxAge: 5m}                 # how recent the login must be; add `acr` to require a second factor
#   approval: {by: [oncall], count: 1}  # who must approve; by default, no approval is required

# The number of issuer pods.
replicas: 2
# The issuer container's resources. There is no CPU limit, because it would throttle the issuer even on an idle node. With this memory
# limit, a replica survives 4000 busy watches whose clients stop reading at once: see docs/performance.md#memory-under-overload.
# A change replaces the pods.
resources:
  requests: {cpu: 50m, memory: 64Mi}
  limits: {memory: 1Gi}
# Labels that a node must have to run the pods. Unless they name an operating system, the chart adds `kubernetes.io/os: linux`.
# A change replaces the pods.
nodeSelector: {}
# Taints that the pods tolerate. A change replaces the pods.
tolerations: []
# The pods' node affinity, pod affinity and pod anti-affinity. A change replaces the pods.
affinity: {}
# The Deployment's strategy. By default, a new pod is ready before an old one stops. With a required pod anti-affinity and no spare node,
# set `rollingUpdate: {maxUnavailable: 1}`, or no rollout can start.
strategy: {}
# Replaces the default constraints, which spread the pods over nodes and zones. `labelSelector` defaults to the issuer's pods.
# A change replaces the pods.
topologySpreadConstraints: []
# Entries for the pods' /etc/hosts, such as [{ip: 10.96.0.20, hostnames: [idp.example.com]}]. Use this if the identity provider runs in
# the cluster, and pods can reach only its Service. A change replaces the pods.
hostAliases: []
# The pods' PriorityClass. Defaults to global.priorityClassName, or to the class that priority.enabled creates. A change replaces the pods.
priorityClassName: ""
# Keeps the issuer working in a busy cluster. See docs/helm-chart.md#give-the-issuer-priority.
priority:
  # Creates a priority level and FlowSchemas for the issuer's own requests, and a PriorityClass unless priorityClassName names one.
  # A change replaces the pods.
  enabled: false
# Labels for all objects, including the pods. They are added to global.commonLabels. A change replaces the pods.
commonLabels: {}
# Labels for the pods. A change replaces the pods.
podLabels: {}
# Annotations for the pods. A change replaces the pods.
podAnnotations: {}
# Environment variables for the issuer container, such as [{name: AWS_REGION, value: eu-west-1}]. A change replaces the pods.
extraEnv: []
# Volumes for the pods, such as a ConfigMap with a file that `config` refers to. A change replaces the pods.
extraVolumes: []
# The issuer container's volume mounts for extraVolumes. A change replaces the pods.
extraVolumeMounts: []
# The number of seconds for which a terminating pod keeps accepting connections, so that load balancers can deregister it. 0 selects the
# default: 5, or 180 behind an AWS load balancer with the target type `ip`. A change replaces the pods.
preStopSeconds: 0
# Replaces the pods for every changed value, which closes all shells, instead of running a Job that waits for their reload. Use it only if
# that Job cannot run. A change replaces the pods.
restartOnChange: false

# A webhook that receives notifications of sudo requests and break-glass use. See docs/notifications.md.
notifications:
  # The name of a Secret that contains the webhook's URL under the key `url`. The format `json` also needs the key `signingKey`. If the
  # name is empty, no notifications are sent. A change replaces the pods.
  secret: ""
  # The message format: slack, teams or json.
  format: slack
  # The port in the webhook's URL. The NetworkPolicy allows egress to this port.
  port: 443
  # PEM CA certificates to trust for the webhook. Defaults to the public CAs.
  ca: ""

# The issuer's ServiceAccount.
serviceAccount:
  # Annotations for the ServiceAccount, such as those for a cloud's workload identity. A change replaces the pods.
  annotations: {}

# The pods' NetworkPolicy. By default, anyone can connect to the gateway, and the pods can connect only to the ports of DNS, API servers
# and the services that you configure in this chart. Replicas can always reach each other.
networkPolicy:
  # Whether to create the NetworkPolicy.
  enabled: true
  # Ingress rules that replace the default rule for the port `https`, such as
  # [{from: [{ipBlock: {cidr: 10.0.0.0/8}}], ports: [{port: https}]}]. The default rules for the ports `webhooks` (direct mode) and
  # `health` (metrics) remain, unless one of your rules names that port.
  ingress: []
  # Egress rules that replace all default ones. Allow DNS, the API server, the identity provider and any other service that you configure.
  egress: []

# An Ingress for the host of `url`. Without `passthrough`, it needs `terminatingProxy` and `gateway.bearerTokens: always`.
ingress:
  # Whether to create the Ingress.
  enabled: false
  # The IngressClass. Defaults to the cluster's default class.
  className: ""
  # The Ingress controller: nginx (ingress-nginx), traefik, haproxy (HAProxy Technologies), alb or other. The chart adds that controller's
  # annotations for backend TLS, timeouts and buffers. With `other`, you must add them yourself. Defaults to className.
  controller: ""
  # Whether the controller passes TLS through to the issuer. For Traefik, the chart creates an IngressRouteTCP instead of an Ingress.
  passthrough: false
  # A Secret with the certificate that the controller presents. Defaults to the controller's default certificate.
  tlsSecret: ""
  # Annotations that add to or override the chart's. Set an annotation to null to remove it.
  annotations: {}

# A Gateway API TLSRoute for the host of `url`, which passes TLS through.
tlsRoute:
  # Whether to create the TLSRoute.
  enabled: false
  # The Gateways, such as [{name: public, namespace: gateways, sectionName: tls}]. Their listeners must have the TLS mode Passthrough.
  parentRefs: []
  # Annotations for the TLSRoute.
  annotations: {}

# A Gateway API HTTPRoute for the host of `url`, with a BackendTLSPolicy. It needs `terminatingProxy` and `gateway.bearerTokens: always`.
httpRoute:
  # Whether to create the HTTPRoute.
  enabled: false
  # The Gateways, such as [{name: public, namespace: gateways, sectionName: https}]. Name an HTTPS listener, or plain HTTP is routed too.
  parentRefs: []
  # Annotations for the HTTPRoute.
  annotations: {}

# An OpenShift Route for the host of `url`, which passes TLS through.
openshiftRoute:
  # Whether to create the Route.
  enabled: false
  # Annotations that add to or override the chart's.
  annotations: {}

# The PROXY protocol, with which a proxy that passes TLS through reports the client's address for audit records.
proxyProtocol:
  # The addresses or CIDRs that may send a PROXY header. With `ingress.passthrough`, the chart tells Traefik and HAProxy to send one.
  trustedProxies: []

# A proxy that terminates TLS in front of the issuer. It sees every bearer token and cookie, and break-glass does not work through it.
# Turning it on or off can replace the pods.
terminatingProxy:
  # The addresses or CIDRs of every proxy between clients and the issuer. The issuer accepts X-Forwarded-For only from them. If you list
  # the pod network, use `networkPolicy.ingress` to block connections from other pods.
  trustedProxies: []
  # The PEM CA of the proxy's certificate, which clients then pin. Leave it empty for a public CA.
  publicCA: ""
  # The DNS name that the proxy verifies in the certificate from `tls`. Defaults to the host of `url`.
  backendName: ""

# The issuer's serving certificate. By default, the issuer uses its own private CA, which users verify by its hash. Behind a proxy that
# terminates TLS, only the proxy sees this certificate. The proxy can read the CA from the Secret or the ConfigMap RELEASE-backend-ca.
tls:
  # The name of a Secret with tls.crt and tls.key. A change replaces the pods.
  secret: ""
  # A cert-manager issuer to use instead, such as {kind: ClusterIssuer, name: letsencrypt}. An ACME issuer needs a DNS-01 solver, because
  # the Service has no port 80. The pods do not start until the certificate exists. The certificate has no common name, so use
  # `tls.secret` if your CA requires one, as Vault does by default. Setting or removing it replaces the pods.
  issuerRef: {}
  # The `privateKey` of cert-manager's Certificate, such as {algorithm: ECDSA, size: 384, rotationPolicy: Always}. By default, cert-manager
  # generates an RSA-2048 key. A change reissues the certificate.
  privateKey: {}
  # The PEM CA of the serving certificate, if that CA is private. Users and break-glass kits pin it, so it must keep its key for years.
  # With cert-manager's defaults, a CA gets a new key after 60 days, which locks every user out. A CA that is renewed with the same key
  # does so too when its first certificate expires, unless users have repeated `setup`. See docs/helm-chart.md.
  # Behind a proxy that terminates TLS, setting or removing it replaces the pods.
  ca: ""

# The web dashboard. See docs/dashboard.md. It requires `tls` or `terminatingProxy`, and an additional redirect URI at the identity provider.
web:
  # Whether to serve the dashboard, the active-users page and the approval page. A change replaces the pods.
  enabled: false
  # Headlamp's image. Only its static files are used. A change replaces the pods.
  image: ghcr.io/headlamp-k8s/headlamp:v0.45.0
  # Replaces the resources of the init container that copies Headlamp's static files. A change replaces the pods.
  resources: {}
  # A separate OAuth client for browsers. Defaults to idp.clientId.
  # clientId: gatepass-web
  # The name of a Secret that contains the OAuth client secret under the key `secret`. A change replaces the pods.
  # clientSecret: gatepass-web

# Scheduled key rotation. It needs the gateway, and cannot be combined with `signer`.
keyRotation:
  # Rotates the client CA and the marker key when they reach this age, from 1d to 365d. Off by default. See docs/keys.md.
  interval: ""

# Keeps the CA key in an HSM or key service instead of a Secret. See docs/keys.md. Set at most one of agent, vault and aws.
# A change replaces the pods, except for `switchedAt`.
signer: {}
  # A key in an HSM, reached through a sidecar that runs ssh-agent with a PKCS#11 module.
  # agent: {image: registry.example.com/hsm-agent:1, module: /usr/lib/libhsm.so, pinSecret: hsm-pin, resources: {}}
  # A key in Vault or OpenBao.
  # vault: {url: https://vault.example.com:8200, key: gatepass, version: 1, role: gatepass}
  # A key in AWS KMS.
  # aws: {key: "arn:aws:kms:REGION:ACCOUNT:key/ID"}
  # When you change the CA key of a running installation, set this to the current time so that existing gateway tokens stay valid until
  # they expire. Omit it if the previous key was stolen.
  # switchedAt: "2027-01-31T09:00:00Z"

# Records `kubectl exec` and `attach`. To turn it on, set `recipients` and either `storage` or `existingClaim`. See docs/session-recording.md.
# A change of `storage` replaces the pods.
recording: {}
  # The auditors' public keys, from age-keygen or SSH. Each can decrypt every recording.
  # recipients: [age1…]
  # The bucket: s3://BUCKET/PREFIX?region=REGION, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX?account_name=ACCOUNT.
  # storage: s3://example-recordings/prod?region=eu-west-1
  # The name of a Secret with environment variables for the bucket, such as AWS_ACCESS_KEY_ID. Without it, the issuer uses the cloud's
  # workload identity. A change replaces the pods.
  # credentialsSecret: recordings
  # The name of a PersistentVolumeClaim to use instead of a bucket. With several replicas, it must be ReadWriteMany.
  # A change replaces the pods.
  # existingClaim: recordings
  # Records only the shells that match one of these conditions. By default, every `exec` and `attach` in a pod is recorded.
  # only: {sudo: true, breakGlass: true, namespaces: [payments]}
  # `required` refuses or closes a shell that cannot be recorded, and is the default. `bestEffort` lets it continue.
  # mode: bestEffort
  # The maximum amount of input and output that is recorded per session. Defaults to 256Mi.
  # maxSize: 1Gi

# Certificates for mutual TLS between pods. See docs/pod-certificates.md. A change replaces the pods.
podCertificates: false

# Whether the issuer gets the narrower impersonation permissions of Kubernetes 1.36. By default Helm detects it from the cluster. Set it for
# `helm template`, and set it to false if the API server emulates an older version or has the ConstrainedImpersonation feature gate off.
# constrainedImpersonation: true

# For clusters with the Prometheus operator: scrapes metrics, loads the alerts, and adds a Grafana dashboard.
monitoring: false
# Labels for the PodMonitor and PrometheusRule. For kube-prometheus-stack, use {release: ITS_RELEASE_NAME}.
monitoringLabels: {}

# Values that a parent chart shares. This chart reads global.commonLabels and global.priorityClassName. A change replaces the pods.
# global: {}
