use std::time::Duration;

use aws_lc_rs::digest::{Digest, SHA256, SHA384, digest};
use aws_lc_rs::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, IsCa, Issuer, KeyPair,
    PublicKeyData as _,
};
use serde_json::json;
use x509_cert::der::asn1::Utf8StringRef;
use x509_cert::der::{Any, Decode as _, Encode as _};
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::*;
use crate::cluster::{Lifetimes, TrustedKeys};
use crate::policy::revocation::{Mode, RevocationCache, RevocationView, ValidRevocation};
use crate::token::marker::{MarkerKey, MarkerKeys};

pub(super) const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const SESSION: &str = "wgpt3ylysjjcwdof44ls52t7nq-nhrfgzxfee7glty55p4hlz7qhi";

/// A CA, and the cluster whose gateway tokens it signs.
pub(super) struct Fixture {
    ca: Issuer<'static, KeyPair>,
    pub(super) cluster: Cluster,
}

pub(super) fn fixture() -> Fixture {
    fixture_with(&rcgen::PKCS_ECDSA_P256_SHA256)
}

fn fixture_with(algorithm: &'static rcgen::SignatureAlgorithm) -> Fixture {
    let key = KeyPair::generate_for(algorithm).expect("a key");
    let public_key = key.subject_public_key_info();
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let marker_key = MarkerKey::new(&[7; 32]).expect("the key is long enough");
    let cluster = Cluster {
        id: "one".into(),
        name: String::new(),
        url: String::new(),
        issuer_ca: None,
        api_server: None,
        has_gateway: true,
        requires_renewal: false,
        bearer_tokens: Default::default(),
        break_glass: Vec::new(),
        download_url: None,
        authenticators: Vec::new(),
        lifetimes: Lifetimes {
            certificate: Duration::from_secs(600),
            cap_at_token_expiry: true,
            session: Duration::from_secs(3600),
            grace: Duration::from_secs(30),
        },
        retired_keys: None,
        hmac_keys: MarkerKeys::new(vec![marker_key]).expect("one key"),
        trust: TrustedKeys {
            ca_keys: vec![(public_key, TrustedKeys::ALWAYS)],
            mac_tokens_until: TrustedKeys::ALWAYS,
        },
        browser_auth: None,
        replicas: crate::cluster::Replicas::default(),
        roles: Default::default(),
    };
    Fixture {
        ca: Issuer::new(params, key),
        cluster,
    }
}

/// A view in which this credential ID is revoked.
pub(super) fn revoking(id: &str) -> RevocationView {
    let spec = json!({"target": {"credentialId": id}});
    let spec = serde_json::from_value(spec).expect("a revocation");
    let revocation = ValidRevocation::new(&spec, Some(NOW)).expect("a valid revocation");

    let mut view = RevocationView::default();
    view.insert("stolen", &revocation);
    view
}

/// A gateway token for alice, signed by the CA of `signer`, with a session marker for
/// `marker_cluster`. Each extension is an OID, a value and whether it is critical.
pub(super) fn signed_token(
    signer: &Fixture,
    marker_cluster: &Cluster,
    extensions: &[(&[u64], &str, bool)],
) -> String {
    sign(signer, &certificate_params(marker_cluster, extensions))
}

fn sign(signer: &Fixture, params: &CertificateParams) -> String {
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("a key");
    let certificate = params.signed_by(&key, &signer.ca).expect("a certificate");
    BASE64URL_NOPAD.encode(certificate.der())
}

fn certificate_params(
    marker_cluster: &Cluster,
    extensions: &[(&[u64], &str, bool)],
) -> CertificateParams {
    let marker = marker_cluster.hmac_keys.create(
        &marker_cluster.id,
        "alice",
        [],
        SESSION,
        NOW,
        NOW.add_seconds(600),
    );
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, "alice");
    params
        .distinguished_name
        .push(DnType::OrganizationName, marker);
    for (id, text, is_critical) in extensions {
        let text = Utf8StringRef::new(text)
            .and_then(|text| text.to_der())
            .expect("a string");
        let mut extension = CustomExtension::from_oid_content(id, text);
        extension.set_criticality(*is_critical);
        params.custom_extensions.push(extension);
    }
    params
}

