//! The configured sudo roles.

use gatepass_api::sudo::Terms;
use gatepass_escape::is_one_line;

use super::{Error, StepUpRule};
use crate::policy::pattern::Pattern;
use crate::policy::user::UserSession;

/// The maximum length of a reason, in bytes.
const MAX_REASON_LEN: usize = 500;

/// The roles of a cluster. Their names are unique.
#[derive(Debug, Default)]
pub struct Roles(pub Vec<Role>);

/// A set of permissions that users may request.
#[derive(Debug)]
pub struct Role {
    /// The name, which is also the suffix of the role's group.
    pub name: String,
    /// The groups whose members may request the role.
    pub eligible_groups: Vec<String>,
    pub max_seconds: u32,
    pub reason_pattern: Option<Pattern>,
    /// How requesters and approvers must authenticate.
    pub step_up: StepUpRule,
    pub approval: Approval,
}

/// Who must approve a request. By default, no approval is required.
#[derive(Debug, Default)]
pub struct Approval {
    /// The groups whose members may approve.
    pub by: Vec<String>,
    /// The number of approvals required.
    pub count: usize,
}

impl Roles {
    /// The roles that a member of these groups may request.
    pub fn available_to(&self, groups: &[String]) -> impl Iterator<Item = &Role> {
        self.0.iter().filter(|role| {
            role.eligible_groups
                .iter()
                .any(|group| groups.contains(group))
        })
    }

    pub(crate) fn get(&self, name: &str) -> Option<&Role> {
        self.0.iter().find(|role| role.name == name)
    }

    /// Selects the named role among those that the user may request. The name may be omitted if
    /// there is only one such role.
    pub(crate) fn select(&self, name: Option<&str>, user: &UserSession) -> Result<&Role, Error> {
        let available: Vec<_> = self.available_to(&user.groups).collect();
        let chosen = match (name, available.as_slice()) {
            (_, []) => return Err(Error::NotEligible),
            (None, [only]) => Some(only),
            _ => available.iter().find(|role| Some(&*role.name) == name),
        };

        let names = || available.iter().map(|role| role.name.clone()).collect();
        chosen
            .copied()
            .ok_or_else(|| Error::UnknownOrAmbiguousRole(names()))
    }
}

impl Role {
    pub(super) fn check_terms(&self, terms: &Terms) -> Result<(), Error> {
        if terms.seconds > self.max_seconds {
            return Err(Error::TooLong(self.max_seconds));
        }

        // Approvers read the reason in a terminal, so it must be short and must not contain control
        // characters.
        if terms.reason.len() > MAX_REASON_LEN || !is_one_line(&terms.reason) {
            return Err(Error::InvalidReason);
        }

        match &self.reason_pattern {
            Some(pattern) if !pattern.matches(&terms.reason) => {
                Err(Error::ReasonMismatch(pattern.to_string()))
            }
            _ => Ok(()),
        }
    }
}
