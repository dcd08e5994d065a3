//! With `gateway.streams.requireRenewal`, a request stays open only while its session keeps
//! renewing. A renewal needs a recent ID token, so the requests of an account that the identity
//! provider has disabled are closed.
//!
//! A renewal moves only this deadline. [`Cluster::authorize`] still applies to the credential that
//! opened the request, also after a later login has taken over the renewals. The credential
//! that last sustained the request [must not be revoked](GatewayCredential::check_still_sustains).

use std::time::Duration;

use super::{AccessDenied, CredentialError, GatewayCredential, Login, Origin, ProofKind};
use crate::cluster::Cluster;
use crate::policy::revocation::RevocationCache;
use crate::timestamp::Timestamp;

impl Cluster {
    /// Verifies a token that is presented as a renewal. An expired one keeps nothing open, but lets
    /// its client learn whether any request is still open, as during an outage of the provider.
    pub fn authenticate_renewal(
        &self,
        token: &str,
        revocations: &RevocationCache,
        now: Timestamp,
    ) -> Result<GatewayCredential, AccessDenied> {
        let renewal = self.authenticate_token(token)?;
        self.authorize(&renewal, revocations, now)?;

        match renewal.check_expiry(now) {
            Ok(()) | Err(CredentialError::Expired | CredentialError::NotRenewed(_)) => Ok(renewal),
            Err(error) => Err(error.into()),
        }
    }
}

/// Whether a handover through these sessions sustains nothing. A session that was revoked before it
/// presented a token would otherwise pass its streams on to the next login.
pub fn is_handover_revoked(
    intermediate_sessions: &[String],
    revocations: &RevocationCache,
    now: Timestamp,
) -> bool {
    let mut sessions = intermediate_sessions.iter();
    revocations.inspect(|view| sessions.any(|session| view.denies_session(session, now)))
}

impl GatewayCredential {
    /// If `renewal` keeps this credential's requests open, returns the expiry that it gives them.
    /// That is the renewal's own expiry, so presenting a token again gains nothing.
    ///
    /// A renewal applies to its own session or, if it names an `earlier_session`, only to that one.
    pub fn renewed_until(
        &self,
        renewal: &Self,
        earlier_session: Option<&str>,
    ) -> Option<Timestamp> {
        let (old, new) = (self.login()?, renewal.login()?);

        if old.session != earlier_session.unwrap_or(&new.session) {
            return None;
        }

        let may_renew = if old.session == new.session {
            self.has_same_kind_of_scope(renewal)
        } else {
            old.can_be_handed_over_to(new)
        };
        if !may_renew {
            return None;
        }

        let is_same_name = self.identity.username == renewal.identity.username;
        if !is_same_name || !renewal.has_all_groups_of(self) {
            return None;
        }

        Some(new.not_after)
    }

    /// Decides whether the requests that this renewal was the last to sustain may stay open. Only a
    /// revocation counts, because the credential that opened them is authorized in full.
    pub fn check_still_sustains(
        &self,
        revocations: &RevocationCache,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        revocations.inspect(|view| self.check_revocations(view, now))
    }

    /// Decides whether a request may stay open. `renewed_until` is the latest result of
    /// [`Self::renewed_until`] for that request, if any.
    pub fn check_renewed(
        &self,
        renewed_until: Timestamp,
        grace: Duration,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        let Some(login) = self.login_to_renew() else {
            return Ok(());
        };

        if self.proof == ProofKind::Cookie && now >= login.not_after {
            return Err(CredentialError::Expired.into());
        }
        if now >= login.not_after.max(renewed_until) + grace {
            return Err(AccessDenied::NotRenewed);
        }

        Ok(())
    }

    /// If a request is *late*, returns the OIDC issuer URL of the provider that its renewal needs.
    /// A request is late once its credential and its latest renewal have both expired.
    pub fn awaited_provider(&self, renewed_until: Timestamp, now: Timestamp) -> Option<&str> {
        let login = self.login_to_renew()?;
        (now >= login.not_after.max(renewed_until)).then_some(&login.provider)
    }

    /// Whether this credential's requests stay open only while renewals sustain them, so that the
    /// replicas that issue credentials keep authorizing its user.
    pub fn depends_on_renewals(&self) -> bool {
        self.login_to_renew().is_some() && self.has_same_kind_of_scope(self)
    }

