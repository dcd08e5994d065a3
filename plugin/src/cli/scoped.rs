//! Arguments of the commands that reduce or elevate permissions: `lend`, `sudo`, `approve` and
//! `requests`.

use std::ffi::OsString;

use clap::Args;
use gatepass_api::parse_namespace;
use gatepass_client::text::duration;

use super::{KubeconfigArgs, OutputFormat, SelectionArgs};

/// Selects the cluster for a command.
#[derive(Clone, Debug, Args)]
pub struct ContextArgs {
    /// Kubeconfig context to use [default: the current context]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    #[command(flatten)]
    pub kubeconfig: KubeconfigArgs,
}

/// The limits of the read-only access that `lend` or `ssh --read` delegates.
#[derive(Clone, Debug, Args)]
pub struct DelegationArgs {
    /// Grant read-only access, excluding Secrets
    #[arg(long)]
    pub read: bool,
    /// Restrict access to these namespaces, separated by commas; can be repeated [default: all
    /// namespaces and cluster-scoped resources]
    #[arg(
        long,
        value_name = "NAME",
        value_delimiter = ',',
        value_parser = parse_namespace,
        requires = "read"
    )]
    pub namespace: Vec<String>,
    /// How long access lasts, such as 30m or 2h; it never outlives your session
    #[arg(
        long = "for",
        value_name = "DURATION",
        value_parser = duration::parse,
        default_value = "1h",
        requires = "read"
    )]
    pub time: time::Duration,
}

#[derive(Clone, Debug, Args)]
// Only `lend` has -n, because ssh has its own -n option.
#[command(mut_arg("namespace", |namespace| namespace.short('n')))]
// `lend` itself requires --read, so that its error can explain the flag.
#[command(
    override_usage = "kubectl gatepass lend --read [OPTIONS] [PROGRAM]...",
    mut_arg("read", |read| read.help("Grant read-only access, excluding Secrets (required)"))
)]
pub struct LendArgs {
    #[command(flatten)]
    pub delegation: DelegationArgs,
    #[command(flatten)]
    pub cluster: ContextArgs,
    /// Program to run; if omitted, the command creates a credential directory to mount into a
    /// container
    #[arg(trailing_var_arg = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub struct SudoArgs {
    /// Reason for the request, such as a ticket number; it is shown to approvers and recorded in
    /// the audit log
    #[arg(long, value_name = "WHY")]
    pub reason: String,
    /// Role to request, if you are eligible for several
    #[arg(long, value_name = "NAME")]
    pub role: Option<String>,
    /// How long the role lasts, such as 15m [default: the role's maximum]
    #[arg(long = "for", value_name = "DURATION", value_parser = duration::parse)]
    pub time: Option<time::Duration>,
    #[command(flatten)]
    pub cluster: ContextArgs,
    /// The program to run with the role, such as: kubectl delete pod web [default: your shell]
    #[arg(last = true, value_name = "PROGRAM")]
    pub program: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub struct ApproveArgs {
    /// Request ID, from the requester or from `kubectl gatepass requests`
    #[arg(value_name = "ID")]
    pub id: String,
    /// URL of the cluster's issuer; selects your context for that cluster
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    #[command(flatten)]
    pub cluster: ContextArgs,
}

#[derive(Clone, Debug, Args)]
pub struct RequestsArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Text)]
    pub output: OutputFormat,
    #[command(flatten)]
    pub cluster: ContextArgs,
    #[command(flatten)]
    pub selection: SelectionArgs,
}
