//! A role request, from its creation to the token that it grants.
//!
//! The rules in force at the grant apply. While a request is pending:
//!
//! - A requester who no longer meets `for`, `longest`, `reason` or `login` must make a new request.
//! - An approval is no longer valid if its approver logs out, is revoked or no longer meets
//!   `approval.by` or `login`, or if their identity provider is removed. They can approve again.
//! - If `approval.count` is lowered, the role is granted only at the next approval, even if that
//!   comes from a user who has already approved.

use std::time::Duration;

use aws_lc_rs::digest::{Digest, SHA256, digest};
use data_encoding::BASE64URL_NOPAD;
use gatepass_api::sudo::{State, SudoRequest, Terms};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{AuthnContext, Error, Role, Roles, SudoPolicy};
use crate::policy::revocation::RevocationView;
use crate::policy::scope::Elevation;
use crate::policy::user::UserSession;
use crate::timestamp::Timestamp;
use crate::token::ids::base32;
use crate::token::marker::{MacDomain, MarkerKeys};

/// The time after which a pending request expires.
const PENDING_TIMEOUT: Duration = Duration::from_hours(1);
/// The length of a request ID, in letters and digits.
const ID_LEN: usize = 8;

/// A role request that is known to have been created by an issuer of this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RoleRequest(RequestSpec);

/// The stored form of a request. The MAC covers the JSON of these fields in this order, and a
/// replica ignores a request with a field that it does not know, so a new field would break
/// upgrades.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
struct RequestSpec {
    cluster: String,
    terms: Terms,
    /// The requester. The field name is part of the stored format.
    asker: UserSession,
    asked: Timestamp,
    approvals: Vec<UserSession>,
    /// When the role expires; `None` until it is granted.
    #[serde(skip_serializing_if = "Option::is_none")]
    until: Option<Timestamp>,
    /// The approver who denied the request, or the requester who withdrew it.
    #[serde(skip_serializing_if = "Option::is_none")]
    denied_by: Option<UserSession>,
}

pub fn is_request_id(text: &str) -> bool {
    text.len() == ID_LEN && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
}

impl RoleRequest {
    /// Creates a request. `authn` describes the login that confirmed it; without one, the request
    /// is only a draft for the user to confirm. The role is granted immediately if it needs no
    /// approval.
    pub(crate) fn new(
        cluster_id: &str,
        terms: Terms,
        requester: &UserSession,
        authn: Option<&AuthnContext>,
        role: &Role,
        now: Timestamp,
    ) -> Result<Self, Error> {
        role.check_terms(&terms)?;

        Ok(Self(RequestSpec {
            cluster: cluster_id.to_owned(),
            asker: with_authn(
                requester.with_groups_limited_to(&role.eligible_groups),
                authn,
            ),
            asked: now,
            approvals: Vec::new(),
            until: (role.approval.count == 0).then(|| now.add_seconds(terms.seconds.into())),
            denied_by: None,
            terms,
        }))
    }

    /// The fields of the Kubernetes object. A user with an elevated role may be able to write such
    /// objects, but cannot forge a request, because only an issuer can compute the MAC in the
    /// `seal` field.
    pub fn to_object(&self, keys: &MarkerKeys) -> Value {
        let seal = keys.mac(MacDomain::SudoRequest, &self.0.cluster, &self.spec_json());
        json!({"spec": self.0, "seal": seal})
    }

    /// Reads the object named `id`; `None` unless an issuer of this cluster wrote it with this name
    /// and content.
    pub fn from_object(
        id: &str,
        object: &Value,
        cluster_id: &str,
        keys: &MarkerKeys,
    ) -> Option<Self> {
        let mut request = Self(RequestSpec::deserialize(&object["spec"]).ok()?);
        for user in request.0.approvals.iter_mut().chain([&mut request.0.asker]) {
            user.provider = AuthnContext::stored_in(user).map(|authn| authn.provider);
        }

        let seal = object["seal"].as_str()?;
        let is_authentic = keys
            .verify_mac(
                MacDomain::SudoRequest,
                cluster_id,
                &request.spec_json(),
                seal,
            )
            .is_some();
        if !is_authentic || request.id() != id {
            return None;
        }

        Some(request)
    }

    fn spec_json(&self) -> String {
        serde_json::to_string(&self.0).expect("a request serializes to JSON")
    }