    /// The session ID of a scoped credential depends only on its login and key, so an hour-long
    /// `sudo` token could share it with a delegation.
    fn has_same_kind_of_scope(&self, other: &Self) -> bool {
        let is_unscoped = |it: &Self| it.login().is_some_and(|login| login.scope.is_none());
        let are_delegations = self.delegation().is_some() && other.delegation().is_some();

        (is_unscoped(self) && is_unscoped(other)) || are_delegations
    }

    fn login_to_renew(&self) -> Option<&Login> {
        match &self.origin {
            // Each certificate of a workload is a session of its own, so it cannot be renewed.
            Origin::Login(login) if login.is_workload => None,
            Origin::Login(login) => Some(login),
            Origin::Emergency(_) => None,
        }
    }
}

impl Login {
    /// Only a user's regular session passes to another one, and only within one account. CI jobs
    /// can share a subject without belonging together.
    fn can_be_handed_over_to(&self, successor: &Self) -> bool {
        let is_regular = |login: &Self| login.scope.is_none() && !login.is_workload;

        self.subject_id == successor.subject_id && is_regular(self) && is_regular(successor)
    }
}

#[cfg(test)]
mod tests {
    use fakes::quorum::Quorum;
    use serde_json::{Value, json};
    use x509_parser::pem::parse_x509_pem;

    use super::super::tests::{CONTEXT_OID, context_json, fixture, signed_token};
    use super::*;

