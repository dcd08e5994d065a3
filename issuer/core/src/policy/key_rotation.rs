//! The steps of a rotation of the client CA and the marker key.
//!
//! | step | signs | also trusted | ends when |
//! |---|---|---|---|
//! | `idle` | the current keys | | an operator or the schedule starts a rotation |
//! | `trust` | the old keys | the new keys | every replica has loaded this step |
//! | `sign` | the new keys | the old keys | every replica has loaded this step |
//! | `overlap` | the new keys | the old keys | every session that used the old keys has expired |
//! | `remove` | the new keys | | every replica has loaded this step |
//!
//! A replica thus never signs with a key that another one does not trust. An emergency rotation
//! goes straight to `remove`.
//!
//! In the Secret, `ca.crt`, `ca.key` and `marker.key` always hold the signing keys, and
//! `rotation.json` holds the step and all other keys. If an operator switches to direct mode, an
//! external signer or their own key files during a rotation, only the configured keys stay trusted.
//!
//! A step does not wait for a pod that was deleted by force, although its process may still run.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::policy::sudo::REQUEST_RETENTION;
use crate::timestamp::Timestamp;
use crate::token::ids;

/// Added to the overlap, because the clocks of the replicas and of the identity provider may
/// differ.
const CLOCK_MARGIN: Duration = Duration::from_mins(2);

/// A client CA and a marker key, each as the content of its file.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct IssuerKeySet {
    pub ca_key: String,
    #[serde(flatten)]
    pub verifying: VerifyingKeys,
}

/// The part of an [`IssuerKeySet`] that verifies credentials.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct VerifyingKeys {
    pub ca_certificate: String,
    pub marker_key: String,
}

#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(tag = "step", rename_all = "camelCase")]
pub enum Step {
    #[default]
    Idle,
    Trust {
        new: IssuerKeySet,
    },
    Sign {
        old: VerifyingKeys,
    },
    /// At `since`, no replica signed with the old keys any more.
    Overlap {
        old: VerifyingKeys,
        since: Timestamp,
    },
    Remove,
}

impl Step {
    /// The values of [`Self::name`].
    pub const NAMES: [&str; 5] = ["idle", "trust", "sign", "overlap", "remove"];

    pub fn name(&self) -> &'static str {
        match self {
            Self::Idle => "idle",
            Self::Trust { .. } => "trust",
            Self::Sign { .. } => "sign",
            Self::Overlap { .. } => "overlap",
            Self::Remove => "remove",
        }
    }

    /// The keys that are trusted although they do not sign.
    pub fn other_keys(&self) -> Option<&VerifyingKeys> {
        match self {
            Self::Trust { new } => Some(&new.verifying),
            Self::Sign { old } | Self::Overlap { old, .. } => Some(old),
            Self::Idle | Self::Remove => None,
        }
    }

    /// Whether this step ends when every replica has loaded it.
    pub fn waits_for_replicas(&self) -> bool {
        matches!(self, Self::Trust { .. } | Self::Sign { .. } | Self::Remove)
    }

    /// When the overlap ends. An open request keeps its first credential for as long as its session
    /// lasts.
    pub fn overlap_end(&self, session_max_age: Duration) -> Option<Timestamp> {
        let Self::Overlap { since, .. } = self else {
            return None;
        };
        Some(*since + session_max_age + CLOCK_MARGIN)
    }
}

/// Omits the keys.
impl fmt::Debug for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A former marker key, which is kept to list the `sudo` requests that it authenticated.
#[derive(Clone, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct RetiredKey {
    marker_key: String,
    /// When the last of those requests has been deleted.
    until: Timestamp,
}

/// The current step, and all keys that do not sign.
#[derive(Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
pub struct Rotation {
    #[serde(flatten)]
    pub step: Step,
    retired: Vec<RetiredKey>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Stored {
    /// The [`fingerprint`] of the marker key that signed when this was written.
    belongs_to: String,
    #[serde(flatten)]
    rotation: Rotation,
}

/// What the replicas have to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Call [`Keys::start`].
    Start,
    /// Call [`Keys::advance`] once every replica has loaded the current keys.
    AwaitReplicas,
    /// Call [`Keys::advance`].
    Advance,
}

/// The settings that determine when steps begin and end.
#[derive(Clone, Copy, Debug)]
pub struct Timing {
    pub session_max_age: Duration,
    /// When the schedule starts the next rotation.
    pub due_at: Option<Timestamp>,
}

