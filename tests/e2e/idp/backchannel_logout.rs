//! Back-channel logout: a real identity provider sends its logout token to the issuer, which
//! revokes the session.

use fakes::CsrKey;
use gatepass_api::{Code, path};
use harness::idp::{CLIENT_ID, Idp};
use harness::issuer::Issuer;
use harness::issuer::exchange::{IssuerResponse, ManualLogin};
use harness::system::clock::unix_time;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("backchannel_logout");
/// The initial clock offset, in seconds. A login up to a minute after a logout is treated as
/// preceding it, so the test starts in the past and later advances the clock.
const START_OFFSET: i64 = -100;
/// The logout stays in the shared cluster, and a later test's provider can get the same port, and so
/// the same URL. No other test may therefore use this name.
const USER: &str = "lotte";

fn login(idp: &Idp, user: &str, offset: i64) -> ManualLogin {
    ManualLogin::at_time(idp, user, unix_time() + offset)
}

fn renew(login: &ManualLogin, issuer: &Issuer, offset: i64) -> IssuerResponse {
    login
        .request(issuer)
        .with_claim("iat", unix_time() + offset)
        .with_member("csr", fakes::csr(CsrKey::P256))
        .send(&login.keys.key, issuer)
}

#[test]
fn provider_logout_revokes_session() {
    let world = World::with_clock(&DIRS, "logout", START_OFFSET);
    let (idp, issuer) = (&world.idp, &world.issuer);
    idp.set(&json!({
        "backchannelUri": format!("{}{}", issuer.url, path::BACKCHANNEL_LOGOUT),
        "backchannelCa": issuer.serving_ca,
    }));
    idp.set_user(USER, &json!({}));
    let (user, bob) = (
        login(idp, USER, START_OFFSET),
        login(idp, "bob", START_OFFSET),
    );
    renew(&user, issuer, START_OFFSET).expect_issued();

    idp.back_channel_logout(USER, CLIENT_ID);
    // The issuer responds only once the revocation is in effect.
    let refused = renew(&user, issuer, START_OFFSET);
    refused.expect_refused(&Code::Revoked);
    let detail = refused.body["detail"].as_str().expect("a detail");
    assert_contains(detail, "logged out at the identity provider");
    assert!(refused.body["loginAfter"].is_string(), "{}", refused.body);
    renew(&bob, issuer, START_OFFSET).expect_issued();

    // A login within the leeway for clock skew is treated as preceding the logout.
    renew(&login(idp, USER, START_OFFSET), issuer, START_OFFSET).expect_refused(&Code::Revoked);

    // Later, a new login works, and the old session stays revoked.
    world.clock.as_ref().expect("a clock").set(0);
    renew(&user, issuer, 0).expect_refused(&Code::Revoked);
    renew(&login(idp, USER, 0), issuer, 0).expect_issued();

    let audit = issuer.audit();
    let logout_record = audit
        .iter()
        .find(|record| record["event"] == "subject.logged-out");
    assert_eq!(logout_record.expect("a record")["subject"], USER);

    // Replaying the provider's logout token changes nothing.
    let logout_requests = idp.back_channel_logouts();
    let headers = [("content-type", "application/x-www-form-urlencoded")];
    let url = format!("{}{}", issuer.url, path::BACKCHANNEL_LOGOUT);
    let response = issuer.http.send(
        "POST",
        &url,
        &headers,
        logout_requests[0].clone().into_bytes(),
    );
    assert_eq!(response.expect("the issuer responds").status, 200);
    renew(&login(idp, USER, 0), issuer, 0).expect_issued();
    let jsonpath = "--output=jsonpath={.items[*].spec.target.subject.issuer}";
    let revocations = world.cluster.admin_ok(&["get", "revocations", jsonpath]);
    assert_eq!(revocations.matches(&idp.issuer).count(), 1, "{revocations}");
}