    const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);
    const GRACE: Duration = Duration::from_secs(30);

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_unix(seconds)
    }

    /// Alice's credential in `session`, with the groups `dev` and `sre`.
    fn credential(session: &str, not_after: Timestamp, purpose: Value) -> GatewayCredential {
        let fixture = fixture();
        let token = signed_token(
            &fixture,
            &fixture.cluster,
            &[(CONTEXT_OID, &context_json(Value::Null), false)],
        );
        let mut credential = fixture.cluster.authenticate_token(&token).unwrap();
        credential.identity.groups = vec!["dev".into(), "sre".into()];
        if let Origin::Login(login) = &mut credential.origin {
            login.session = session.into();
            login.not_after = not_after;
            login.scope =
                serde_json::from_value(json!({"purpose": purpose, "session": "parent"})).ok();
        }
        credential
    }

    fn login_of(credential: &mut GatewayCredential) -> &mut Login {
        match &mut credential.origin {
            Origin::Login(login) => login,
            Origin::Emergency(_) => panic!("the credential comes from no login"),
        }
    }

    #[test]
    fn renewal_needs_same_session_and_username_and_all_groups() {
        let opened = credential("laptop", at(600), Value::Null);
        for (session, username, groups, expected) in [
            ("laptop", "alice", &["sre", "dev"][..], Some(at(1200))),
            ("laptop", "alice", &["dev", "new", "sre"], Some(at(1200))),
            ("desktop", "alice", &["dev", "sre"], None),
            ("laptop", "renamed", &["dev", "sre"], None),
            ("laptop", "alice", &["dev", "new"], None),
        ] {
            let mut renewal = credential(session, at(1200), Value::Null);
            renewal.identity.username = username.into();
            renewal.identity.groups = groups.iter().map(|group| (*group).to_owned()).collect();
            assert_eq!(
                opened.renewed_until(&renewal, None),
                expected,
                "{renewal:?}"
            );
        }
    }

    #[test]
    fn only_a_delegation_renews_a_delegation() {
        let sudo =
            json!({"role": "admin", "reason": "", "request": "", "approvedBy": [], "until": 3600});
        let purposes = [
            Value::Null,
            json!({"by": "agent", "until": 3600}),
            sudo,
            json!({"browser": "web"}),
        ];
        let credentials = purposes.map(|purpose| credential("same", at(600), purpose));
        let renews = credentials.each_ref().map(|opened| {
            credentials
                .iter()
                .position(|renewal| opened.renewed_until(renewal, None).is_some())
        });
        assert_eq!(renews, [Some(0), Some(1), None, None]);
        assert_eq!(
            credentials.each_ref().map(|it| it.depends_on_renewals()),
            [true, true, false, false]
        );
        assert!(credentials[2..].iter().all(|renewal| {
            credentials
                .iter()
                .all(|opened| opened.renewed_until(renewal, None).is_none())
        }));
        assert_eq!(credentials[0].renewed_until(&credentials[1], None), None);
    }

    #[test]
    fn handover_applies_only_to_the_named_session() {
        let renewal = credential("second", at(1200), Value::Null);

        for (session, expected) in [("first", Some(at(1200))), ("second", None), ("other", None)] {
            let opened = credential(session, at(600), Value::Null);
            let renewed_until = opened.renewed_until(&renewal, Some("first"));
            assert_eq!(renewed_until, expected, "{session}");
        }
    }

    #[test]
    fn naming_its_own_session_is_a_plain_renewal() {
        let loan = credential("loan", at(600), json!({"by": "agent", "until": 3600}));

        assert_eq!(loan.renewed_until(&loan, Some("loan")), Some(at(600)));
    }

    #[test]
    fn handover_needs_same_account_and_username_and_all_groups() {
        let opened = credential("first", at(600), Value::Null);
        let changes: [fn(&mut GatewayCredential); 3] = [
            |renewal| login_of(renewal).subject_id = "another-account".into(),
            |renewal| renewal.identity.username = "renamed".into(),
            |renewal| renewal.identity.groups = vec!["dev".into(), "new".into()],
        ];

        for change in changes {
            let mut renewal = credential("second", at(1200), Value::Null);
            change(&mut renewal);
            let renewed_until = opened.renewed_until(&renewal, Some("first"));
            assert_eq!(renewed_until, None, "{renewal:?}");
        }
    }

    #[test]
    fn only_regular_sessions_are_handed_over() {
        let sudo =
            json!({"role": "admin", "reason": "", "request": "", "approvedBy": [], "until": 3600});
        let delegation = json!({"by": "agent", "until": 3600});
        let purposes = [Value::Null, delegation, sudo, json!({"browser": "web"})];
        let mut credentials = Vec::from(purposes.map(|it| credential("first", at(600), it)));
        let mut workload = credentials[0].clone();
        login_of(&mut workload).is_workload = true;
        credentials.push(workload);

        for (opened_index, opened) in credentials.iter().enumerate() {
            for (renewal_index, renewal) in credentials.iter().enumerate() {
                let mut renewal = renewal.clone();
                login_of(&mut renewal).session = "second".into();
                assert_eq!(
                    opened.renewed_until(&renewal, Some("first")).is_some(),
                    (opened_index, renewal_index) == (0, 0),
                    "{opened:?} by {renewal:?}"
                );
            }
        }
    }

    #[test]
    fn closes_after_latest_expiry_plus_grace() {
        let opened = credential("laptop", at(600), Value::Null);
        for (renewed_until, deadline) in [(0, 630), (300, 630), (1200, 1230)] {
            assert_eq!(
                opened.check_renewed(at(renewed_until), GRACE, at(deadline - 1)),
                Ok(())
            );
            assert_eq!(
                opened.check_renewed(at(renewed_until), GRACE, at(deadline)),
                Err(AccessDenied::NotRenewed)
            );
        }
    }

    #[test]
    fn cookie_gets_no_grace() {
        let mut cookie = credential("browser", at(600), json!({"browser": "web"}));
        cookie.proof = ProofKind::Cookie;
        assert_eq!(cookie.check_renewed(at(0), GRACE, at(599)), Ok(()));
        assert_eq!(
            cookie.check_renewed(at(0), GRACE, at(600)),
            Err(CredentialError::Expired.into())
        );
    }

    #[test]
    fn break_glass_is_exempt() {
        let mut cluster = fixture().cluster;
        let quorum = Quorum::new("https://gatepass.test", None);
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let pem = quorum
            .sign(key.public_key_raw(), NOW.add_seconds(3000).to_unix())
            .pem;
        cluster.break_glass.push(quorum.kit);
        let (_, certificate) = parse_x509_pem(pem.as_bytes()).unwrap();
        let emergency = cluster
            .authenticate_certificate(&certificate.contents)
            .unwrap();
        assert_eq!(
            emergency.check_renewed(at(0), GRACE, NOW.add_seconds(2999)),
            Ok(())
        );
        assert!(!emergency.depends_on_renewals());
    }

    #[test]
    fn workload_is_exempt() {
        let mut workload = credential("job", at(600), Value::Null);
        login_of(&mut workload).is_workload = true;
        assert_eq!(workload.check_renewed(at(0), GRACE, at(86_400)), Ok(()));
        assert!(!workload.depends_on_renewals());
    }
}