impl Rotation {
    /// Reads a stored rotation. One that was written for another marker key is ignored: an operator
    /// who replaces that key by hand, as after a theft, must also end the trust in the keys that
    /// were stored with it. One that cannot be parsed is ignored too, so that replicas start and
    /// trust only the signing keys.
    pub fn parse(text: &str, marker_key: &str) -> Option<Self> {
        let stored: Stored = serde_json::from_str(text).ok()?;
        (stored.belongs_to == fingerprint(&[marker_key])).then_some(stored.rotation)
    }

    pub fn retired_keys(&self) -> impl Iterator<Item = &str> {
        self.retired
            .iter()
            .map(|retired| retired.marker_key.as_str())
    }

    /// The CA certificates and marker keys, each as the content of its file.
    pub fn key_files(&self) -> impl Iterator<Item = &str> {
        let other_keys = self.step.other_keys().into_iter();
        let files = other_keys.flat_map(|keys| [&*keys.ca_certificate, &*keys.marker_key]);
        files.chain(self.retired_keys())
    }

    pub fn next_action(&self, timing: Timing, now: Timestamp) -> Option<Action> {
        let has_passed = |time: Option<Timestamp>| time.is_some_and(|time| now >= time);

        match &self.step {
            step if step.waits_for_replicas() => Some(Action::AwaitReplicas),
            Step::Idle if self.retired.iter().any(|retired| now >= retired.until) => {
                Some(Action::Advance)
            }
            Step::Idle => has_passed(timing.due_at).then_some(Action::Start),
            step => {
                let end = step.overlap_end(timing.session_max_age);
                has_passed(end).then_some(Action::Advance)
            }
        }
    }

    /// Ends the trust in the keys that do not sign, retires their marker key, and returns to
    /// `idle`.
    pub fn retire_other_keys(&mut self, now: Timestamp) {
        if let Some(keys) = self.step.other_keys() {
            self.retired.push(RetiredKey {
                marker_key: keys.marker_key.clone(),
                until: now + REQUEST_RETENTION,
            });
        }

        self.step = Step::Idle;
    }
}

/// Omits the keys.
impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.step.fmt(f)
    }
}

/// All client CAs and marker keys of an installation.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys {
    pub signing: IssuerKeySet,
    pub rotation: Rotation,
}

impl Keys {
    /// Begins a rotation to `new`. Returns `None` if one is in progress, because replicas may rely
    /// on its other keys.
    pub fn start(mut self, new: IssuerKeySet) -> Option<Self> {
        if self.rotation.step != Step::Idle {
            return None;
        }

        self.rotation.step = Step::Trust { new };
        Some(self)
    }

    /// An emergency rotation. It keeps no earlier key, not even a retired one, because all were
    /// stored together.
    pub fn replace_all(new: IssuerKeySet) -> Self {
        Self {
            signing: new,
            rotation: Rotation {
                step: Step::Remove,
                retired: Vec::new(),
            },
        }
    }

    /// Takes the next step. [`Rotation::next_action`] decides when.
    pub fn advance(mut self, now: Timestamp) -> Self {
        match self.rotation.step.clone() {
            Step::Idle => self.rotation.retired.retain(|retired| now < retired.until),
            Step::Trust { new } => {
                let old = std::mem::replace(&mut self.signing, new).verifying;
                self.rotation.step = Step::Sign { old };
            }
            Step::Sign { old } => self.rotation.step = Step::Overlap { old, since: now },
            Step::Overlap { .. } => {
                self.rotation.retire_other_keys(now);
                self.rotation.step = Step::Remove;
            }
            Step::Remove => self.rotation.step = Step::Idle,
        }

        self
    }

    /// The keys that sign now, or will after the `trust` step.
    pub fn newest(&self) -> &IssuerKeySet {
        match &self.rotation.step {
            Step::Trust { new } => new,
            _ => &self.signing,
        }
    }

    /// The input of [`Rotation::parse`].
    pub fn stored_rotation(&self) -> String {
        let stored = Stored {
            belongs_to: fingerprint(&[&self.signing.verifying.marker_key]),
            rotation: self.rotation.clone(),
        };
        serde_json::to_string(&stored).expect("a rotation serializes to JSON")
    }
}

/// Identifies the contents of key files without revealing them.
pub fn fingerprint(files: &[&str]) -> String {
    let contents: Vec<&str> = files.iter().map(|file| file.trim()).collect();
    ids::hash(&contents)
}

#[cfg(test)]
mod tests;
