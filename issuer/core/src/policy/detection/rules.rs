use crate::policy::pattern::{Pattern, Patterns};

/// Users who may have a certificate that Gatepass did not issue.
#[derive(Clone, Debug)]
pub struct AllowedUser {
    pub username: Pattern,
    /// The groups that their certificates may have. `system:authenticated`, which the API server
    /// adds, is always allowed.
    pub groups: Patterns,
}

/// The control plane's certificates, as kubeadm creates them. The API server is not listed because
/// it authenticates to itself with a token. `kubernetes-admin` is deliberately not listed: it is a
/// human user's certificate, valid for a year.
const CONTROL_PLANE: [(&str, &[&str]); 4] = [
    ("system:kube-controller-manager", &[]),
    ("system:kube-scheduler", &[]),
    ("system:kube-proxy", &["system:node-proxier"]),
    (
        "system:node:[a-z0-9]([-.a-z0-9]*[a-z0-9])?",
        &["system:nodes"],
    ),
];

/// Which names and groups certificates may have.
#[derive(Clone, Debug)]
pub struct DetectionRules {
    allowed_users: Vec<AllowedUser>,
    expected_usernames: Option<Patterns>,
    expected_groups: Option<Patterns>,
}

impl Default for DetectionRules {
    fn default() -> Self {
        Self::new(Vec::new(), None, None)
    }
}

impl DetectionRules {
    /// Creates the rules. The control plane and the users in `allowed_users` may have certificates
    /// that Gatepass did not issue. `usernames` and `groups` match the names that Gatepass issues;
    /// `None` matches every name that is not reserved.
    pub fn new(
        allowed_users: Vec<AllowedUser>,
        usernames: Option<Patterns>,
        groups: Option<Patterns>,
    ) -> Self {
        let pattern = |text: &&str| Pattern::new(text).expect("the built-in pattern is valid");
        let mut all_users: Vec<AllowedUser> = CONTROL_PLANE
            .iter()
            .map(|(username, groups)| AllowedUser {
                username: pattern(username),
                groups: Patterns::new(groups.iter().map(pattern).collect()),
            })
            .collect();
        all_users.extend(allowed_users);

        Self {
            allowed_users: all_users,
            expected_usernames: usernames,
            expected_groups: groups,
        }
    }

    /// The `audit.expected` keys that are not set. Without them, every name that is not reserved is
    /// treated as expected.
    pub fn unset_keys(&self) -> Vec<&'static str> {
        [
            ("audit.expected.usernames", &self.expected_usernames),
            ("audit.expected.groups", &self.expected_groups),
        ]
        .into_iter()
        .filter_map(|(key, patterns)| patterns.is_none().then_some(key))
        .collect()
    }

    /// The groups that this user may have in a certificate that Gatepass did not issue; `None` if
    /// the user may not have such a certificate.
    pub(super) fn allowed_groups(&self, username: &str) -> Option<Vec<&Patterns>> {
        let groups: Vec<_> = self
            .allowed_users
            .iter()
            .filter(|user| user.username.matches(username))
            .map(|user| &user.groups)
            .collect();
        (!groups.is_empty()).then_some(groups)
    }

    pub(super) fn expects_username(&self, username: &str) -> bool {
        self.expected_usernames
            .as_ref()
            .is_none_or(|patterns| patterns.matches(username))
    }

    pub(super) fn expects_group(&self, group: &str) -> bool {
        self.expected_groups
            .as_ref()
            .is_none_or(|patterns| patterns.matches(group))
    }
}
