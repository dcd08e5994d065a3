//! The report that `setup --fleet` shows before its confirmation prompt, and prints with `-o json`.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::path::Path;

use gatepass_client::error::{Error, with_hint};
use gatepass_client::tenant::Tenant;
use gatepass_client::text::escape::{self, Escaped};
use gatepass_terminal::Screen;
use serde::Serialize;

use super::error::FleetError;
use super::pins::{Change, Pins, SYSTEM_CAS};
use crate::output::{COLUMN_GAP, cell};
use crate::selector::Labels;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct SetupReport<'a> {
    pub(super) source: &'a str,
    pub(super) dry_run: bool,
    /// Whether the actions were carried out.
    pub(super) applied: bool,
    /// The files that the actions change.
    pub(super) files: Vec<Cow<'a, str>>,
    pub(super) clusters: &'a [PlanRow],
}

/// The planned action for one cluster.
#[derive(Default, Serialize)]
pub(super) struct PlanRow {
    pub(super) name: String,
    /// The context's name. It differs from `name` if that name was already in use, or if the user
    /// renamed the context.
    pub(super) context: Option<String>,
    pub(super) url: Option<String>,
    labels: Labels,
    pub(super) action: Action,
    /// Whether the fleet takes over a context that `setup URL` wrote.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) adopted: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) pins: Option<Pins>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) scopes: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) changes: Vec<Change>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) error: Option<String>,
    /// The hint for `error`: what the user should do next.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(into = "&str")]
pub(super) enum Action {
    /// The cluster is new to this fleet or this kubeconfig.
    Add,
    /// A pin differs from the one that the user accepted.
    Change,
    /// The pins are the same, but the labels or other settings differ.
    Update,
    Remove,
    Keep,
    /// The cluster cannot be set up, and its entries stay as they are.
    #[default]
    Fail,
}

impl From<Action> for &str {
    fn from(action: Action) -> Self {
        match action {
            Action::Add => "add",
            Action::Change => "change",
            Action::Update => "update",
            Action::Remove => "remove",
            Action::Keep => "keep",
            Action::Fail => "fail",
        }
    }
}

impl PlanRow {
    pub(super) fn new(name: &str, action: Action, labels: Labels) -> Self {
        Self {
            name: name.into(),
            labels,
            action,
            ..Self::default()
        }
    }

    fn display_name(&self) -> &str {
        self.context.as_ref().unwrap_or(&self.name)
    }

    fn cells(&self) -> [String; 7] {
        let pins = self.pins.clone().unwrap_or_default();
        let labels: Vec<_> = self
            .labels
            .iter()
            .map(|(key, value)| format!("{key}={value}"))
            .collect();
        [
            self.display_name().into(),
            <&str>::from(self.action).into(),
            self.url.clone().unwrap_or_default(),
            pins.ca.as_deref().map_or("", ca_kind).into(),
            pins.api_server.unwrap_or_default(),
            pins.identity_provider.unwrap_or_default(),
            labels.join(","),
        ]
    }

    /// Describes the identity provider, client ID, tenant and scopes that this cluster uses for logins.
    fn describe_login(&self) -> Option<String> {
        let pins = self.pins.as_ref()?;
        let tenant = pins
            .tenant
            .as_ref()
            .filter(|tenant| *tenant != Tenant::NONE);
        Some(format!(
            "identity provider {} ({} CA), client ID {}{}, scopes: {}",
            Escaped(pins.identity_provider.as_ref()?),
            ca_kind(pins.identity_provider_ca.as_ref()?),
            Escaped(pins.client_id.as_ref()?),
            Escaped(
                tenant
                    .map(|it| format!(", tenant {it}"))
                    .unwrap_or_default()
            ),
            Escaped(self.scopes.join(" ")),
        ))
    }

    pub(super) fn set_error(&mut self, error: &Error) {
        self.error = Some(error.to_string());
        self.next = error.hint();
    }
}

fn ca_kind(fingerprint: &str) -> &'static str {
    if fingerprint == SYSTEM_CAS {
        SYSTEM_CAS
    } else {
        "private"
    }
}

