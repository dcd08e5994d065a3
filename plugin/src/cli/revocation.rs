//! Arguments of the operator commands: `revoke`, `unrevoke`, `revocations` and `who`.

use std::path::PathBuf;

use clap::{ArgGroup, Args, ValueEnum};
use gatepass_api::revocation::spread::ReportedAccount;
use gatepass_client::text::duration;
use time::Duration;

use super::OutputFormat;
use crate::selector::Selector;

const TARGET_ARGS: [&str; 7] = [
    "user",
    "subject",
    "uid",
    "group",
    "session",
    "credential_id",
    "certificate",
];

#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("target").args(TARGET_ARGS).required(true).multiple(false),
    after_long_help = REVOKE_HELP
)]
pub struct RevokeArgs {
    #[command(flatten)]
    pub target: RevocationTargetArgs,
    /// Also block new logins, until `unrevoke` lifts the block or --for ends it
    #[arg(long, conflicts_with_all = ["session", "credential_id", "certificate"])]
    pub block: bool,
    /// Also block this account at the identity provider, so that the user cannot escape the block
    /// by changing their username. Requires --user and --block. You do not write this value
    /// yourself: if a block fails in some clusters, `revoke` prints a retry command with it
    #[arg(
        long = "account",
        value_name = "SUBJECT_ID,PROVIDER,UID",
        requires = "block",
        conflicts_with_all = ["subject", "uid", "group", "session", "credential_id", "certificate"]
    )]
    pub accounts: Vec<ReportedAccount>,
    /// How long the revocation lasts, such as 12h, 7d or 1d12h [default: 30d; for a session, until
    /// it expires; for a block or a certificate, until undone]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    pub duration: Option<Duration>,
    /// Reason to show to the user; visible to anyone who can list revocations
    #[arg(long, value_name = "TEXT")]
    pub reason: Option<String>,
    /// Confirm that you mean the name exactly as you typed it. Without this flag, revoking `alice`
    /// exits with 1 if the issuer has seen `Alice`, `oidc:alice` or `alice@example.com`, because
    /// that may be the same user, who would keep their access. The flag also allows a name that
    /// looks like a mistake, such as one with surrounding spaces or invisible characters
    #[arg(long)]
    pub exact: bool,
    /// Succeed even if no selected cluster has seen the user, group, UID or subject, as for an
    /// employee who may never have logged in
    #[arg(long, conflicts_with = "require_known")]
    pub allow_unknown: bool,
    /// Also fail for a session or certificate that no selected cluster has seen; the revocation is
    /// still created
    #[arg(long, conflicts_with = "dry_run")]
    pub require_known: bool,
    /// Validate the revocation on the API server without creating it
    #[arg(long)]
    pub dry_run: bool,
    /// kubectl output format for the new revocation, such as json, yaml or name; with several
    /// contexts, json or yaml prints the result for each cluster
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<String>,
    #[command(flatten)]
    pub selection: SelectionArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

impl RevokeArgs {
    /// Whether the command fails if no selected cluster has seen its target. IDs are copied rather
    /// than typed, and an issuer forgets them when it restarts.
    pub fn requires_known_target(&self) -> bool {
        let target = &self.target;
        let is_name = [&target.user, &target.group, &target.uid, &target.subject]
            .iter()
            .any(|name| name.is_some());

        self.require_known || is_name && !self.allow_unknown
    }
}

const REVOKE_HELP: &str = "\
Choosing a target:
  --user NAME         a compromised account; add --block to also block new logins
  --session ID        one login on one machine; the ID is in the issuer's audit log
  --certificate FILE  a leaked certificate; also revokes its session
  --credential-id ID  an emergency session, or one certificate; a login can still get a new one
  --group NAME        all members of a group
  --uid UID           an account whose username may change
  --subject SUB --subject-issuer URL
                      an account at the identity provider, regardless of its username

A revocation applies to all logins made before it. New logins work again after a minute, unless
you add --block.

This command runs kubectl to create a Revocation object, so you need the ClusterRole
gatepass-revoker. The exit code is 0 only if an issuer enforces the revocation, has seen the name,
and knows no other name under which the user still has access. --block on a username also blocks
the accounts that the issuer has seen with it, even if they are renamed.

Service account tokens are not affected. In gateway mode, open connections are closed. In direct
mode, watches continue for up to an hour, and exec and port-forward until they are closed.
To undo a revocation: kubectl gatepass unrevoke NAME";

#[derive(Clone, Debug, Args)]
#[command(
    group = ArgGroup::new("target").args(TARGET_ARGS).arg("names").required(true).multiple(false),
    after_long_help = UNREVOKE_HELP
)]
pub struct UnrevokeArgs {
    /// Names of the revocations to delete, as listed by `kubectl gatepass revocations`
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Selects all revocations of one target, as an alternative to `names`.
    #[command(flatten)]
    pub target: RevocationTargetArgs,
    /// Output format of the result for each cluster, when running in several contexts [default:
    /// text]
    #[arg(
        short,
        long,
        value_enum,
        requires = "SelectionArgs",
        conflicts_with = "context"
    )]
    pub output: Option<super::OutputFormat>,
    #[command(flatten)]
    pub selection: SelectionArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