pub(super) const CONTEXT_OID: &[u64] = &[1, 3, 6, 1, 4, 1, 32473, 1];

pub(super) fn context_json(scope: serde_json::Value) -> String {
    json!({
        "provider": "https://idp.test",
        "bound": true,
        "isWorkload": false,
        "extra": {},
        "issued": 1_790_000_000,
        "claimsTime": 1_790_000_000,
        "lent": scope,
    })
    .to_string()
}

fn unscoped_token(fixture: &Fixture) -> String {
    let context = context_json(json!(null));
    signed_token(fixture, &fixture.cluster, &[(CONTEXT_OID, &context, false)])
}

/// Version 0.9.0 does not name the client.
#[test]
fn reads_issuance_context_with_and_without_client() {
    let fixture = fixture();
    let with_client = r#"{"provider":"https://idp.test","client":"gatepass","bound":true,
        "isWorkload":false,"extra":{},"issued":1790000000,"claimsTime":1790000000,"lent":null}"#;

    for (context, expected) in [
        (with_client, Some("gatepass")),
        (&context_json(json!(null)), None),
    ] {
        let token = signed_token(&fixture, &fixture.cluster, &[(CONTEXT_OID, context, false)]);
        let credential = fixture.cluster.authenticate_token(&token).unwrap();
        assert_eq!(credential.login().unwrap().client.as_deref(), expected);
    }
}

#[test]
fn authenticates_certificate_as_token() {
    let local = fixture();
    let credential = local.cluster.authenticate_token(&unscoped_token(&local));
    let credential = credential.expect("a credential");
    let login = credential.login().expect("a login");
    assert_eq!(credential.identity.username, "alice");
    assert_eq!(
        (&*login.provider, &login.scope),
        ("https://idp.test", &None)
    );
    assert_eq!(
        credential.check(Some(&credential.key), NOW.add_seconds(599)),
        Ok(())
    );
    assert_eq!(
        credential.check(Some(&credential.key), NOW.add_seconds(600)),
        Err(CredentialError::Expired)
    );
    assert_eq!(
        credential.check(Some("another"), NOW),
        Err(CredentialError::KeyMismatch)
    );

    let delegated_context = context_json(
        json!({"purpose": {"by": "claude", "until": NOW.add_seconds(60)}, "session": SESSION}),
    );
    let token = signed_token(
        &local,
        &local.cluster,
        &[(CONTEXT_OID, &delegated_context, true)],
    );
    let credential = local
        .cluster
        .authenticate_token(&token)
        .expect("a credential");
    assert_eq!(credential.delegation().expect("a delegation").by, "claude");
}