    fn terms_digest(&self) -> Digest {
        digest(&SHA256, self.0.terms.preimage(&self.0.cluster).as_bytes())
    }

    /// The object's name. It is derived from the terms, so submitting the same terms again does not
    /// create a second request.
    pub fn id(&self) -> String {
        base32(self.terms_digest().as_ref())[..ID_LEN].to_owned()
    }

    /// The nonce of a login that confirms this request.
    pub fn nonce(&self) -> String {
        BASE64URL_NOPAD.encode(self.terms_digest().as_ref())
    }

    pub fn terms(&self) -> &Terms {
        &self.0.terms
    }

    pub fn requester(&self) -> &UserSession {
        &self.0.asker
    }

    pub fn requested_at(&self) -> Timestamp {
        self.0.asked
    }

    fn state(&self, view: &RevocationView, now: Timestamp) -> State {
        let requester = self.requester();
        match &self.0.denied_by {
            Some(user) if user.is_same_user(requester) => return State::Withdrawn,
            Some(_) => return State::Denied,
            None => {}
        }

        let is_pending = self.0.until.is_none();
        if is_pending && now >= self.0.asked + PENDING_TIMEOUT {
            return State::Expired;
        }

        let revocation = requester.issuance_denial(&self.terms().session, view, now);
        if revocation.is_some() {
            return State::Ended;
        }

        match self.0.until {
            None => State::Waiting,
            Some(until) if now < until => State::Granted,
            Some(_) => State::Ended,
        }
    }

    fn require_state(
        &self,
        expected: State,
        view: &RevocationView,
        now: Timestamp,
    ) -> Result<(), Error> {
        let state = self.state(view, now);
        if state != expected {
            return Err(Error::WrongState(state));
        }
        Ok(())
    }

