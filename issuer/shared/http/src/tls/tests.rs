use rcgen::{
    BasicConstraints, Certificate, CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, date_time_ymd,
};
use rustls::crypto::aws_lc_rs::{ALL_KX_GROUPS, DEFAULT_KX_GROUPS, default_provider, kx_group};
use rustls::crypto::{CryptoProvider, SupportedKxGroup};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    ClientConnection, Connection, HandshakeKind, NamedGroup, ServerConfig, ServerConnection,
};

use super::*;

const HOST: &str = "idp.example.com";

/// The parameters of a server certificate that is marked as a CA, as `openssl req -x509` creates by
/// default.
fn ca_params() -> CertificateParams {
    let mut params = CertificateParams::new([HOST.to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
}

fn self_signed(change: impl FnOnce(&mut CertificateParams)) -> (Certificate, KeyPair) {
    let (mut params, key) = (
        ca_params(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    );
    change(&mut params);
    (params.self_signed(&key).unwrap(), key)
}

fn transfer(sender: &mut Connection, receiver: &mut Connection) -> Result<(), rustls::Error> {
    let mut bytes = Vec::new();
    sender.write_tls(&mut bytes).unwrap();
    let mut rest = &bytes[..];
    while !rest.is_empty() {
        receiver.read_tls(&mut rest).unwrap();
        receiver.process_new_packets()?;
    }
    Ok(())
}

/// Connects to a server that presents `certificate` and signs with `key`. TLS 1.2 and 1.3 must give
/// the same kind of result.
fn handshake(
    trusted: &str,
    certificate: &Certificate,
    key: &KeyPair,
) -> Result<(), CertificateError> {
    let [tls12, tls13] = [&rustls::version::TLS12, &rustls::version::TLS13].map(|version| {
        let provider = Arc::new(default_provider());
        let key = PrivatePkcs8KeyDer::from(key.serialize_der());
        let key = provider.key_provider.load_private_key(key.into()).unwrap();
        let identity =
            SingleCertAndKey::from(CertifiedKey::new(vec![certificate.der().clone()], key));
        let server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[version])
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(identity));
        let mut server = Connection::from(ServerConnection::new(Arc::new(server)).unwrap());
        let client = Arc::new(client_config(trusted).unwrap());
        let mut client =
            Connection::from(ClientConnection::new(client, HOST.try_into().unwrap()).unwrap());
        while client.is_handshaking() {
            transfer(&mut client, &mut server).unwrap();
            transfer(&mut server, &mut client).map_err(|error| match error {
                rustls::Error::InvalidCertificate(error) => error,
                other => panic!("{other}"),
            })?;
        }
        Ok(())
    });
    assert_eq!(tls12.is_ok(), tls13.is_ok(), "{tls12:?}, {tls13:?}");
    tls13
}

/// Connects to a server whose self-signed certificate is pinned.
fn pinned_handshake(change: impl FnOnce(&mut CertificateParams)) -> Result<(), CertificateError> {
    let (certificate, key) = self_signed(change);
    handshake(&certificate.pem(), &certificate, &key)
}

#[test]
fn accepts_pinned_certificate() {
    assert_eq!(pinned_handshake(|_| {}), Ok(()));
    assert_eq!(pinned_handshake(|params| params.is_ca = IsCa::NoCa), Ok(()));
    let ((other, _), (certificate, key)) = (self_signed(|_| {}), self_signed(|_| {}));
    let bundle = other.pem() + &certificate.pem();
    assert_eq!(handshake(&bundle, &certificate, &key), Ok(()));
}

#[test]
fn accepts_certificate_issued_by_trusted_ca() {
    let ca = CertifiedIssuer::self_signed(
        ca_params(),
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap(),
    )
    .unwrap();
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let leaf = CertificateParams::new([HOST.to_owned()]).unwrap();
    let leaf = leaf.signed_by(&key, &ca).unwrap();
    assert_eq!(handshake(&ca.pem(), &leaf, &key), Ok(()));
}

#[test]
fn rejects_pinned_certificate_for_another_host() {
    let other = CertificateParams::new(["other.example.com".to_owned()]).unwrap();
    for names in [other.subject_alt_names, Vec::new()] {
        let error = pinned_handshake(|params| params.subject_alt_names = names).unwrap_err();
        assert!(matches!(
            error,
            CertificateError::NotValidForNameContext { .. }
        ));
    }
}

#[test]
fn rejects_pinned_certificate_outside_its_validity() {
    let error =
        pinned_handshake(|params| params.not_after = date_time_ymd(2001, 1, 1)).unwrap_err();
    assert!(matches!(error, CertificateError::ExpiredContext { .. }));
    let error =
        pinned_handshake(|params| params.not_before = date_time_ymd(3001, 1, 1)).unwrap_err();
    assert!(matches!(error, CertificateError::NotValidYetContext { .. }));
}

#[test]
fn rejects_pinned_client_certificate() {
    let result = pinned_handshake(|params| {
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]
    });
    assert_eq!(result, Err(CertificateError::InvalidPurpose));
}