const UNREVOKE_HELP: &str = "\
Lifting a block lets in only new logins, so a stolen laptop stays out. To that end, this command
replaces the block with revocations whose names start with `lifted-`. If the block was a mistake,
delete those by name too, with the command that it prints.";

#[derive(Clone, Debug, Args)]
pub struct WhoArgs {
    /// Show only this user, with their groups. Write the name as `kubectl auth whoami` shows it
    #[arg(value_name = "NAME")]
    pub user: Option<String>,
    /// Output format
    #[arg(short, long, value_enum, default_value_t = WhoFormat::Text)]
    pub output: WhoFormat,
    #[command(flatten)]
    pub selection: SelectionArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum WhoFormat {
    /// Human-readable text
    Text,
    /// Text with each user's groups, and the version that their plugin reports
    Wide,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

impl From<WhoFormat> for OutputFormat {
    fn from(format: WhoFormat) -> Self {
        match format {
            WhoFormat::Text | WhoFormat::Wide => Self::Text,
            WhoFormat::Json => Self::Json,
            WhoFormat::Yaml => Self::Yaml,
        }
    }
}

#[derive(Clone, Debug, Args)]
pub struct RevocationsArgs {
    /// kubectl output format, such as wide, json, yaml or name; with several contexts, wide, json
    /// or yaml [default: a summary at a terminal, otherwise wide]
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<String>,
    #[command(flatten)]
    pub selection: SelectionArgs,
    #[command(flatten)]
    pub connection: ConnectionArgs,
}

/// The target of a revocation. The help texts must suit both `revoke` and `unrevoke`.
#[derive(Clone, Debug, Default, Args)]
pub struct RevocationTargetArgs {
    /// Username, including its prefix, as the API server sees it (not kubectl's own --user)
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Account at an identity provider, identified by its `sub` claim
    #[arg(long, value_name = "SUB", requires = "subject_issuer")]
    pub subject: Option<String>,
    /// OIDC issuer URL of the identity provider for --subject
    // clap does not enforce `requires` when the required argument conflicts with one that was
    // given, so repeat the conflicts here.
    #[arg(
        long,
        value_name = "URL",
        requires = "subject",
        conflicts_with_all = ["user", "uid", "group", "session", "credential_id", "certificate"]
    )]
    pub subject_issuer: Option<String>,
    /// User UID, as the API server sees it
    #[arg(long, value_name = "UID")]
    pub uid: Option<String>,
    /// All members of a group
    #[arg(long, value_name = "GROUP")]
    pub group: Option<String>,
    /// One login, identified by its session ID
    #[arg(long, value_name = "ID")]
    pub session: Option<String>,
    /// One certificate, identified by its credential ID from an audit event (X509SHA256=…)
    #[arg(long, value_name = "ID")]
    pub credential_id: Option<String>,
    /// One certificate and its session, given as a PEM file; can be the tls.crt in a `lend` or
    /// `sudo` credential directory
    #[arg(long, value_name = "FILE")]
    pub certificate: Option<PathBuf>,
}

/// Selects several contexts. Each flag narrows the selection.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Several clusters")]
#[group(conflicts_with = "context")]
pub struct SelectionArgs {
    /// Run in every context that uses Gatepass, in parallel; the exit code is 0 only if the command
    /// succeeds in all of them
    #[arg(long)]
    pub all_contexts: bool,
    /// Run in the contexts whose fleet labels match this selector, such as env=prod or 'region in
    /// (eu,us)'
    #[arg(short = 'l', long, value_name = "SELECTOR")]
    pub selector: Option<Selector>,
    /// Run in these contexts, separated by commas; can be repeated
    #[arg(long, value_name = "NAMES")]
    pub contexts: Vec<String>,
}

impl SelectionArgs {
    pub fn is_set(&self) -> bool {
        self.all_contexts || self.selector.is_some() || !self.contexts.is_empty()
    }
}

/// Options that are passed to kubectl.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "kubectl options")]
pub struct ConnectionArgs {
    /// Kubeconfig context to use
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    /// Path to the kubeconfig file
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<String>,
    /// User to impersonate
    #[arg(long = "as", value_name = "USER")]
    pub impersonate: Option<String>,
    /// Group to impersonate; may be repeated
    #[arg(long = "as-group", value_name = "GROUP")]
    pub impersonate_groups: Vec<String>,
    /// A file to use in place of the user's kuberc.
    #[arg(skip)]
    pub kuberc: Option<PathBuf>,
}

impl ConnectionArgs {
    pub fn new(context: Option<&str>, kubeconfig: Option<&str>) -> Self {
        Self {
            context: context.map(str::to_owned),
            kubeconfig: kubeconfig.map(str::to_owned),
            ..Self::default()
        }
    }

    /// The name and value of each option that is set.
    pub fn options(&self) -> impl Iterator<Item = (&str, &String)> {
        let options = [
            ("context", &self.context),
            ("kubeconfig", &self.kubeconfig),
            ("as", &self.impersonate),
        ];
        let groups = self
            .impersonate_groups
            .iter()
            .map(|group| ("as-group", group));
        options
            .into_iter()
            .filter_map(|(name, value)| Some((name, value.as_ref()?)))
            .chain(groups)
    }
}