#[test]
fn rejects_foreign_or_malformed_certificate() {
    let (local, other) = (fixture(), fixture());
    let unscoped_context = context_json(json!(null));
    let extensions = [(CONTEXT_OID, unscoped_context.as_str(), false)];
    let other_cluster = Cluster {
        id: "two".into(),
        ..fixture().cluster
    };
    let valid_token = signed_token(&local, &local.cluster, &extensions);
    let mut with_country = certificate_params(&local.cluster, &extensions);
    with_country
        .distinguished_name
        .push(DnType::CountryName, "NL");

    for (token, case) in [
        (
            signed_token(&other, &local.cluster, &extensions),
            "another CA signed it",
        ),
        (
            signed_token(&local, &other_cluster, &extensions),
            "it is for another cluster",
        ),
        (
            signed_token(&local, &local.cluster, &[]),
            "it has no issuance context",
        ),
        (
            signed_token(
                &local,
                &local.cluster,
                &[extensions[0], (&[1, 3, 6, 1, 4, 1, 32473, 9], "x", true)],
            ),
            "it has an unknown critical extension",
        ),
        (
            signed_token(&local, &local.cluster, &[(CONTEXT_OID, "{}", false)]),
            "its issuance context is incomplete",
        ),
        (
            sign(&local, &with_country),
            "its subject has an unexpected attribute",
        ),
        (format!("{valid_token}AAAA"), "it has trailing bytes"),
        (
            valid_token[..valid_token.len() - 8].to_owned(),
            "it is truncated",
        ),
        (String::new(), "it is empty"),
    ] {
        assert_eq!(
            local.cluster.authenticate_token(&token),
            Err(CredentialError::Forged),
            "{case}"
        );
        let der = BASE64URL_NOPAD.decode(token.as_bytes()).unwrap_or_default();
        let as_certificate = local.cluster.authenticate_certificate(&der);
        assert_eq!(
            as_certificate,
            Err(CredentialError::UnknownCertificate),
            "{case}"
        );
    }

    assert!(local.cluster.authenticate_token(&valid_token).is_ok());
}

#[test]
fn rejects_altered_or_reencoded_certificate() {
    let local = fixture();
    let is_accepted = |der: &[u8]| {
        local
            .cluster
            .authenticate_token(&BASE64URL_NOPAD.encode(der))
            .is_ok()
    };
    // Use a signature whose last bit is 0. DER allows such a bit to be marked as unused, which
    // gives an attacker another encoding to try.
    let valid_der = std::iter::repeat_with(|| unscoped_token(&local))
        .map(|text| BASE64URL_NOPAD.decode(text.as_bytes()).expect("base64url"))
        .find(|der| der[der.len() - 1] & 1 == 0)
        .expect("half of all signatures end with a 0 bit");
    assert!(is_accepted(&valid_der));
    for bit in 0..8 * valid_der.len() {
        let mut mutated_der = valid_der.clone();
        mutated_der[bit / 8] ^= 1 << (bit % 8);
        assert!(!is_accepted(&mutated_der), "bit {bit}");
    }

    let mut fields = Vec::<Any>::from_der(&valid_der).expect("a certificate");
    let mut algorithm: AlgorithmIdentifierOwned = fields[1].decode_as().expect("an algorithm");
    algorithm.parameters = Some(Any::null());
    fields[1] = Any::encode_from(&algorithm).expect("DER");
    assert!(!is_accepted(&fields.to_der().expect("DER")));
}

#[test]
fn trusts_previous_signer_until_it_expires() {
    let mut local = fixture();
    local.cluster.trust.ca_keys[0].1 = NOW.add_seconds(10);
    let token = unscoped_token(&local);
    let credential = local
        .cluster
        .authenticate_token(&token)
        .expect("a credential");
    assert_eq!(
        [9, 10].map(|offset| credential.check(Some(&credential.key), NOW.add_seconds(offset))),
        [Ok(()), Err(CredentialError::RetiredSigner)]
    );
}

#[test]
fn open_requests_outlive_only_scheduled_end_of_trust() {
    let mut local = fixture();
    let certificate = unscoped_token(&local);
    let trust_until = |cluster: &mut Cluster, time| {
        cluster.trust.ca_keys[0].1 = time;
        cluster.trust.mac_tokens_until = time;
    };
    trust_until(&mut local.cluster, NOW.add_seconds(10));
    for token in [certificate, mac_token(&local.cluster)] {
        let credential = local
            .cluster
            .authenticate_token(&token)
            .expect("a credential");
        let keys = &credential.login().expect("a login").signing_keys;
        for (until, now, is_open) in [
            (Timestamp::MIN, NOW, false),
            (NOW.add_seconds(5), NOW.add_seconds(4), true),
            (NOW.add_seconds(5), NOW.add_seconds(5), false),
            (NOW.add_seconds(10), NOW.add_seconds(99), true),
        ] {
            trust_until(&mut local.cluster, until);
            assert_eq!(
                keys.check_not_removed(&local.cluster, now).is_ok(),
                is_open,
                "{until:?} {now:?}"
            );
        }
    }
}

