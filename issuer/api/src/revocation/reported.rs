//! The accounts that other clusters report for a block.

use std::str::FromStr;

use super::status::Account;

/// The maximum number of accounts to spread. It limits how many users a compromised cluster can
/// lock out of the others.
pub const MAX_SPREAD: usize = 10;

/// An account that another cluster has seen with the blocked username. As text, it is
/// `SUBJECT_ID,PROVIDER,UID`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReportedAccount(Account);

impl ReportedAccount {
    pub(super) fn new(account: &Account) -> Self {
        Self(Account {
            // The reporting cluster's time is not trusted, so whatever the receiving cluster has
            // seen takes precedence.
            seen: "1970-01-01T00:00:00Z".into(),
            ..account.clone()
        })
    }

    /// Reads the value of the [annotation](super::spread::ANNOTATION). A malformed value has no
    /// accounts.
    pub fn from_annotation(value: &str) -> Vec<Self> {
        let texts: Vec<String> = serde_json::from_str(value).unwrap_or_default();
        let accounts = texts.iter().filter_map(|text| text.parse().ok());
        accounts.take(MAX_SPREAD).collect()
    }

    /// The account, with the earliest possible time of sighting.
    pub fn account(&self) -> &Account {
        &self.0
    }

    /// The same account, identified only by its subject ID.
    pub fn without_uid(&self) -> Self {
        Self(Account {
            uid: self.0.subject_id.clone(),
            ..self.0.clone()
        })
    }

    /// The form that [`FromStr`] reads.
    pub fn to_argument(&self) -> String {
        format!("{},{},{}", self.0.subject_id, self.0.provider, self.0.uid)
    }

    /// Whether one of `accounts` belongs to the same user.
    pub fn is_among(&self, accounts: &[Account]) -> bool {
        accounts.iter().any(|account| account.is_same_user(&self.0))
    }
}

impl FromStr for ReportedAccount {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let [subject_id, provider, uid] = text.splitn(3, ',').collect::<Vec<_>>()[..] else {
            return Err("expected SUBJECT_ID,PROVIDER,UID");
        };
        Ok(Self::new(&Account {
            provider: provider.into(),
            subject_id: subject_id.into(),
            uid: uid.into(),
            seen: String::new(),
        }))
    }
}
