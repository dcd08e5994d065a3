//! A request outlasts its credential only if the current rules have admitted its user. The gateway
//! cannot apply new rules to a credential, which lacks the ID token's claims. So only a renewal
//! shows that the user is still admitted, and workloads do not renew.

use gatepass_api::Binding;

use super::{AccessDenied, GatewayCredential, Identity, Login};
use crate::cluster::Cluster;
use crate::timestamp::Timestamp;

impl Cluster {
    /// Decides whether a request may stay open. `latest` is its latest renewal, or its own
    /// credential if it has had none.
    ///
    /// The credential itself stays valid, so that a change does not close every request at once.
    pub fn check_rule_changes(
        &self,
        latest: &GatewayCredential,
        now: Timestamp,
    ) -> Result<(), AccessDenied> {
        let Some(login) = latest.login() else {
            return Ok(());
        };

        let is_overdue = now >= login.not_after + self.lifetimes.grace;
        if is_overdue && !self.has_admitted(login, &latest.identity) {
            return Err(AccessDenied::RulesChanged);
        }

        Ok(())
    }

    /// Whether the credential was issued under the rules that apply now.
    fn has_admitted(&self, login: &Login, identity: &Identity) -> bool {
        let client_id = login.client.as_deref();
        let client = client_id.and_then(|id| self.client(&login.provider, id));
        let fits_client = client.is_none_or(|client| {
            // Only a workload's client can change its binding. A browser's cookie is never bound.
            let must_be_bound = login.is_workload && client.binding == Binding::Required;
            login.is_workload == client.is_for_workloads() && (login.bound || !must_be_bound)
        });

        let has_foreign_name = self.authenticator(&login.provider).is_some_and(|it| {
            let mapping = &it.mapping;
            mapping.has_foreign_name(&identity.username, &identity.groups)
        });

        fits_client && !has_foreign_name && login.policy == self.policy(&login.provider)
    }
}