#[test]
fn revocation_matches_both_forms_of_a_signature() {
    for algorithm in [
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
    ] {
        assert_revocation_matches_both_forms(&fixture_with(algorithm));
    }
}

fn assert_revocation_matches_both_forms(local: &Fixture) {
    let token = unscoped_token(local);
    let der = BASE64URL_NOPAD.decode(token.as_bytes()).expect("base64url");
    let negated = certificate::with_negated_signature(&der).expect("ECDSA");
    let forms = [der, negated].map(|der| {
        let as_certificate = local.cluster.authenticate_certificate(&der);
        let as_token = local
            .cluster
            .authenticate_token(&BASE64URL_NOPAD.encode(&der));
        [as_certificate, as_token].map(|credential| credential.expect("the signature is valid"))
    });
    assert_ne!(forms[0][0].credential_id, forms[1][0].credential_id);
    for [revoked, _] in &forms {
        let view = revoking(&revoked.credential_id);
        for credential in forms.as_flattened() {
            let result = credential.check_revocations(&view, NOW);
            assert!(
                matches!(result, Err(AccessDenied::Revoked { .. })),
                "{credential:?}"
            );
        }
    }
}

/// A P-256 key that signs with SHA-384, of which ECDSA uses the first 32 bytes.
struct WithSha384<'a>(&'a KeyPair);

impl rcgen::PublicKeyData for WithSha384<'_> {
    fn der_bytes(&self) -> &[u8] {
        self.0.der_bytes()
    }

    fn algorithm(&self) -> &'static rcgen::SignatureAlgorithm {
        &rcgen::PKCS_ECDSA_P384_SHA384
    }
}

impl rcgen::SigningKey for WithSha384<'_> {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        let pkcs8 = self.0.serialize_der();
        let key = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &pkcs8).unwrap();
        let hash = digest(&SHA384, message);
        let hash = Digest::import_less_safe(&hash.as_ref()[..32], &SHA256).unwrap();
        Ok(key.sign_digest(&hash).unwrap().as_ref().to_vec())
    }
}

#[test]
fn rejects_certificate_whose_hash_belongs_to_another_curve() {
    let local = fixture();
    let context = context_json(json!(null));
    let params = certificate_params(&local.cluster, &[(CONTEXT_OID, &context, false)]);
    let ca = Issuer::new(CertificateParams::default(), WithSha384(local.ca.key()));
    let certificate = params.signed_by(local.ca.key(), &ca).unwrap();

    let result = local.cluster.authenticate_certificate(certificate.der());
    assert!(matches!(result, Err(CredentialError::UnknownCertificate)));
}

/// A gateway token of `deploy`, who is in the group `dev`.
fn mac_token(cluster: &Cluster) -> String {
    let marker = (cluster.hmac_keys).create(
        &cluster.id,
        "deploy",
        ["dev"],
        SESSION,
        NOW,
        NOW.add_seconds(600),
    );
    let claims = json!({
        "provider": "",
        "username": "deploy",
        "uid": "",
        "groups": ["dev"],
        "marker": marker,
        "credentialId": "",
        "bound": true,
        "isWorkload": false,
        "issued": 1_790_000_000,
        "claimsTime": 1_790_000_000,
        "key": "old",
    });
    cluster.encode_with_mac(MacDomain::GatewayToken, &claims)
}

fn changed(change: impl FnOnce(&mut Identity, &mut Login)) -> GatewayCredential {
    let cluster = fixture().cluster;
    let mut credential = cluster
        .authenticate_token(&mac_token(&cluster))
        .expect("a credential");
    if let Origin::Login(login) = &mut credential.origin {
        change(&mut credential.identity, login);
    }
    credential
}