#[test]
fn rejects_server_without_the_pinned_key() {
    let ((certificate, _), (_, other_key)) = (self_signed(|_| {}), self_signed(|_| {}));
    let result = handshake(&certificate.pem(), &certificate, &other_key);
    assert_eq!(result, Err(CertificateError::BadSignature));
}

#[test]
fn rejects_lookalike_of_pinned_certificate() {
    let (trusted, _) = self_signed(|_| {});
    for (is_ca, reason) in [
        (ca_params().is_ca, "CaUsedAsEndEntity"),
        (IsCa::NoCa, "BadSignature"),
    ] {
        let (lookalike, key) = self_signed(|params| params.is_ca = is_ca);
        let error = handshake(&trusted.pem(), &lookalike, &key).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
}

#[test]
fn rejects_pem_without_certificates() {
    assert!(matches!(client_config("ca.crt"), Err(Error::Empty)));
}

/// Connects to a server that has only these key exchange groups.
fn negotiate(groups: &[&'static dyn SupportedKxGroup]) -> (NamedGroup, HandshakeKind) {
    let (certificate, key) = self_signed(|_| {});
    let key = PrivatePkcs8KeyDer::from(key.serialize_der());
    let provider = CryptoProvider {
        kx_groups: groups.to_vec(),
        ..default_provider()
    };
    let server = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![certificate.der().clone()], key.into())
        .unwrap();

    let mut server = Connection::from(ServerConnection::new(Arc::new(server)).unwrap());
    let client = client_config(&certificate.pem()).unwrap();
    let client = ClientConnection::new(Arc::new(client), HOST.try_into().unwrap());
    let mut client = Connection::from(client.unwrap());
    while client.is_handshaking() {
        transfer(&mut client, &mut server).unwrap();
        transfer(&mut server, &mut client).unwrap();
    }

    let group = client.negotiated_key_exchange_group().unwrap();
    (group.name(), client.handshake_kind().unwrap())
}

#[test]
fn supports_every_key_exchange_group_of_rustls() {
    for &group in ALL_KX_GROUPS {
        let (negotiated, _) = negotiate(&[group]);
        assert_eq!(negotiated, group.name());
    }
}

#[test]
fn prefers_post_quantum_group_to_p384() {
    let groups = [kx_group::SECP384R1, kx_group::SECP384R1MLKEM1024];
    let (negotiated, _) = negotiate(&groups);
    assert_eq!(negotiated, NamedGroup::secp384r1MLKEM1024);
}

#[test]
fn common_servers_need_no_further_round_trip() {
    for groups in [DEFAULT_KX_GROUPS, ALL_KX_GROUPS, &[kx_group::SECP384R1]] {
        assert_eq!(negotiate(groups), (groups[0].name(), HandshakeKind::Full));
    }
}

#[test]
fn client_sends_only_the_default_key_shares() {
    let config = unverified_client_config();
    let key_shares = |groups: &[&'static dyn SupportedKxGroup]| {
        let selection = config.kx_selector.select_key_shares(None, groups);
        let selected = (0..groups.len()).filter(|&index| selection.with(index) == selection);
        selected
            .map(|index| groups[index].name())
            .collect::<Vec<_>>()
    };

    assert_eq!(
        key_shares(&config.crypto_provider().kx_groups),
        key_shares(DEFAULT_KX_GROUPS)
    );
}
