//! Disposable CAs for the components around Gatepass: the identity provider and the control plane.

use std::path::Path;

use aws_lc_rs::digest;
use data_encoding::BASE64;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DistinguishedName, DnType,
    ExtendedKeyUsagePurpose, IsCa, KeyPair, KeyUsagePurpose, PublicKeyData as _,
};

use crate::net::addresses::{
    API_SERVER_HOST, ENTRA_HOST, IDP_HOST, PROXY_ONLY_HOST, host_address, node_address,
};
use crate::system::optional::require;
use crate::system::paths::program;

/// A certificate authority that lives as long as the test.
pub struct TestCa {
    issuer: CertifiedIssuer<'static, KeyPair>,
}

/// A certificate and its key, in PEM.
#[derive(Clone, Debug)]
pub struct Identity {
    pub certificate: String,
    /// The private key, in PKCS #8.
    pub key: String,
    /// The base64 SHA-256 hash of the SubjectPublicKeyInfo, used to make Chromium trust the
    /// certificate. It is empty if not computed.
    pub pin: String,
}

impl TestCa {
    /// Creates a CA with the common name `name`.
    pub fn new(name: &str) -> Self {
        let mut params = base_params(name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key generation succeeds");
        Self {
            issuer: CertifiedIssuer::self_signed(params, key)
                .expect("certificate signing succeeds"),
        }
    }

    /// Returns the CA certificate in PEM.
    pub fn pem(&self) -> String {
        self.issuer.pem()
    }

    /// Like [`TestCa::server`], with the validity period of the certificate `template`.
    pub fn server_with_validity_of(&self, template: &str) -> Identity {
        let (_, template) = x509_parser::pem::parse_x509_pem(template.as_bytes()).expect("PEM");
        let validity = template
            .parse_x509()
            .expect("a certificate")
            .validity()
            .clone();
        let mut params = server_params();
        params.not_before = validity.not_before.to_datetime();
        params.not_after = validity.not_after.to_datetime();
        self.sign(params)
    }

    /// Issues a server certificate for loopback, the hosts in [`crate::net::addresses`], and the
    /// `kubernetes` Service's address.
    pub fn server(&self) -> Identity {
        self.sign(server_params())
    }

    /// Issues a client certificate for `name` in `group`.
    pub fn client(&self, name: &str, group: &str) -> Identity {
        let mut params = base_params(name);
        params
            .distinguished_name
            .push(DnType::OrganizationName, group);
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        self.sign(params)
    }

    /// Issues a client certificate for `name`, with one organization attribute per group.
    pub fn client_in_groups(&self, name: &str, groups: &[&str]) -> Identity {
        // openssl limits an attribute to 64 characters, which is too short for a session marker.
        // rcgen has no such limit, but can write only two organization attributes: one by name and
        // one by OID. So use rcgen for two groups, and openssl for any other number.
        if let [first, second] = groups {
            let mut params = base_params(name);
            let organization_oid = DnType::CustomDnType(vec![2, 5, 4, 10]);
            params
                .distinguished_name
                .push(DnType::OrganizationName, *first);
            params.distinguished_name.push(organization_oid, *second);
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
            return self.sign(params);
        }
        let organizations: String = groups
            .iter()
            .map(|group| format!("/O={}", escape_slashes(group)))
            .collect();
        let subject = format!("{organizations}/CN={}", escape_slashes(name));
        sign_with_openssl(&self.pem(), &self.issuer.key().serialize_pem(), &subject)
    }

    fn sign(&self, mut params: CertificateParams) -> Identity {
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let key =
            KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key generation succeeds");
        let certificate = params
            .signed_by(&key, &self.issuer)
            .expect("certificate signing succeeds");
        let pin =
            BASE64.encode(digest::digest(&digest::SHA256, &key.subject_public_key_info()).as_ref());
        Identity {
            certificate: certificate.pem(),
            key: key.serialize_pem(),
            pin,
        }
    }
}

impl Identity {
    /// Writes `<name>.crt` and `<name>.key` into `dir`.
    pub fn write(&self, dir: &Path, name: &str) {
        std::fs::write(dir.join(format!("{name}.crt")), &self.certificate)
            .expect("the test directory is writable");
        std::fs::write(dir.join(format!("{name}.key")), &self.key)
            .expect("the test directory is writable");
    }
}

/// Issues a client certificate from any CA, for a subject in openssl's notation. The subject can
/// repeat an attribute any number of times.
pub fn sign_with_openssl(ca: &str, ca_key: &str, subject: &str) -> Identity {
    // Older versions and LibreSSL have no `req -CA`.
    let version = openssl(&["version"], "");
    require(
        !version.starts_with("LibreSSL") && !version.starts_with("OpenSSL 1."),
        "OpenSSL 3",
    );

    let dir = tempfile::tempdir().expect("a temporary directory");
    let path_of = |name: &str| dir.path().join(name).display().to_string();
    std::fs::write(path_of("ca.crt"), ca).expect("the file is writable");
    std::fs::write(path_of("ca.key"), ca_key).expect("the file is writable");
    let out = std::process::Command::new(program("openssl"))
        .args([
            "req",
            "-x509",
            "-new",
            "-utf8",
            "-newkey",
            "ec",
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
        ])
        .args(["-nodes", "-days", "1", "-subj", subject])
        .args([
            "-addext",
            "extendedKeyUsage=clientAuth",
            "-addext",
            "basicConstraints=critical,CA:FALSE",
        ])
        .args(["-CA", &path_of("ca.crt"), "-CAkey", &path_of("ca.key")])
        .args(["-keyout", &path_of("key"), "-out", &path_of("crt")])
        .output()
        .expect("openssl runs");
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    let read = |name: &str| std::fs::read_to_string(path_of(name)).expect("openssl wrote the file");
    Identity {
        certificate: read("crt"),
        key: read("key"),
        pin: String::new(),
    }
}

/// Runs openssl with `input` on stdin and returns its stdout.
pub fn openssl(args: &[&str], input: &str) -> String {
    String::from_utf8(openssl_bytes(args, input)).expect("UTF-8 text")
}

/// Like `openssl`, for binary output.
pub fn openssl_bytes(args: &[&str], input: &str) -> Vec<u8> {
    use std::io::Write as _;
    use std::process::{Command, Stdio};
    let mut child = Command::new(program("openssl"))
        .args(args)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("openssl runs");
    let mut stdin = child.stdin.take().expect("the stream is piped");
    stdin
        .write_all(input.as_bytes())
        .expect("openssl reads its stdin");
    drop(stdin);
    let output = child.wait_with_output().expect("openssl exits");
    assert!(output.status.success(), "openssl {args:?} failed");
    output.stdout
}

fn escape_slashes(text: &str) -> String {
    text.replace('/', "\\/")
}

/// Generates the private and public key for service account tokens, in PEM.
pub fn key_pair() -> (String, String) {
    let key =
        KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).expect("key generation succeeds");
    (key.serialize_pem(), key.public_key_pem())
}

fn server_params() -> CertificateParams {
    let mut params = base_params("localhost");
    let names = [
        "localhost",
        "127.0.0.1",
        "::1",
        IDP_HOST,
        ENTRA_HOST,
        API_SERVER_HOST,
        PROXY_ONLY_HOST,
        "10.96.0.1",
    ]
    .map(String::from);
    params.subject_alt_names =
        CertificateParams::new([&names[..], &[node_address(), host_address()]].concat())
            .expect("the subject alternative names are valid")
            .subject_alt_names;
    params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth];
    params
}

fn base_params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    params.use_authority_key_identifier_extension = true;
    // Keep rcgen's default validity, which spans centuries, so that certificates stay valid under a
    // fake clock.
    params
}