impl SetupReport<'_> {
    pub(super) fn count(&self, action: Action) -> usize {
        self.rows_with(action).count()
    }

    fn rows_with(&self, action: Action) -> impl Iterator<Item = &PlanRow> {
        self.clusters.iter().filter(move |row| row.action == action)
    }

    pub(super) fn check_failures(&self) -> Result<(), FleetError> {
        match self.count(Action::Fail) {
            0 => Ok(()),
            failed => Err(FleetError::Incomplete {
                failed,
                total: self.clusters.len() - self.count(Action::Remove),
            }),
        }
    }

    /// Formats the report as text. Changed pins and the totals come last, so that they stay visible
    /// next to the prompt even for a large fleet.
    pub(super) fn summary(&self, screen: Option<Screen>) -> String {
        let mut lines = vec![format!("Fleet {}", Escaped(self.source))];
        // A dry run includes unchanged clusters, because it is also the way to list a fleet.
        let table_rows = self
            .clusters
            .iter()
            .filter(|row| self.dry_run || row.action != Action::Keep);

        let table_rows: Vec<_> = table_rows.map(|row| row.cells().map(cell)).collect();
        if !table_rows.is_empty() {
            let head = [
                "CONTEXT",
                "ACTION",
                "ISSUER",
                "CA",
                "API SERVER",
                "IDENTITY PROVIDER",
                "LABELS",
            ];
            let screen = screen.unwrap_or_default();
            lines.push(screen.table(&head, &table_rows, COLUMN_GAP));
        }

        let rows_to_trust = self
            .rows_with(Action::Add)
            .chain(self.rows_with(Action::Change));
        lines.extend(
            rows_to_trust
                .filter_map(PlanRow::describe_login)
                .collect::<BTreeSet<_>>(),
        );

        for row in self
            .rows_with(Action::Add)
            .filter(|row| row.display_name() != row.name)
        {
            lines.push(format!(
                "the context for cluster {} is named {}",
                row.name,
                Escaped(row.display_name())
            ));
        }

        for row in self.clusters.iter().filter(|row| row.adopted) {
            lines.push(format!(
                "the fleet adopts your existing context {}, and may update or prune it from now on",
                Escaped(row.display_name())
            ));
        }

        for row in self.rows_with(Action::Fail) {
            let error = Escaped(row.error.as_deref().unwrap_or_default());
            lines.push(with_hint(
                format!("{}: {error}", Escaped(row.display_name())),
                row.next.clone(),
            ));
        }

        for row in self.rows_with(Action::Change) {
            lines.push(format!(
                "WARNING: {} has changed since you trusted it; continue only if your platform team \
                 announced this change",
                Escaped(row.display_name())
            ));
            for Change {
                title, from, to, ..
            } in &row.changes
            {
                lines.push(format!(
                    "  {title}\n    was {}\n    now {}",
                    Escaped(from),
                    Escaped(to)
                ));
            }
        }

        let totals = [
            (Action::Add, "to add"),
            (Action::Change, "changed"),
            (Action::Update, "to update"),
            (Action::Remove, "to remove"),
            (Action::Keep, "up to date"),
            (Action::Fail, "failed"),
        ];
        let totals = totals.map(|(action, label)| format!("{} {label}", self.count(action)));
        lines.push(format!("Clusters: {}", totals.join(", ")));

        if !self.files.is_empty() {
            let files: Vec<_> = self
                .files
                .iter()
                .map(|file| escape::path(Path::new(&**file)))
                .collect();
            lines.push(format!("Files to write: {}", files.join(", ")));
        }
        lines.join("\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::at_common_widths;

    fn row(name: &str) -> PlanRow {
        let mut pins = Pins::default();
        pins.ca = Some(SYSTEM_CAS.into());
        pins.api_server = Some(format!("https://{name}.example.com"));
        pins.identity_provider = Some("https://idp.example.com".into());

        PlanRow {
            url: pins.api_server.clone(),
            pins: Some(pins),
            ..PlanRow::new(name, Action::Update, Labels::default())
        }
    }

    #[test]
    fn each_row_names_its_context() {
        let report = SetupReport {
            source: "fleet.yaml",
            dry_run: true,
            applied: false,
            files: Vec::new(),
            clusters: &["prod-eu-west-1", "staging"].map(row),
        };

        let summaries = at_common_widths(|screen| report.summary(Some(screen)) + "\n");

        insta::assert_snapshot!("plan", summaries);
    }
}
