//! Attacks with a stolen ID token, certificate request or access token, each produced by a real
//! identity provider or the real plugin. `issuer/src/routes/tests/` tests each of the issuer's
//! request checks separately.

use fakes::SessionKey;
use gatepass_api::Code;
use harness::issuer::exchange::{ManualLogin, post};
use harness::issuer::interceptor::{Interceptor, RecordedRequest};
use harness::issuer::{Issuer, IssuerSetup};
use harness::net::pki::openssl;
use harness::system::clock::unix_time;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

static DIRS: TestDirs = TestDirs::new("token_theft");

#[test]
fn rejects_stolen_id_token_with_another_key() {
    let World { idp, issuer, .. } = World::new(&DIRS, "stolen");
    let alice = ManualLogin::new(&idp, "alice");
    let request = alice.request(&issuer);
    request.send(&alice.keys.key, &issuer).expect_issued();

    request
        .send(&SessionKey::generate(), &issuer)
        .expect_refused(&Code::BindingMismatch);

    // The ID token's nonce is derived from the session key and a salt. The attack also fails with
    // the attacker's own key and salt.
    let attacker = fakes::ClientSession::new(unix_time().unsigned_abs());
    let request = request.with_claim("salt", fakes::b64(attacker.salt));
    request
        .send(&attacker.key, &issuer)
        .expect_refused(&Code::BindingMismatch);

    // The salt contains the login time, so even the key's owner cannot change that time without
    // invalidating the nonce.
    let mut salt = alice.keys.salt;
    salt[7] ^= 1;
    let request = alice.request(&issuer).with_claim("salt", fakes::b64(salt));
    request
        .send(&alice.keys.key, &issuer)
        .expect_refused(&Code::BindingMismatch);
}

/// Records the certificate request that the real plugin sends to a malicious issuer.
fn record_certificate_request() -> (World, RecordedRequest) {
    let mut interceptor = None;
    let world = World::with_setup(&DIRS, "hostile", |setup| {
        let interceptor = interceptor.insert(Interceptor::start(setup));
        setup.edit(|config| config["cluster"]["url"] = json!(interceptor.url()));
    });
    world
        .machine("alice")
        .get_credential(&world.issuer)
        .expect_ok();
    let request = interceptor
        .expect("the setup callback has run")
        .recorded()
        .into_iter()
        .find(|recorded| recorded.line == "POST /v1/certificates");
    (world, request.expect("the plugin requested a certificate"))
}

#[test]
fn replayed_request_gives_attacker_no_access() {
    let (world, recorded) = record_certificate_request();
    let hostile = &world.issuer;
    let proof = recorded.proof.as_deref();

    // Replay the request at three issuers that use the same identity provider and client: an
    // unrelated issuer, one with the hostile issuer's cluster ID, and one with the hostile issuer's
    // URL.
    let serve = |name: &'static str, edit_cluster: &dyn Fn(&mut Value)| {
        let setup =
            IssuerSetup::init(&world.dir.join(name), name, &world.idp).for_cluster(&world.cluster);
        setup.edit(|config| edit_cluster(&mut config["cluster"]));
        setup.serve()
    };
    let (id, url) = (hostile.cluster_id.clone(), hostile.url.clone());
    let unrelated = serve("other", &|_| {});
    let same_id = serve("same-id", &|cluster| cluster["id"] = json!(id));
    let same_url = serve("same-url", &|cluster| cluster["url"] = json!(url));

    let replay_at = |issuer: &Issuer| {
        post(
            &issuer.http,
            &issuer.direct_url(),
            proof,
            recorded.body.clone(),
        )
    };

    let response = replay_at(&unrelated);
    assert!(
        ["proof_wrong_url", "proof_wrong_cluster"].contains(&response.code.as_str()),
        "{}",
        response.body
    );
    replay_at(&same_id).expect_refused(&Code::ProofWrongUrl);
    replay_at(&same_url).expect_refused(&Code::ProofWrongCluster);

    // A replay at the original issuer yields another certificate, but for a key that the attacker
    // does not have.
    let replay_response = replay_at(hostile);
    let certificate = replay_response.expect_issued()["certificate"]
        .as_str()
        .expect("PEM")
        .to_owned();
    let csr = serde_json::from_slice::<Value>(&recorded.body).expect("JSON")["csr"]
        .as_str()
        .expect("PEM")
        .to_owned();
    let public_key = |kind: &str, pem: &str| openssl(&[kind, "-noout", "-pubkey"], pem);
    assert_eq!(public_key("x509", &certificate), public_key("req", &csr));
}

#[test]
fn rejects_access_token_as_id_token() {
    let World { idp, issuer, .. } = World::new(&DIRS, "access-token");
    idp.set(&json!({"jwtAccessTokens": true}));
    let login = ManualLogin::new(&idp, "alice");
    let request = login.request(&issuer);
    request.send(&login.keys.key, &issuer).expect_issued();

    request
        .with_member("idToken", login.access_token.clone())
        .send(&login.keys.key, &issuer)
        .expect_refused(&Code::NotAnIdToken);
}
