//! The command-line interface. This module contains only the clap types.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand};
use gatepass_algorithm::KeyAlgorithm;
use gatepass_api::fleet::{check_label_key, check_label_value};
use gatepass_recordings::RecordingsCommand;
use url::Url;

/// Issues short-lived Kubernetes credentials to users who log in with an OpenID Connect identity
/// provider.
///
/// To get started, run `gatepass-issuer init --gateway --dir gatepass --cluster NAME --url URL
/// --kubeconfig FILE --idp URL --client-id ID --username-claim CLAIM --groups-claim CLAIM`. It
/// prints the next steps.
#[derive(Debug, Parser)]
#[command(
    name = "gatepass-issuer",
    version,
    arg_required_else_help = true,
    max_term_width = 100
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Create an initial configuration with its keys and certificates, and print the next steps.
    ///
    /// Use this for an issuer that runs outside the cluster; to run it inside, install the Helm
    /// chart. `init` never overwrites a file. If you pass --url, the generated files already
    /// contain the right addresses, so you can start the issuer. Without --gateway, also copy the
    /// `apiserver` directory to the control plane nodes. Only this cluster's API server should
    /// trust the generated CA, `ca.crt`.
    Init(Box<InitArgs>),
    /// Run the issuer until SIGTERM or SIGINT.
    ///
    /// If the configuration is invalid, `serve` reports the error and does not start. Logs go to
    /// standard error as JSON lines, and audit records go to `audit.file`. On SIGTERM or SIGINT,
    /// the issuer finishes in-flight requests before it exits. It reloads a changed configuration,
    /// certificate or key within seconds, or immediately on SIGHUP.
    Serve {
        #[command(flatten)]
        from: ConfigArgs,
        /// Name of the Secret that holds the keys, in the namespace of the issuer's pod. If the
        /// Secret is empty, `serve` generates the keys. It copies them to /run/gatepass, where the
        /// configuration can refer to them.
        #[arg(long, value_name = "SECRET")]
        keys: Option<String>,
        /// Name of both a Secret and a ConfigMap that exist in the namespace of the issuer's pod.
        /// `serve` copies the CA certificate from `listen.tls.authority` to the ca.crt key of each,
        /// so that an ingress controller can verify the issuer.
        #[arg(long, value_name = "NAME")]
        publish_ca: Option<String>,
        /// Log level: error, warn, info, debug or trace.
        #[arg(long, value_name = "LEVEL", default_value = "info")]
        log: tracing::Level,
    },
    /// Print the certificate of the CA that signs user certificates. If the CA key is in an SSH
    /// agent, Vault or AWS KMS and has no certificate yet, this command creates one and appends it
    /// to the certificate file that is configured in `signer`.
    Ca(ConfigArgs),
    /// Validate a configuration and the files that it refers to.
    Check {
        #[command(flatten)]
        from: ConfigArgs,
        /// Also probe the services that logins and kubectl depend on: the identity providers, the
        /// issuer's own URL and the API server. Prints one line for each check, with a suggested
        /// fix if it fails. Makes no changes, except that it writes one small test object to
        /// `recording.storage`.
        #[arg(long)]
        online: bool,
        /// Check only what needs no key and no other file, such as the claim rules and the `sudo`
        /// roles. Use this in CI, before you apply a change.
        #[arg(long, conflicts_with = "online")]
        without_files: bool,
    },
    /// Rotate the client CA and the marker key in the Helm chart's Secret. Run it in one of the
    /// issuer's pods.
    ///
    /// No request fails, and no watch or shell is closed. The command succeeds once every replica
    /// signs with the new keys, and the replicas remove the old keys after `session.maxAge`. It
    /// refuses in direct mode, with an external signer, and if you manage the keys yourself.
    Rotate(RotateArgs),
    /// Preview the username and groups that a configuration maps a user to, and the result of each
    /// rule.
    ///
    /// The issuer does not need to be running. Without a file, this prints a URL at which you log
    /// in with a browser on the same machine.
    Whois {
        #[command(flatten)]
        from: ConfigArgs,
        /// File that contains an ID token, or its claims as JSON. Use `-` for standard input.
        file: Option<PathBuf>,
        /// OIDC issuer URL of the identity provider to log in at, if the configuration has several.
        #[arg(long, value_name = "URL", conflicts_with = "file")]
        idp: Option<String>,
    },
    /// Print a kubeconfig to distribute to users. They also need to install `kubectl-gatepass`.
    Kubeconfig(ConfigArgs),
    /// Print this cluster's entry for a fleet file, which lists the clusters that users can set up
    /// with one command.
    ///
    /// The entry is a YAML list item with the cluster's name, the issuer's URL and, if the issuer
    /// uses a private CA, the hash of that CA. Append it to the file's `clusters` list. Users pass
    /// that file to `kubectl gatepass setup --fleet`.
    FleetEntry(FleetEntryArgs),
    /// List, replay and export recorded `kubectl exec` and `attach` sessions.
    ///
    /// These commands need read access to the directory or bucket with the recordings and an
    /// auditor's private key, but no configuration and no access to the cluster.
    #[command(subcommand)]
    Recordings(Box<RecordingsCommand>),
    /// Wait until every replica has loaded a configuration file. The Helm chart runs this.
    #[command(hide = true)]
    WaitForReload(WaitForReloadArgs),
}

