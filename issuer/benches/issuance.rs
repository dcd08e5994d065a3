//! Compares in-process issuance with the sum of its cryptographic primitives, using the same
//! library.
//!
//! Each result is a ratio of medians from one run, with the candidates interleaved. Times are this
//! thread's CPU time if the kernel reports it. Absolute times are meaningless on a shared machine.

use std::time::{Duration, Instant};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{
    self, ECDSA_P384_SHA384_ASN1, ECDSA_P384_SHA384_ASN1_SIGNING, EcdsaKeyPair, KeyPair,
    ParsedPublicKey,
};
use fakes::{ClientSession, CsrKey, Idp, SessionKey, SigningKey};
use futures_util::FutureExt;
use gatepass_core::audit_context::AuditContext;
use gatepass_core::cluster::Cluster;
use gatepass_core::flows::exchange::RawRequest;
use gatepass_core::policy::revocation::{Mode, RevocationCache};
use gatepass_core::timestamp::Timestamp;
use gatepass_core::token::id_token::{KeySet, KeySets};
use gatepass_issuer::cli::{Cli, Command};
use gatepass_issuer::config::RuntimeConfig;
use serde_json::json;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
const ROUNDS: usize = 11;
/// The kernel accounts CPU time in ticks of a few milliseconds. A batch is long enough to make that
/// error negligible.
const BATCH_SIZE: u32 = 1000;

struct Request {
    body: String,
    proof: String,
}

/// Claim mappings that are equivalent to the ones from `init`, written as CEL expressions, plus a
/// validation rule.
const EXPRESSIONS: &str =
    "    claimValidationRules: [{expression: claims.exp - claims.iat <= 86400}]
    claimMappings:
      username: {expression: claims.preferred_username}
      groups: {expression: \"claims.?groups.orValue([])\"}
";

fn issuer_config(has_expressions: bool) -> RuntimeConfig {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let path = dir.path().to_str().expect("a path in UTF-8");
    let arguments = [
        "gatepass-issuer",
        "init",
        "--dir",
        path,
        "--idp",
        "https://idp.test",
        "--client-id",
        "gatepass",
    ]
    .into_iter()
    .chain([
        "--username-claim",
        "preferred_username",
        "--groups-claim",
        "groups",
    ]);
    let Command::Init(options) = <Cli as clap::Parser>::parse_from(arguments).command else {
        unreachable!()
    };
    gatepass_issuer::commands::init::init(&options, NOW).expect("init");
    let config_path = dir.path().join("issuer.yaml");
    if has_expressions {
        let text = std::fs::read_to_string(&config_path).expect("`init` writes the configuration");
        let (before, after) = text
            .split_once("    claimMappings:\n")
            .expect("a `claimMappings` key");
        let (_, after) = after.split_once("    clients:").expect("a `clients` key");
        std::fs::write(
            &config_path,
            format!("{before}{EXPRESSIONS}    clients:{after}"),
        )
        .expect("the file is writable");
    }
    RuntimeConfig::load(&config_path, NOW).expect("a configuration")
}

fn build_request(cluster: &Cluster, idp: &Idp, with_login_token: bool) -> Request {
    let session = ClientSession {
        key: SessionKey::p384(),
        salt: fakes::salt(NOW.to_unix().unsigned_abs()),
    };
    let groups: Vec<String> = (0..20)
        .map(|n| format!("engineering-team-{n:0>10}"))
        .collect();
    let mut claims = json!({
        "iss": "https://idp.test",
        "aud": "gatepass",
        "sub": "0f1e2d3c-4b5a-6978-8796-a5b4c3d2e1f0",
        "iat": NOW,
        "exp": NOW.add_seconds(3600),
        "nonce": session.nonce(),
        "preferred_username": "alice@example.com",
        "groups": groups,
        "auth_time": NOW,
        "jti": "6e0f2b7c-1c2d-4f7e-9d53-5a4b3c2d1e0f",
        "name": "Alice Example",
        "azp": "gatepass",
    });
    let mut body = json!({"csr": fakes::csr(CsrKey::P384)});
    if with_login_token {
        body["loginToken"] = json!(idp.sign("RS256", &claims));
        claims["jti"] = json!("2");
    }
    body["idToken"] = json!(idp.sign("RS256", &claims));
    let body = body.to_string();
    let url = format!("{}/v1/certificates", cluster.url);
    let proof = session.proof(&url, &cluster.id, body.as_bytes(), NOW.to_unix());
    Request { body, proof }
}

/// Returns the mean CPU time of `work` on this thread, or the wall-clock time if the kernel does
/// not report CPU time.
fn mean_cpu_time(work: impl Fn()) -> Duration {
    let cpu_time = || {
        let text = std::fs::read_to_string("/proc/thread-self/schedstat").ok()?;
        text.split(' ')
            .next()?
            .parse()
            .ok()
            .map(Duration::from_nanos)
    };
    let (start, cpu_before) = (Instant::now(), cpu_time());
    (0..BATCH_SIZE).for_each(|_| work());
    let (elapsed, cpu_after) = (start.elapsed(), cpu_time());
    let total = cpu_before
        .zip(cpu_after)
        .map_or(elapsed, |(cpu_before, cpu_after)| {
            cpu_after.saturating_sub(cpu_before)
        });
    total / BATCH_SIZE
}

struct Candidate<'a> {
    name: &'a str,
    work: Box<dyn Fn() + 'a>,
    times: Vec<Duration>,
}

