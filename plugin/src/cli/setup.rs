use std::path::PathBuf;

use clap::Args;
use data_encoding::HEXLOWER_PERMISSIVE;
use gatepass_api::parse_namespace;
use gatepass_client::config::settings::TargetOptions;

use super::OutputFormat;
use crate::selector::{Labels, Selector};

#[derive(Clone, Debug, Default, Args)]
pub struct SetupArgs {
    /// URL of the cluster's issuer
    #[arg(value_name = "URL", required_unless_present = "source")]
    pub issuer: Option<String>,
    /// Hash of the issuer's private CA; your platform team provides it with the URL
    #[arg(long, value_name = "sha256:HASH", value_parser = parse_ca_hash)]
    pub ca_hash: Option<[u8; 32]>,
    /// Trust the system's CAs instead of the pinned private CA, after your platform team has moved
    /// the issuer to a public CA
    #[arg(long, conflicts_with = "ca_hash")]
    pub system_ca: bool,
    /// Identity provider to use, if the cluster has several
    #[arg(long, value_name = "URL")]
    pub idp: Option<String>,
    /// Name of the kubelogin context that you use for this cluster today, such as `prod`.
    /// Without --replace, that context keeps working, and setup adds a second one, named after the
    /// cluster, with the same default namespace. If the cluster has no gateway, setup also copies
    /// the API server's address and CA from the old context
    #[arg(long, value_name = "CONTEXT", conflicts_with = "cluster")]
    pub from_kubelogin: Option<String>,
    /// Switch the kubelogin context to Gatepass instead of adding a second one, along with every
    /// context that has the same cluster and user. Setup first logs in both ways, and changes no
    /// context if your username, your groups or the cluster would differ
    #[arg(long, requires = "from_kubelogin", conflicts_with = "cluster")]
    pub replace: bool,
    /// In direct mode (no gateway), copy the API server's address and CA from this cluster entry in
    /// the kubeconfig
    #[arg(long, value_name = "NAME")]
    pub cluster: Option<String>,
    /// Default namespace of the cluster's context, for users who work in only one
    #[arg(
        short,
        long,
        value_name = "NAME",
        value_parser = parse_namespace,
        conflicts_with = "from_kubelogin"
    )]
    pub namespace: Option<String>,
    /// Switch to the new or replaced context, even if another context is current
    #[arg(long = "use")]
    pub switch: bool,
    /// Print the kubeconfig entry, the contexts to replace or the summary of a fleet, without
    /// writing anything
    #[arg(long)]
    pub dry_run: bool,
    /// Trust the issuer and write the entry without asking for confirmation; if a fleet is already
    /// set up, new or changed clusters also need --allow-new or --allow-changed
    #[arg(short, long)]
    pub yes: bool,
    /// Kubeconfig to write to [default: the one that kubectl uses]
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub fleet: FleetArgs,
}

/// The options of `setup --fleet`.
#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Fleets")]
#[group(
    conflicts_with_all = [
        "issuer", "ca_hash", "system_ca", "from_kubelogin", "replace", "cluster", "namespace",
        "switch",
    ]
)]
pub struct FleetArgs {
    /// Set up the clusters of this fleet file, given as an HTTPS URL or a path
    #[arg(long = "fleet", value_name = "SOURCE")]
    pub source: Option<String>,
    /// Set up only the clusters whose labels match, such as env=prod or 'region in (eu,us)'
    #[arg(short = 'l', long, value_name = "SELECTOR", requires = "source")]
    pub selector: Option<Selector>,
    /// Remove contexts that were created from this fleet file but whose clusters it no longer lists
    #[arg(long, requires = "source")]
    pub prune: bool,
    /// With --yes, also accept clusters that were added to the fleet file since you set it up
    #[arg(long, requires_all = ["source", "yes"])]
    pub allow_new: bool,
    /// With --yes, also accept clusters whose URL, CA, cluster ID, identity provider or API server
    /// has changed
    #[arg(long, requires_all = ["source", "yes"])]
    pub allow_changed: bool,
    /// Output format [default: text]
    #[arg(short, long, value_enum, requires = "source")]
    pub output: Option<OutputFormat>,
}

impl FleetArgs {
    pub fn selects(&self, labels: &Labels) -> bool {
        self.selector
            .as_ref()
            .is_none_or(|selector| selector.matches(labels))
    }

    pub fn output(&self) -> OutputFormat {
        self.output.unwrap_or(OutputFormat::Text)
    }
}

impl SetupArgs {
    /// Returns the options that this command shares with `get-credential`.
    pub fn target(&self) -> TargetOptions {
        TargetOptions {
            issuer: self.issuer.clone(),
            ..TargetOptions::default()
        }
    }
}

/// Parses a CA hash in the format of `kubeadm join --discovery-token-ca-cert-hash`.
pub fn parse_ca_hash(text: &str) -> Result<[u8; 32], &'static str> {
    let hex = text.strip_prefix("sha256:").unwrap_or_default();
    let hash = HEXLOWER_PERMISSIVE.decode(hex.as_bytes()).ok();
    hash.and_then(|hash| hash.try_into().ok())
        .ok_or("must be `sha256:` followed by 64 hexadecimal digits")
}