/// The `--config` option, which several commands share.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// Path to the configuration file. `init` generates one, with explanatory comments.
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
}

/// Options of `rotate`.
#[derive(Debug, Args)]
pub struct RotateArgs {
    #[command(flatten)]
    pub from: ConfigArgs,
    /// Remove the old keys at once, as after a theft. This ends every credential, open shell, watch
    /// and `sudo` grant, so use a kubeconfig that does not go through the gateway. Sessions stay
    /// valid. The serving CA is not replaced.
    #[arg(long)]
    pub emergency: bool,
    /// Algorithm of the new client CA. Defaults to that of the current one.
    #[arg(long, value_name = "NAME", value_parser = algorithm_parser())]
    pub algorithm: Option<KeyAlgorithm>,
    /// How long to wait for the replicas. After that, the command fails and names those that are
    /// behind, and the rotation continues.
    #[arg(long, value_name = "SECONDS", default_value_t = 120)]
    pub timeout: u64,
}

/// Options of `wait-for-reload`.
#[derive(Debug, Args)]
pub struct WaitForReloadArgs {
    /// A name that resolves to the replicas, and the port of their `listen.healthAddress`.
    #[arg(long, value_name = "HOST:PORT")]
    pub address: String,
    /// The minimum number of replicas.
    #[arg(long, value_name = "NUMBER")]
    pub replicas: usize,
    /// The SHA-256 digest of the configuration file, in hexadecimal.
    #[arg(long, value_name = "DIGEST")]
    pub digest: String,
    /// How long the replicas may refuse the file. A file that it refers to may arrive later.
    #[arg(long, value_name = "SECONDS")]
    pub refusal_timeout: u64,
    /// How long to wait in total. The default is below Helm's timeout, so that Helm shows the cause.
    #[arg(long, value_name = "SECONDS", default_value_t = 240)]
    pub timeout: u64,
    /// The command that shows the replicas' log, which an error suggests.
    #[arg(long, value_name = "COMMAND")]
    pub log_command: String,
}

fn algorithm_parser() -> impl TypedValueParser<Value = KeyAlgorithm> {
    PossibleValuesParser::new(KeyAlgorithm::ALL.map(KeyAlgorithm::name)).try_map(|name| {
        KeyAlgorithm::find(|algorithm| algorithm.name() == name).ok_or("unknown algorithm")
    })
}

/// Options of `fleet-entry`.
#[derive(Debug, Args)]
pub struct FleetEntryArgs {
    #[command(flatten)]
    pub from: ConfigArgs,
    /// Name of the cluster in the fleet file, which is also the name of its kubeconfig context.
    /// Defaults to `cluster.name` in the configuration.
    #[arg(long, value_name = "NAME")]
    pub name: Option<String>,
    /// Label by which users can select the cluster, such as `env=prod`. Can be repeated.
    #[arg(long = "label", value_name = "KEY=VALUE", value_parser = parse_label)]
    pub labels: Vec<(String, String)>,
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("must be KEY=VALUE")?;
    check_label_key(key).map_err(|error| format!("the key {error}"))?;
    check_label_value(value).map_err(|error| format!("the value {error}"))?;
    Ok((key.into(), value.into()))
}

