//! Finds the known names that the author of a revocation may have meant.

use std::collections::BTreeSet;

use gatepass_api::revocation::Target;
use gatepass_core::timestamp::Timestamp;

use super::spelling::{Spelling, similarity};

/// The maximum number of similar names to suggest.
const MAX_SUGGESTIONS: usize = 5;

/// A copy of the names to compare with a target, so that the comparison needs no lock.
pub(crate) struct Candidates {
    pub(crate) target: Target,
    pub(crate) is_target_known: bool,
    /// The other targets of the same kind, each with the time of its latest login.
    pub(crate) others: Vec<(Target, Timestamp)>,
    /// The configured username and group prefixes, in lower case.
    pub(crate) prefixes: BTreeSet<String>,
}

#[derive(Default)]
pub(crate) struct Lookalikes {
    /// The targets that probably mean the same user or group, each with the time of its latest
    /// login.
    pub(crate) other_spellings: Vec<(Target, Timestamp)>,
    /// If the target is not known, the usernames or groups that are similar to it, closest first.
    pub(crate) similar_names: Vec<String>,
}

impl Candidates {
    pub(crate) fn compare(self) -> Lookalikes {
        Lookalikes {
            similar_names: self.similar_names(),
            other_spellings: self.other_spellings(),
        }
    }

    fn other_spellings(mut self) -> Vec<(Target, Timestamp)> {
        if let Target::User(name) | Target::Group(name) | Target::Uid(name) = &self.target {
            let spelling = Spelling::new(name, &self.prefixes);
            self.others.retain(|(other, _)| {
                spelling.matches(&Spelling::new(other.value(), &self.prefixes))
            });
        }
        self.others
    }

    fn similar_names(&self) -> Vec<String> {
        let (Target::User(name) | Target::Group(name)) = &self.target else {
            return Vec::new();
        };
        if self.is_target_known {
            return Vec::new();
        }

        let similar: BTreeSet<_> = self
            .others
            .iter()
            .filter_map(|(other, _)| Some((similarity(other.value(), name)?, other.value())))
            .collect();
        let names = similar.into_iter().map(|(_, name)| name.to_owned());
        names.take(MAX_SUGGESTIONS).collect()
    }
}
