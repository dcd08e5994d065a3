//! A request outlasts its credential only if the current rules have admitted its user. The gateway
//! cannot apply new rules to a credential, which lacks the ID token's claims. So only a renewal
//! shows that the user is still admitted, and workloads do not renew.

use gatepass_api::Binding;

use super::{AccessDenied, Login};
use crate::cluster::Cluster;
use crate::timestamp::Timestamp;

impl Cluster {
    /// Decides whether a request may stay open. `latest` is the login of its latest renewal, or of
    /// its own credential if it has had none.
    ///
    /// The credential itself stays valid, so that a change does not close every request at once.
    pub fn check_rule_changes(&self, latest: &Login, now: Timestamp) -> Result<(), AccessDenied> {
        let is_overdue = now >= latest.not_after + self.lifetimes.grace;
        if is_overdue && !self.has_admitted(latest) {
            return Err(AccessDenied::RulesChanged);
        }

        Ok(())
    }

    /// Whether the login's credential was issued under the rules that apply now.
    fn has_admitted(&self, login: &Login) -> bool {
        let client_id = login.client.as_deref();
        let client = client_id.and_then(|id| self.client(&login.provider, id));
        let fits_client = client.is_none_or(|client| {
            let is_bound_enough = login.bound || client.binding == Binding::Off;
            is_bound_enough && login.is_workload == client.is_for_workloads()
        });

        fits_client && login.policy == self.policy(&login.provider)
    }
}
