//! An in-memory break-glass quorum that signs without prompting.

use data_encoding::BASE64;
use gatepass_break_glass::grant::{Certificate, Grant};
use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::{Holder, Kit, KitAlgorithm, SYSTEM_CAS, Server};
use gatepass_break_glass::name::Name;
use gatepass_break_glass::request::{BACKDATE, RequestKind};
use gatepass_ceremony::encryption::parse_recipients;
use gatepass_ceremony::keygen::{KitSpec, generate};
use gatepass_ceremony::requester::Ceremony;
use gatepass_ceremony::share::Share;
use rand_core::OsRng;
use rcgen::KeyPair;
use time::macros::datetime;
use time::{Duration, OffsetDateTime};

/// A break-glass kit, and the key shares of its two holders.
pub struct Quorum {
    pub kit: Kit,
    shares: Vec<Share>,
}

impl Quorum {
    /// Creates a kit for the API server URL `server` and the issuer URL `issuer`.
    pub fn new(server: &str, issuer: Option<&str>) -> Self {
        Self::generate(
            Some(Server {
                url: server.into(),
                ca: SYSTEM_CAS.into(),
                issuer: issuer.map(Into::into),
            }),
            KitAlgorithm::Ed25519,
        )
    }

    /// Creates a kit for a fleet.
    pub fn for_fleet() -> Self {
        Self::generate(None, KitAlgorithm::Ed25519)
    }

    /// Creates a kit for this server, or else for a fleet.
    pub fn generate(server: Option<Server>, algorithm: KitAlgorithm) -> Self {
        let holder = |holder| Holder {
            name: parse_name(holder),
            lock: parse_recipients(&["passphrase"]).expect("a valid recipient"),
        };
        let spec = KitSpec {
            cluster: "prod".into(),
            server,
            created: datetime!(2026-09-21 14:13:20 UTC),
            threshold: 2,
            holders: ["alice", "bob"].map(holder).into(),
        };
        let (kit, shares) =
            generate(spec, algorithm, &mut OsRng).expect("a valid kit specification");
        Self { kit, shares }
    }

    /// Generates a key for which this quorum can sign a certificate.
    pub fn requester_key(&self) -> KeyPair {
        let algorithm = match self.kit.algorithm() {
            KitAlgorithm::Ed25519 => &rcgen::PKCS_ECDSA_P256_SHA256,
            KitAlgorithm::EcdsaP384 => &rcgen::PKCS_ECDSA_P384_SHA384,
        };
        KeyPair::generate_for(algorithm).expect("a key")
    }

    /// Signs a certificate for `break-glass:alice` that is valid for the hour before `not_after`
    /// (Unix seconds). `key` is an uncompressed point.
    pub fn sign(&self, key: &[u8], not_after: i64) -> Certificate {
        let grant = self.grant(key, not_after, &[]);
        grant.certificate.expect("a certificate was requested")
    }

    /// Like `sign`, and also returns the proof of who signed. `issuers` must be empty unless the
    /// kit is for a fleet.
    pub fn grant(&self, key: &[u8], not_after: i64, issuers: &[String]) -> Grant {
        let request = RequestKind::Certificate {
            reason: "a test".to_owned().try_into().expect("a valid reason"),
            seconds: 3600,
            key: BASE64.encode(key),
        };
        let request_time =
            OffsetDateTime::UNIX_EPOCH + Duration::seconds(not_after - 3600) + BACKDATE;
        let ceremony = Ceremony::begin(
            &self.kit,
            parse_name("alice"),
            request_time,
            request,
            Issuers::try_from(issuers.to_vec()).expect("valid issuer URLs"),
            &self.shares,
            &mut OsRng,
        );
        ceremony
            .and_then(Ceremony::finish)
            .expect("both holders sign")
    }
}

fn parse_name(name: &str) -> Name {
    name.to_owned().try_into().expect("a valid name")
}