/// Options of `init`.
#[derive(Debug, Args)]
pub struct InitArgs {
    /// Output directory. It must be empty or not exist yet.
    #[arg(long, value_name = "DIR")]
    pub dir: PathBuf,
    /// Name of the cluster. The cluster ID is this name plus a random suffix.
    #[arg(long, value_name = "NAME", default_value = "demo")]
    pub cluster: String,
    /// The HTTPS URL at which users reach the issuer. Without it, the issuer and its gateway are
    /// at `https://localhost:8443`, and reachable only from this machine.
    #[arg(long, value_name = "URL")]
    pub url: Option<Url>,
    /// Address and port to listen on for clients. Defaults to 0.0.0.0 and the port of --url, or to
    /// 127.0.0.1:8443 without --url. If the host of --url is an IPv6 address, `[::]` replaces
    /// 0.0.0.0.
    #[arg(long, value_name = "ADDRESS")]
    pub listen: Option<SocketAddr>,
    /// Address and port to listen on for the API server's authorization and audit webhooks.
    /// Defaults to 0.0.0.0:8444, or to 127.0.0.1:8444 without --url. If the host of --url is an
    /// IPv6 address, `[::]` replaces 0.0.0.0.
    #[arg(long, value_name = "ADDRESS")]
    pub webhook_listen: Option<SocketAddr>,
    /// An administrator's kubeconfig. `init` uses it once, to install the Revocation CRD and to
    /// create a service account that can read and write revocations. With --gateway, it also lets
    /// that account impersonate users, and installs the SudoRequest CRD.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Proxy users' requests through the issuer. The API server then needs no extra flags, and a
    /// revocation also closes open watches and shells.
    #[arg(long, requires = "kubeconfig", conflicts_with = "api_server")]
    pub gateway: bool,
    /// Whether to grant the gateway Kubernetes' constrained impersonation permissions instead of
    /// the unrestricted `impersonate` verb. Defaults to true if the API server's version, or the
    /// version that it emulates, is 1.36 or later.
    #[arg(long, value_name = "BOOL", requires = "gateway")]
    pub constrained_impersonation: Option<bool>,
    /// The API server URL to put in users' kubeconfigs. Defaults to the one in --kubeconfig.
    #[arg(long, value_name = "URL")]
    pub api_server: Option<String>,
    /// The directory on the control plane nodes to which you will copy the generated `apiserver`
    /// directory.
    #[arg(long, value_name = "DIR", default_value = "/etc/kubernetes/gatepass")]
    pub apiserver_dir: PathBuf,
    /// Deny all Gatepass certificates after 10 seconds in which revocations cannot be read, instead
    /// of 30. At a gateway, this includes break-glass.
    #[arg(long)]
    pub strict: bool,
    /// Algorithm of the generated CAs and certificates.
    #[arg(
        long,
        value_name = "NAME",
        value_parser = algorithm_parser(),
        default_value = KeyAlgorithm::DEFAULT.name()
    )]
    pub algorithm: KeyAlgorithm,
    /// The identity provider's OIDC issuer URL, exactly as in the `iss` claim of its tokens.
    #[arg(
        long,
        value_name = "URL",
        requires = "client_id",
        requires = "username_claim"
    )]
    pub idp: Option<String>,
    /// The OAuth client ID registered for Gatepass at the identity provider. No API server or other
    /// application may accept it as an audience, because a stolen ID token could then be used
    /// there.
    #[arg(long, value_name = "ID", requires = "idp")]
    pub client_id: Option<String>,
    /// PEM file with the CA certificates to trust for the identity provider. Defaults to the
    /// system's trust store.
    #[arg(long, value_name = "FILE", requires = "idp")]
    pub idp_ca: Option<PathBuf>,
    /// ID token claim to use as the username, such as `preferred_username` or `email`.
    #[arg(long, value_name = "CLAIM", requires = "idp")]
    pub username_claim: Option<String>,
    /// Prefix to add to each username, such as `idp:`. Defaults to no prefix.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true,
        requires = "idp"
    )]
    pub username_prefix: String,
    /// ID token claim to use as the user's groups, such as `groups`.
    #[arg(long, value_name = "CLAIM", requires = "idp")]
    pub groups_claim: Option<String>,
    /// Prefix to add to each group name. Defaults to no prefix.
    #[arg(
        long,
        value_name = "TEXT",
        default_value = "",
        hide_default_value = true,
        requires = "groups_claim"
    )]
    pub groups_prefix: String,
}