    /// The requested role, if this user may approve the request.
    pub(crate) fn role_for_approver<'r>(
        &self,
        user: &UserSession,
        roles: &'r Roles,
    ) -> Result<&'r Role, Error> {
        if user.is_same_user(&self.0.asker) {
            return Err(Error::SelfApproval);
        }

        let role = roles.get(&self.0.terms.role);
        role.filter(|role| user.is_in_any(&role.approval.by))
            .ok_or(Error::NotAnApprover)
    }

    /// Whether the user made the request or may approve it.
    pub(crate) fn is_visible_to(&self, user: &UserSession, roles: &Roles) -> bool {
        user.is_same_user(&self.0.asker) || self.role_for_approver(user, roles).is_ok()
    }

    /// The approvals that are valid under the current role configuration, identity providers and
    /// revocations.
    fn valid_approvals(
        &self,
        role: &Role,
        policy: &SudoPolicy<'_>,
        view: &RevocationView,
        now: Timestamp,
    ) -> impl Iterator<Item = &UserSession> {
        let rule = role.step_up.for_approver();

        self.0.approvals.iter().filter(move |approver| {
            let is_eligible = approver.is_in_any(&role.approval.by);
            let has_trusted_provider =
                AuthnContext::stored_in(approver).is_some_and(|login| login.is_trusted_by(policy));
            let is_revoked = approver
                .issuance_denial(&approver.session, view, now)
                .is_some();

            is_eligible && has_trusted_provider && !is_revoked && rule.was_met_by(approver)
        })
    }

    /// Whether this user has approved the request, even if that approval is no longer valid.
    pub fn was_approved_by(&self, username: &str) -> bool {
        self.0.approvals.iter().any(|user| user.user == username)
    }

    /// Adds an approval. The role's duration starts with the last required approval.
    pub(crate) fn approve(
        &mut self,
        user: &UserSession,
        authn: Option<&AuthnContext>,
        role: &Role,
        policy: &SudoPolicy<'_>,
        view: &RevocationView,
        now: Timestamp,
    ) -> Result<(), Error> {
        self.require_state(State::Waiting, view, now)?;

        self.0
            .approvals
            .retain(|earlier| !earlier.is_same_user(user));
        self.0.approvals.push(with_authn(user.clone(), authn));

        let valid: Vec<_> = self
            .valid_approvals(role, policy, view, now)
            .cloned()
            .collect();
        if valid.len() >= role.approval.count {
            self.0.approvals = valid;
            self.0.until = Some(now.add_seconds(self.0.terms.seconds.into()));
        }
        Ok(())
    }

    /// Denies or withdraws a pending request.
    pub(crate) fn deny(
        &mut self,
        user: &UserSession,
        roles: &Roles,
        view: &RevocationView,
        now: Timestamp,
    ) -> Result<(), Error> {
        if !self.is_visible_to(user, roles) {
            return Err(Error::NotAnApprover);
        }
        self.require_state(State::Waiting, view, now)?;

        self.0.denied_by = Some(user.with_groups_limited_to(&[]));
        Ok(())
    }

    /// The granted role, for the token with this session ID. Eligibility and approvals are checked
    /// again, because rules and groups may have changed while the request was pending.
    pub(crate) fn elevation(
        &self,
        user: &UserSession,
        session: &str,
        policy: &SudoPolicy<'_>,
        view: &RevocationView,
        now: Timestamp,
    ) -> Result<Elevation, Error> {
        let terms = &self.0.terms;
        if terms.session != session || terms.user != user.user {
            return Err(Error::OtherSession);
        }
        self.require_state(State::Granted, view, now)?;

        let role = policy.roles.select(Some(&terms.role), user)?;
        role.check_terms(terms)?;
        if !role.step_up.was_met_by(&self.0.asker) {
            return Err(Error::LoginRuleChanged);
        }

        let approved_by: Vec<_> = self
            .valid_approvals(role, policy, view, now)
            .map(|user| user.user.clone())
            .collect();
        if approved_by.len() < role.approval.count {
            return Err(Error::ApprovalInvalidated);
        }

        Ok(Elevation {
            role: terms.role.clone(),
            reason: terms.reason.clone(),
            request: self.id(),
            approved_by,
            until: self.0.until.unwrap_or(now),
        })
    }

    /// The request as the API shows it to users.
    pub fn to_api(
        &self,
        policy: &SudoPolicy<'_>,
        view: &RevocationView,
        now: Timestamp,
    ) -> SudoRequest {
        let state = self.state(view, now);
        let role = policy.roles.get(&self.0.terms.role);
        let approval = role.map(|role| &role.approval);

        // A pending request lists only the approvals that are still valid. In any other state, all
        // recorded approvals are listed.
        let approvals: Vec<_> = match role {
            Some(role) if state == State::Waiting => {
                self.valid_approvals(role, policy, view, now).collect()
            }
            _ => self.0.approvals.iter().collect(),
        };

        SudoRequest {
            id: self.id(),
            terms: self.0.terms.clone(),
            state,
            asked: self.0.asked.to_rfc3339(),
            until: self.0.until.map(Timestamp::to_rfc3339),
            approvers: approval.map_or(Vec::new(), |approval| approval.by.clone()),
            needed: approval.map_or(0, |approval| approval.count),
            approved_by: approvals.iter().map(|user| user.user.clone()).collect(),
            denied_by: self.0.denied_by.as_ref().map(|user| user.user.clone()),
            ticket: String::new(),
            has_page: false,
            login: Default::default(),
        }
    }
}

fn with_authn(user: UserSession, authn: Option<&AuthnContext>) -> UserSession {
    match authn {
        Some(authn) => authn.store_in(user),
        None => user,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::policy::sudo::StepUpRule;
    use crate::token::marker::MarkerKey;

    #[test]
    fn first_format_is_valid_only_in_its_cluster() {
        let keys = MarkerKeys::new(vec![MarkerKey::new(&[7; 32]).unwrap()]).unwrap();
        let object = serde_json::from_str(include_str!("first.json")).unwrap();
        let read_in = |cluster| RoleRequest::from_object("cvhnx5bd", &object, cluster, &keys);
        assert_eq!(read_in("one").unwrap().to_object(&keys), object);
        assert_eq!(read_in("two"), None);
    }

    #[test]
    fn unrecorded_login_meets_no_rule() {
        let object: Value = serde_json::from_str(include_str!("first.json")).unwrap();
        let requester = RequestSpec::deserialize(&object["spec"]).unwrap().asker;
        for max_age in [None, Some(300)] {
            let acr = Vec::new();
            assert!(!StepUpRule { acr, max_age }.was_met_by(&requester));
        }
    }

    #[test]
    fn rejects_malformed_request_id() {
        assert!(is_request_id("abcd2345"));
        assert!(!is_request_id("../pods/") && !is_request_id("abcd23456") && !is_request_id(""));
    }
}