#[test]
fn denies_open_requests_once_their_scope_expires() {
    let (revocations, writer) = RevocationCache::new(Mode::BestEffort);
    writer.mark_synced(NOW);
    let is_expired = |until: Timestamp| {
        let scope = json!({"purpose": {"by": "claude", "until": until}, "session": "a-b"});
        let lent =
            changed(|_, login| login.scope = serde_json::from_value(scope).expect("a scope"));
        let decision = fixture().cluster.authorize(&lent, &revocations, NOW);
        decision == Err(CredentialError::ScopeExpired.into())
    };

    assert!(!is_expired(NOW.add_seconds(1)));
    assert!(is_expired(NOW));
}

#[test]
fn orders_credentials_by_issue_time() {
    let long_lived = changed(|_, login| {
        (login.issued, login.not_after) = (NOW.add_seconds(-60), NOW.add_seconds(3600))
    });
    let reduced = changed(|user, login| (user.groups, login.issued) = (Vec::new(), NOW));
    let extended = changed(|user, login| {
        user.groups.push("new".into());
        login.issued = NOW;
    });
    assert!(long_lived.has_lost_permissions(&reduced));
    assert!(!extended.has_lost_permissions(&long_lived));
    assert!(
        !extended.has_lost_permissions(&reduced),
        "neither is known to be newer"
    );
}

#[test]
fn id_token_orders_credentials_before_issue_time() {
    let credential = |groups: &[&str], claims_time, issued| {
        changed(|user, login| {
            user.groups = groups.iter().map(|&group| group.into()).collect();
            login.claims_time = NOW.add_seconds(claims_time);
            login.issued = NOW.add_seconds(issued);
        })
    };
    let opened = credential(&["oncall"], 10, 20);
    for (claims_time, issued, has_lost) in [(0, 30, false), (15, 15, true), (10, 30, true)] {
        let other = credential(&[], claims_time, issued);
        assert_eq!(
            opened.has_lost_permissions(&other),
            has_lost,
            "{claims_time}"
        );
    }
}

#[test]
fn lost_group_affects_only_the_same_user_or_job() {
    for (is_workload, key, has_lost) in [
        (false, "old", true),
        (false, "new", true),
        (true, "old", true),
        (true, "new", false),
    ] {
        let old = changed(|_, login| login.is_workload = is_workload);
        let mut new = changed(|user, login| {
            user.groups.clear();
            login.is_workload = is_workload;
            login.issued = login.issued.add_seconds(100);
            // Each workload certificate has its own session.
            login.session = "another".into();
        });
        new.key = key.into();
        assert_eq!(
            old.has_lost_permissions(&new),
            has_lost,
            "{is_workload} {key}"
        );
    }
}

#[test]
fn only_newer_reduced_credential_closes_streams() {
    for (session, seconds_later, name, groups, has_lost) in [
        (SESSION, 100, "renamed", &["dev"][..], true),
        ("another", 100, "other-account", &[], false),
        (SESSION, 100, "deploy", &["dev", "new"], false),
        (SESSION, 0, "deploy", &[], false),
    ] {
        let new = changed(|user, login| {
            user.username = name.into();
            user.groups = groups.iter().map(|&group| group.into()).collect();
            login.session = session.into();
            login.issued = login.issued.add_seconds(seconds_later);
        });
        assert_eq!(
            changed(|_, _| ()).has_lost_permissions(&new),
            has_lost,
            "{new:?}"
        );
    }
}

#[test]
fn compares_browser_credentials_only_with_each_other() {
    let mut old = changed(|_, _| ());
    let mut new =
        changed(|user, login| (user.groups, login.issued) = (Vec::new(), NOW.add_seconds(100)));
    old.proof = ProofKind::Cookie;
    assert!(!old.has_lost_permissions(&new));
    new.proof = ProofKind::Cookie;
    assert!(old.has_lost_permissions(&new));
}
