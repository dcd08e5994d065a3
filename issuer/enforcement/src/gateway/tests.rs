//! Fixtures for the gateway's unit tests. Requests are tested through the issuer's router, in
//! `issuer/src/routes/tests/gateway/`.

mod stalls;

use gatepass_core::cluster::{Lifetimes, Replicas, TrustedKeys};
use gatepass_core::policy::revocation::{Mode, RevocationCache};
use gatepass_core::token::marker::{MacDomain, MarkerKey, MarkerKeys};
use serde_json::json;

use super::*;
use crate::audit::AuditLog;

pub(super) const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

/// A cluster with a new marker key.
fn cluster() -> Cluster {
    let mut key = [0; 32];
    aws_lc_rs::rand::fill(&mut key).unwrap();

    Cluster {
        id: "cluster".into(),
        name: String::new(),
        url: String::new(),
        issuer_ca: None,
        api_server: None,
        has_gateway: true,
        bearer_tokens: Default::default(),
        requires_renewal: false,
        break_glass: Vec::new(),
        replicas: Replicas::default(),
        download_url: None,
        authenticators: Vec::new(),
        browser_auth: None,
        roles: Default::default(),
        lifetimes: Lifetimes {
            certificate: Duration::from_secs(600),
            cap_at_token_expiry: true,
            session: Duration::from_secs(3600),
            grace: Duration::from_secs(30),
        },
        hmac_keys: MarkerKeys::new(vec![MarkerKey::new(&key).unwrap()]).unwrap(),
        retired_keys: None,
        trust: TrustedKeys {
            ca_keys: Vec::new(),
            mac_tokens_until: TrustedKeys::ALWAYS,
        },
    }
}

/// Services that discard audit records and observations.
pub(super) fn services() -> Services {
    let cluster = Arc::new(cluster());
    Services {
        settings: Arc::new(move || Settings {
            cluster: Arc::clone(&cluster),
            recording: None,
            audits_arguments: false,
        }),
        revocations: RevocationCache::new(Mode::BestEffort).0,
        audit: AuditLog::start(tempfile::tempfile().unwrap()).unwrap().0,
        metrics: Arc::default(),
        activity: Arc::default(),
        clock: Arc::new(|| NOW),
        observer: Arc::new(|_| {}),
    }
}

/// The subject ID of alice.
pub(super) const ALICE: &str = "wgpt3ylysjjcwdof44ls52t7nq";

pub(super) fn alice() -> GatewayCredential {
    credential(ALICE, &[], "")
}

/// Verifies a gateway token with the username `alice`. Each call uses a new marker key.
pub(super) fn credential(subject_id: &str, groups: &[&str], id: &str) -> GatewayCredential {
    let cluster = cluster();
    let session = &format!("{subject_id}-nhrfgzxfee7glty55p4hlz7qhi");
    let marker =
        (cluster.hmac_keys).create(&cluster.id, "alice", [], session, NOW, NOW.add_seconds(600));
    let claims = json!({
        "provider": "https://idp.test",
        "username": "alice",
        "uid": "",
        "groups": groups,
        "marker": marker,
        "credentialId": id,
        "bound": true,
        "isWorkload": false,
        "issued": 1_790_000_000,
        "claimsTime": 1_790_000_000,
        "key": "",
    });
    let token = cluster.encode_with_mac(MacDomain::GatewayToken, &claims);
    cluster.authenticate_token(&token).unwrap()
}
