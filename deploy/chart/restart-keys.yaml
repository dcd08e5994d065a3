# The keys of the issuer's configuration that a reload cannot change, each with the keys below it that a reload can change. The chart
# replaces the pods when one of them changes. A test compares this list with the issuer's own.
audit.file: []
cluster.id: []
gateway: [bearerTokens]
limits: []
listen.address: []
listen.healthAddress: []
podCertificates: []
revocation: []
signer: [file, switchedAt]
webhooks.address: []
