//! The cluster that all targets share. Alice is logged in, and Mallory is revoked.

use std::sync::{Arc, LazyLock};
use std::time::Duration;

use fakes::{ClientSession, CsrKey, Idp};
use gatepass_api::{Binding, Flow, path};
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::{Cluster, JwtAuthenticator, Lifetimes, TrustedKeys};
use gatepass_core::flows::exchange::{ApprovedCertificate, RawRequest, Validity};
use gatepass_core::policy::mapping::{Expression, Mapping, NameSource, PrefixedClaim};
use gatepass_core::policy::revocation::{Mode, RevocationCache, ValidRevocation};
use gatepass_core::refusal::Refusal;
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::id_token::{KeySet, KeySets};
use gatepass_core::token::idp::{Client, IdentityProvider};
use gatepass_core::token::marker::{MarkerKey, MarkerKeys};
use rcgen::{KeyPair, PublicKeyData as _};
use serde_json::{Value, json};

pub(crate) const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
pub(crate) const IDP: &str = "https://idp.test";
pub(crate) const URL: &str = "https://issuer.test";
pub(crate) const LIFETIME_SECONDS: i64 = 600;

pub(crate) static FIXTURE: LazyLock<Fixture> = LazyLock::new(Fixture::new);

pub(crate) struct Fixture {
    pub(crate) cluster: Cluster,
    pub(crate) ca_key: KeyPair,
    pub(crate) idp: Idp,
    pub(crate) keys: KeySets,
    pub(crate) revocations: Arc<RevocationCache>,
    pub(crate) session: ClientSession,
    /// Alice's ID token.
    pub(crate) token: String,
    pub(crate) csr: String,
}

/// Alice's claims.
pub(crate) fn claims(nonce: &str) -> Value {
    json!({
        "iss": IDP,
        "aud": "gatepass",
        "sub": "1",
        "iat": NOW,
        "exp": NOW.add_seconds(3600),
        "nonce": nonce,
        "auth_time": NOW,
        "email": "alice@example.test",
        "email_verified": true,
        "groups": ["dev", "ops"],
        "roles": "a,b",
    })
}

impl Fixture {
    fn new() -> Self {
        let (idp, session) = (
            Idp::new(IDP),
            ClientSession::new(NOW.to_unix().unsigned_abs()),
        );
        let ca_key = CsrKey::P256.generate();
        let keys = KeySet::parse(idp.jwks().to_string().as_bytes()).expect("a valid JWKS");
        let (revocations, writer) = RevocationCache::new(Mode::Strict);
        let spec =
            serde_json::from_value(json!({"target": {"user": "mallory"}, "blockIssuance": true}));
        let spec = spec.expect("a revocation");
        writer.update(|view| {
            view.insert(
                "mallory",
                &ValidRevocation::new(&spec, Some(NOW)).expect("the revocation is valid"),
            )
        });
        writer.mark_synced(NOW);
        Self {
            cluster: cluster(&ca_key),
            token: idp.sign("ES256", &claims(&session.nonce())),
            csr: fakes::csr(CsrKey::P256),
            keys: vec![Some(keys.into())],
            ca_key,
            idp,
            revocations,
            session,
        }
    }

    /// Builds the body of a certificate request.
    pub(crate) fn body(&self, token: &str) -> Vec<u8> {
        json!({"idToken": token, "csr": self.csr})
            .to_string()
            .into()
    }

    /// Signs a valid proof as Alice.
    pub(crate) fn proof(&self, path: &str, body: &[u8]) -> String {
        self.session.proof(
            &format!("{URL}{path}"),
            &self.cluster.id,
            body,
            NOW.to_unix(),
        )
    }

    /// Requests a certificate with a valid proof.
    pub(crate) fn request_certificate(&self, body: &[u8]) -> Result<ApprovedCertificate, Refusal> {
        self.request_with_proof(&self.proof(path::CERTIFICATES, body), body)
    }

    pub(crate) fn request_with_proof(
        &self,
        proof: &str,
        body: &[u8],
    ) -> Result<ApprovedCertificate, Refusal> {
        let request = RawRequest {
            proofs: &[proof],
            body,
        };
        let verified =
            self.cluster
                .verify(request, &self.keys, NOW, &mut AuditContext::default())?;
        let unlimited_validity = Validity {
            not_before: Timestamp::from_unix(0),
            not_after: Timestamp::MAX,
        };
        self.cluster.decide(
            verified,
            None,
            None,
            &self.revocations,
            unlimited_validity,
            NOW,
        )
    }
}

fn cluster(ca_key: &KeyPair) -> Cluster {
    let client = |id: &str, flow| Client {
        id: id.into(),
        public_secret: None,
        scopes: None,
        parameters: Default::default(),
        redirect_port: None,
        flows: vec![flow],
        binding: Binding::Required,
    };
    let groups = Expression::new(
        "claims.?groups.orValue([]) + claims.?roles.orValue('').split(',')",
        "claims",
    );
    let authenticator = JwtAuthenticator::new(
        IdentityProvider {
            issuer: IDP.into(),
            clients: vec![
                client("gatepass", Flow::Browser),
                client("jobs", Flow::Workload),
            ],
            max_token_age: Duration::from_hours(1),
            certificate_authority: None,
        },
        Mapping {
            groups: Some(NameSource::Expression(groups.expect("an expression"))),
            ..Mapping::new(NameSource::Claim(PrefixedClaim {
                claim: "email".into(),
                prefix: String::new(),
            }))
        },
    );
    // Derive the HMAC key from the CA key, which is new in each run. With a fixed key, a gateway
    // token that an earlier run left in the corpus would still be accepted, and be reported as a
    // forgery.
    let hmac_key = MarkerKey::new(&ca_key.serialize_der());
    Cluster {
        id: "one".into(),
        name: "one".into(),
        url: URL.into(),
        issuer_ca: None,
        api_server: None,
        has_gateway: true,
        requires_renewal: false,
        bearer_tokens: Default::default(),
        break_glass: Vec::new(),
        replicas: gatepass_core::cluster::Replicas::default(),
        download_url: None,
        authenticators: vec![authenticator],
        browser_auth: None,
        roles: Default::default(),
        lifetimes: Lifetimes {
            certificate: Duration::from_secs(LIFETIME_SECONDS.unsigned_abs()),
            cap_at_token_expiry: true,
            session: Duration::from_hours(12),
            grace: Duration::from_secs(30),
        },
        retired_keys: None,
        hmac_keys: MarkerKeys::new(hmac_key.into_iter().collect()).expect("one key"),
        trust: TrustedKeys {
            ca_keys: vec![(ca_key.subject_public_key_info(), TrustedKeys::ALWAYS)],
            mac_tokens_until: TrustedKeys::ALWAYS,
        },
    }
}
