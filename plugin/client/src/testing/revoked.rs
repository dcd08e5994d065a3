//! A client whose issuer refuses to renew its credential.

use serde_json::{Value, json};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::fake_home::{FakeHome, due_credential};
use super::fake_issuer::{FakeServer, fake_server, problem};
use super::fixtures::test_session;
use crate::auth::context::TrustedContext;
use crate::os::clock::{Clock as _, SystemClock};
use crate::session::Session;

pub fn seconds_ago(seconds: i64) -> OffsetDateTime {
    SystemClock.now() - time::Duration::seconds(seconds)
}

/// A session for Alice that began `age` seconds ago.
pub fn session(age: i64) -> Session {
    test_session("alice", seconds_ago(age), "t")
}

/// A revocation response from an issuer with no clock offset. `login_after` is in seconds from now.
pub fn revoked_response(login_after: Option<i64>) -> (u16, Value) {
    let rfc3339 = |age| {
        seconds_ago(age)
            .truncate_to_second()
            .format(&Rfc3339)
            .unwrap()
    };
    let (status, mut body) = problem(403, "revoked", &rfc3339(0));
    body["detail"] = json!("laptop stolen");
    if let Some(after) = login_after {
        body["loginAfter"] = json!(rfc3339(-after));
    }
    (status, body)
}

/// A client whose user logged in two minutes ago and whose credential is due for renewal.
pub struct RevokedClient {
    pub home: FakeHome,
    issuer: FakeServer,
}

impl RevokedClient {
    pub fn new(login_after: Option<i64>) -> Self {
        let issuer = fake_server(vec![revoked_response(login_after)]);
        let home = FakeHome::new(&issuer.url, true);
        let ctx = home.trusted(|trusted| trusted.certificate_authority = Some(issuer.ca.clone()));
        ctx.save_session(&session(120), "session");
        ctx.save_credential(&due_credential("alice"));
        Self { home, issuer }
    }

    pub fn context(&self) -> TrustedContext<'_> {
        self.home.context().pinned().unwrap()
    }

    /// Asserts that the credential was deleted, but the session and the record of its use remain.
    pub fn assert_only_credential_deleted(&self) {
        let ctx = self.context();
        let session = ctx.session().unwrap();
        let session = session.expect("a response from the issuer must never delete the session");
        assert!(ctx.credential().is_none());
        let recorded = ctx.trusted_issuers().all().unwrap().remove(0);
        assert_eq!(recorded.shown.get("default"), Some(&session.fingerprint()));
        assert_eq!(
            self.issuer.requests.try_iter().count(),
            1,
            "exactly one request"
        );
    }
}