impl<'a> Candidate<'a> {
    fn new(name: &'a str, work: impl Fn() + 'a) -> Self {
        Self {
            name,
            work: Box::new(work),
            times: Vec::new(),
        }
    }

    fn median(&self) -> Duration {
        self.times[self.times.len() / 2]
    }
}

#[expect(clippy::print_stdout, reason = "a benchmark's output is its purpose")]
fn main() {
    let RuntimeConfig {
        cluster, signer, ..
    } = issuer_config(false);
    let RuntimeConfig {
        cluster: cel_cluster,
        ..
    } = issuer_config(true);
    let idp = Idp::new("https://idp.test");
    let keys: KeySets = vec![Some(
        KeySet::parse(idp.jwks().to_string().as_bytes())
            .expect("keys")
            .into(),
    )];
    let random = SystemRandom::new();
    let (revocations, writer) = RevocationCache::new(Mode::BestEffort);
    writer.mark_synced(NOW);
    let exchange = |cluster: &Cluster, request: &Request| {
        let raw_request = RawRequest {
            proofs: &[&request.proof],
            body: request.body.as_bytes(),
        };
        let mut audit_context = AuditContext::default();
        let verified = cluster
            .verify(raw_request, &keys, NOW, &mut audit_context)
            .expect("a valid request");
        let ca_validity = signer.ca().validity();
        let approved = cluster
            .decide(verified, None, None, &revocations, ca_validity, NOW)
            .expect("nobody is revoked");
        let signed = signer.sign(&approved).now_or_never();
        assert!(std::hint::black_box(signed).is_some_and(|signed| signed.is_ok()));
    };
    let (basic_request, login_token_request) = (
        build_request(&cluster, &idp, false),
        build_request(&cluster, &idp, true),
    );
    let cel_request = build_request(&cel_cluster, &idp, false);

    let message = basic_request.body.as_bytes();
    let SigningKey::Rsa(rsa) = SigningKey::rsa() else {
        unreachable!()
    };
    let rsa_signature = {
        let mut signature = vec![0; rsa.public_modulus_len()];
        rsa.sign(
            &signature::RSA_PKCS1_SHA256,
            &random,
            message,
            &mut signature,
        )
        .expect("signing");
        signature
    };
    let rsa_key = ParsedPublicKey::new(&signature::RSA_PKCS1_2048_8192_SHA256, rsa.public_key())
        .expect("a key");
    let client_key = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_ASN1_SIGNING).expect("a key");
    let ca_key = EcdsaKeyPair::generate(&ECDSA_P384_SHA384_ASN1_SIGNING).expect("a key");
    let client_signature = client_key.sign(&random, message).expect("signing");
    let client_point = client_key.public_key().as_ref();
    let rsa_verify = || {
        rsa_key
            .verify_sig(message, &rsa_signature)
            .expect("a signature")
    };
    let client_verify = || {
        // The proof and the CSR contain new keys, so key parsing is part of the verification cost.
        let key = ParsedPublicKey::new(&ECDSA_P384_SHA384_ASN1, client_point).expect("a key");
        key.verify_sig(message, client_signature.as_ref())
            .expect("a signature");
    };
    let run_primitives = |rsa_verify_count: u32| {
        (0..rsa_verify_count).for_each(|_| rsa_verify());
        client_verify();
        client_verify();
        std::hint::black_box(ca_key.sign(&random, message).expect("signing"));
    };

    let mut candidates = [
        Candidate::new("exchange", || exchange(&cluster, &basic_request)),
        Candidate::new(
            "its primitives: 1 RSA verify, 2 P-384 verify, 1 P-384 sign",
            || run_primitives(1),
        ),
        Candidate::new("exchange with login token", || {
            exchange(&cluster, &login_token_request)
        }),
        Candidate::new(
            "its primitives: 2 RSA verify, 2 P-384 verify, 1 P-384 sign",
            || run_primitives(2),
        ),
        Candidate::new("exchange with three CEL expressions", || {
            exchange(&cel_cluster, &cel_request)
        }),
    ];
    for round in 0..=ROUNDS {
        for candidate in &mut candidates {
            let time = mean_cpu_time(&candidate.work);
            // The first round warms up.
            if round > 0 {
                candidate.times.push(time);
            }
        }
    }
    for candidate in &mut candidates {
        candidate.times.sort_unstable();
        let (median, fastest, slowest) = (
            candidate.median(),
            candidate.times[0],
            candidate.times[candidate.times.len() - 1],
        );
        println!(
            "{:<62} {:>7.1} us  {:>6.0} per second per core   (fastest {:.1}, slowest {:.1} us)",
            candidate.name,
            median.as_secs_f64() * 1e6,
            1.0 / median.as_secs_f64(),
            fastest.as_secs_f64() * 1e6,
            slowest.as_secs_f64() * 1e6
        );
    }
    let ratio = candidates[4].median().as_secs_f64() / candidates[0].median().as_secs_f64();
    println!("with three CEL expressions, an exchange takes {ratio:.2} times as long");
    for pair in candidates[..4].chunks(2) {
        let ratio = pair[1].median().as_secs_f64() / pair[0].median().as_secs_f64();
        println!(
            "{}: {:.0} % of the rate of its primitives (goal: 80 %)",
            pair[0].name,
            ratio * 100.0
        );
    }
}
