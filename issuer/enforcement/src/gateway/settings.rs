//! The part of the issuer's configuration that the gateway reads for each request.

use std::sync::Arc;

use gatepass_core::cluster::Cluster;
use gatepass_core::flows::credential::{AccessDenied, GatewayCredential, Origin};
use gatepass_recordings::keys::Recipient;
use gatepass_recordings::storage::Storage;
use serde::{Deserialize, Serialize};

/// The settings of one version of the configuration.
pub struct Settings {
    /// A connection verifies its credential again whenever this is another allocation.
    pub cluster: Arc<Cluster>,
    pub recording: Option<Arc<Recording>>,
    /// Whether audit records have the arguments of `exec`.
    pub audits_arguments: bool,
}

/// The active settings for session recording.
#[derive(Debug)]
pub struct Recording {
    pub storage: Storage,
    pub recipients: Vec<Recipient>,
    /// In bytes.
    pub max_size: u64,
    /// `None` if all shells are recorded.
    pub only: Option<Only>,
    pub mode: RecordingMode,
}

impl Recording {
    /// Whether this user's shells in `namespace` are recorded. If `namespace` is `None`, returns
    /// whether they are recorded in at least one namespace.
    pub(super) fn applies_to(
        &self,
        credential: &GatewayCredential,
        namespace: Option<&str>,
    ) -> bool {
        self.only.as_ref().is_none_or(|only| {
            let is_selected = match credential.origin() {
                Origin::Login(_) => only.sudo && credential.elevation().is_some(),
                Origin::Emergency(_) => only.break_glass,
            };
            is_selected
                || (only.namespaces.iter())
                    .any(|listed| namespace.is_none_or(|name| name == listed))
        })
    }

    /// Returns the failure policy for this credential's shells. Break-glass always gets
    /// `BestEffort`, because the outage that it is used for may also affect the storage.
    pub(super) fn mode(&self, credential: &GatewayCredential) -> RecordingMode {
        match credential.origin() {
            Origin::Login(_) => self.mode,
            Origin::Emergency(_) => RecordingMode::BestEffort,
        }
    }
}

/// How a shell has been recorded since it was opened.
pub(super) struct ShellRecording {
    /// `None` if the request's path does not show it.
    pub(super) namespace: Option<String>,
    /// `None` if the shell is not recorded.
    pub(super) settings: Option<Arc<Recording>>,
}

impl ShellRecording {
    /// Decides whether the shell may stay open under the `current` settings.
    pub(super) fn check(
        &self,
        current: Option<&Recording>,
        credential: &GatewayCredential,
    ) -> Result<(), AccessDenied> {
        let applicable = current.filter(|it| it.applies_to(credential, self.namespace.as_deref()));
        let Some(original) = &self.settings else {
            return applicable.map_or(Ok(()), |_| Err(AccessDenied::RecordingRequired));
        };

        let is_listed = |recipient| current.is_some_and(|it| it.recipients.contains(recipient));
        let has_removed_recipient = !original.recipients.iter().all(is_listed);

        let is_required = |it: &Recording| it.mode(credential) == RecordingMode::Required;
        let may_have_forbidden_gaps = !is_required(original) && applicable.is_some_and(is_required);

        if has_removed_recipient || may_have_forbidden_gaps {
            return Err(AccessDenied::RecordingChanged);
        }
        Ok(())
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
pub struct Only {
    /// Records shells that are opened with a `sudo` role. Defaults to false.
    pub sudo: bool,
    /// Records shells that are opened with a break-glass certificate. Defaults to false.
    pub break_glass: bool,
    /// Records shells in the pods of these namespaces. Patterns are not supported.
    pub namespaces: Vec<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase")]
pub enum RecordingMode {
    /// The shell is refused or closed.
    #[default]
    Required,
    /// The shell continues, and the recording marks the gap.
    BestEffort,
}
