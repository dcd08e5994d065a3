//! Defines the command line with clap. The commands themselves are implemented in the `commands`
//! module.

pub mod break_glass;
mod help;
mod revocation;
mod scoped;
mod setup;
mod suggestions;

use std::ffi::OsString;
use std::path::PathBuf;

use clap::{Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum};
use gatepass_client::auth::login::{self, LoginOptions};
use gatepass_client::config::settings::TargetOptions;
pub use revocation::{
    ConnectionArgs, RevocationTargetArgs, RevocationsArgs, RevokeArgs, SelectionArgs, UnrevokeArgs,
    WhoArgs, WhoFormat,
};
pub use scoped::{ApproveArgs, ContextArgs, DelegationArgs, LendArgs, RequestsArgs, SudoArgs};
pub use setup::{FleetArgs, SetupArgs, parse_ca_hash};

/// Log in to Kubernetes with OpenID Connect and short-lived client certificates.
#[derive(Debug, Parser)]
#[command(
    name = "kubectl-gatepass",
    bin_name = "kubectl gatepass",
    version,
    max_term_width = 100,
    after_help = help::EXAMPLES
)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

const KUBECONFIG_USER: &str = "\
`kubectl gatepass setup` adds this user to the kubeconfig:

  users:
  - name: gatepass-prod
    user:
      exec:
        apiVersion: client.authentication.k8s.io/v1
        command: kubectl-gatepass
        args: [get-credential, --issuer, https://gatepass.example.com, --gateway]
        interactiveMode: IfAvailable
        provideClusterInfo: true";

/// Parses the command line. Exits if it is invalid or requests help.
pub fn parse(args: &[OsString]) -> Command {
    if let Some(args) = parse_get_credential(args.get(1..).unwrap_or_default()) {
        return Command::GetCredential(args);
    }

    let matches = help::with_groups(Cli::command())
        .try_get_matches_from(args)
        .unwrap_or_else(|error| suggestions::with_tip(error).exit());
    Command::from_arg_matches(&matches).unwrap_or_else(|error| error.exit())
}

/// Parses `get-credential` without building the other commands' parsers, because every kubectl
/// command waits for it. `arguments` excludes the program name. Returns `None` for any other
/// command, and for invalid arguments.
pub fn parse_get_credential(arguments: &[OsString]) -> Option<GetCredentialArgs> {
    if arguments.first()? != "get-credential" {
        return None;
    }

    let command = GetCredentialArgs::augment_args(clap::Command::new("get-credential"));
    GetCredentialArgs::from_arg_matches(&command.try_get_matches_from(arguments).ok()?).ok()
}

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Set up kubectl for a cluster or a fleet
    ///
    /// Trusts the cluster's issuer (its Gatepass server) and writes the kubeconfig entry. Shows the
    /// issuer and the entry, and asks for confirmation first. Other kubeconfig entries are not
    /// changed. To repair an entry, run the command again.
    ///
    /// With --fleet, sets up every cluster that a fleet file lists, after a single confirmation.
    /// Run it again to pick up changes to the file. A cluster that cannot be reached is reported
    /// and skipped, and the exit code is then 1.
    Setup(SetupArgs),
    /// Log in now, instead of at the next kubectl command
    ///
    /// Starts a new session, which all clusters with the same identity provider and client share.
    /// If you pass the URL of a new issuer, it becomes trusted.
    Login(LoginArgs),
    /// Show who you are logged in as, where, and for how long
    ///
    /// Also shows where your session and certificates are stored. It reads only this machine's
    /// state; to ask the cluster, run `kubectl auth whoami`.
    Status(StatusArgs),
    /// Diagnose why kubectl cannot log in
    ///
    /// Checks the keyring, clock, issuers, identity providers, kubeconfig and break-glass kits.
    /// Prints one line per check, with the next step. Exits with 1 if a check fails. Warnings do
    /// not affect the exit code.
    Doctor(DoctorArgs),
    /// Log out and revoke your session
    ///
    /// Revokes the session at the issuers and its refresh token at the identity provider, then
    /// deletes the session and its credentials from this machine. Without arguments, this is the
    /// session of the current context or, if that has none, of the default profile.
    Logout {
        #[command(flatten)]
        args: LogoutArgs,
        /// Log out of the session that this kubeconfig context uses
        #[arg(long, value_name = "NAME", conflicts_with_all = ["issuer", "profile", "all"])]
        context: Option<String>,
        #[command(flatten)]
        kubeconfig: KubeconfigArgs,
    },
    /// Run ssh and let kubectl on the remote host use your session
    ///
    /// kubectl on the remote host gets short-lived certificates while you are connected. Your
    /// session and its tokens stay on this machine. You are asked for confirmation once per host
    /// and cluster.
    Ssh {
        /// Restrict the remote host to the cluster and profile of this kubeconfig context
        #[arg(long, value_name = "NAME", conflicts_with_all = ["issuer", "profile"])]
        context: Option<String>,
        #[command(flatten)]
        args: SshArgs,
    },
    /// Give a program read-only access, within your permissions
    ///
    /// Intended for AI agents, scripts and containers. The program cannot read Secrets, open shells
    /// or change anything, even if you can. Its requests are audited under your name and the
    /// program's name. Access ends when the program exits. A program that runs under your local
    /// account can still use your full session. To prevent that, run it in a container that mounts
    /// only the credential directory.
    Lend(LendArgs),
    /// Run a program or a shell with elevated permissions
    ///
    /// Requests a role for up to an hour. You must state a reason and log in again. If the role
    /// requires approval, the command waits for it. Your other terminals keep your normal
    /// permissions. You hold the role until the program exits or the role expires. Until then, any
    /// process under your local account can read the role's credential from the directory that the
    /// program's KUBECONFIG points to.
    Sudo(SudoArgs),
    /// List your `sudo` requests and those that you can approve
    Requests(RequestsArgs),
    /// Approve or deny another user's `sudo` request
    ///
    /// Shows the request and asks for your decision. To approve it, you must log in again.
    Approve(ApproveArgs),
    /// List the gateway's active and recently rejected users
    ///
    /// Lists users who were active in the last ten minutes. Idle sessions are hidden but still
    /// valid. Also lists the last shell, port forward or watch that the gateway closed in each
    /// session during the past day, with the reason.
    Who(WhoArgs),
    /// Revoke the access of a user, group, session or certificate
    ///
    /// Within seconds, the cluster rejects the affected credentials and the issuer refuses to renew
    /// them.
    Revoke(Box<RevokeArgs>),
    /// Undo revocations
    Unrevoke(Box<UnrevokeArgs>),
    /// List revocations
    Revocations(RevocationsArgs),
    /// Get access during an outage, with key holders' approval
    ///
    /// A quorum of key holders signs an emergency certificate, which is valid for up to an hour.
    #[command(name = "break-glass")]
    BreakGlass {
        #[command(subcommand)]
        command: break_glass::BreakGlassCommand,
    },
    /// Print a credential (run by kubectl)
    ///
    /// Prints the cached credential, renewing it first if it expires soon. Opens a browser if a
    /// login is required. Because a kubeconfig may come from an untrusted source, it can set only
    /// the options below. All other settings come from ~/.config/gatepass/config.yaml.
    #[command(after_long_help = KUBECONFIG_USER)]
    GetCredential(GetCredentialArgs),
    /// Renew the session for as long as it has open streams (started automatically, in the
    /// background)
    #[command(hide = true)]
    RenewStreams(TargetArgs),
    /// Print the version
    Version {
        /// Print the path of the executable instead
        #[arg(long)]
        path: bool,
    },
}

impl Command {
    /// The value in [`KubeconfigArgs`]. To kubectl, an empty value is the same as none.
    pub fn kubeconfig(&self) -> Option<&str> {
        let args = match self {
            Self::Login(args) => &args.kubeconfig,
            Self::Logout { kubeconfig, .. } => kubeconfig,
            Self::Status(args) => &args.kubeconfig,
            Self::Doctor(args) => &args.kubeconfig,
            Self::Lend(args) => &args.cluster.kubeconfig,
            Self::Sudo(args) => &args.cluster.kubeconfig,
            Self::Approve(args) => &args.cluster.kubeconfig,
            Self::Requests(args) => &args.cluster.kubeconfig,
            _ => return None,
        };
        args.path.as_deref().filter(|path| !path.is_empty())
    }

    /// Returns the command's name if a kubeconfig must not run it. A malicious kubeconfig could
    /// otherwise use these commands to trust an issuer, log the user out or revoke access.
    pub fn forbidden_in_kubeconfig(&self) -> Option<&'static str> {
        match self {
            Self::Setup(_) => Some("setup"),
            Self::Login(_) => Some("login"),
            Self::Logout { .. } => Some("logout"),
            Self::Ssh { .. } => Some("ssh"),
            Self::Lend(_) => Some("lend"),
            Self::Sudo(_) => Some("sudo"),
            Self::Approve(_) => Some("approve"),
            Self::Requests(_) => Some("requests"),
            Self::Status(_) => Some("status"),
            Self::Doctor(_) => Some("doctor"),
            Self::Revoke(_) => Some("revoke"),
            Self::Who(_) => Some("who"),
            Self::Unrevoke(_) => Some("unrevoke"),
            Self::Revocations(_) => Some("revocations"),
            Self::BreakGlass { command } => Some(command.name()),
            // `renew-streams` inherits the environment of `get-credential`, and can do nothing that
            // `get-credential` cannot.
            Self::GetCredential(_) | Self::RenewStreams(_) | Self::Version { .. } => None,
        }
    }
}

// This is not a global flag, because other processes recognize `lend` by its first argument.
#[derive(Clone, Debug, Default, Args)]
pub struct KubeconfigArgs {
    /// Path to the kubeconfig file
    #[arg(long = "kubeconfig", value_name = "FILE")]
    pub path: Option<String>,
}

/// The options that select an issuer and a profile. A kubeconfig may set them.
#[derive(Clone, Debug, Default, Args)]
pub struct TargetArgs {
    /// URL of the cluster's issuer
    #[arg(long, value_name = "URL")]
    pub issuer: Option<String>,
    /// PEM file with the CA that signed the issuer's serving certificate [default: the system's
    /// CAs]
    #[arg(long, value_name = "FILE")]
    pub issuer_ca: Option<PathBuf>,
    /// Profile to use, if you have several accounts [default: default]
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
}

impl TargetArgs {
    pub fn options(&self) -> TargetOptions {
        TargetOptions {
            issuer: self.issuer.clone(),
            issuer_ca: self.issuer_ca.clone(),
            profile: self.profile.clone(),
        }
    }
}

#[derive(Clone, Debug, Default, Args)]
pub struct GetCredentialArgs {
    #[command(flatten)]
    pub target: TargetArgs,
    /// Declare that the kubeconfig's server is the Gatepass gateway; the plugin then chooses a form
    /// of credential that the calling program supports
    #[arg(long)]
    pub gateway: bool,
    /// Print the credential in this form, regardless of the calling program
    #[arg(long, value_enum, value_name = "FORM")]
    pub credential: Option<CredentialForm>,
    /// The credential directory of `lend` or `sudo`, in the kubeconfig that they give Terraform
    // Not a variable, which the Node.js client would pass on to the entries that it runs later.
    #[arg(long, hide = true, value_name = "DIRECTORY")]
    pub scoped_dir: Option<PathBuf>,
}

/// Values of `get-credential --credential`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum CredentialForm {
    /// A certificate and a token bound to its key, so that connections survive renewals
    Both,
    /// Only the current certificate
    Certificate,
    /// Only a bearer token, if the gateway allows it
    Token,
}

#[derive(Clone, Debug, Default, Args)]
pub struct LoginArgs {
    /// URL of the cluster's issuer [default: the only trusted issuer, or else the current context's
    /// issuer]
    #[arg(value_name = "URL")]
    pub issuer: Option<String>,
    /// Log in to the cluster of this kubeconfig context, with its profile
    #[arg(
        long,
        value_name = "NAME",
        conflicts_with_all = ["issuer", "issuer_ca", "profile", "replaces"]
    )]
    pub context: Option<String>,
    #[command(flatten)]
    pub kubeconfig: KubeconfigArgs,
    /// PEM file with the CA that signed the issuer's serving certificate [default: the system's
    /// CAs]
    #[arg(long, value_name = "FILE")]
    pub issuer_ca: Option<PathBuf>,
    /// Profile to use, if you have several accounts [default: default]
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Identity provider to use, if the cluster has several
    #[arg(long, value_name = "URL")]
    pub idp: Option<String>,
    /// PEM file with the identity provider's CA [default: the system's CAs]
    #[arg(long, value_name = "FILE")]
    pub idp_ca: Option<PathBuf>,
    /// Program that opens the login page; it receives the URL as its only argument
    #[arg(long, value_name = "PROGRAM")]
    pub browser_command: Option<String>,
    /// Login flow [default: browser if one can be opened, otherwise device if the cluster supports
    /// it, otherwise paste]
    #[arg(long, value_enum, value_name = "FLOW")]
    pub flow: Option<LoginFlow>,
    /// The issuer's previous URL, if it has moved; the previous URL is then no longer trusted
    #[arg(long, value_name = "URL")]
    pub replaces: Option<String>,
}

impl LoginArgs {
    pub fn options(&self) -> LoginOptions {
        let flow = self.flow.map(|flow| match flow {
            LoginFlow::Browser => login::LoginFlow::Browser,
            LoginFlow::Paste => login::LoginFlow::Paste,
            LoginFlow::Device => login::LoginFlow::Device,
        });

        LoginOptions {
            issuer: self.issuer.clone(),
            idp: self.idp.clone(),
            keeps_client: true,
            idp_ca: self.idp_ca.clone(),
            browser_command: self.browser_command.clone(),
            flow,
            replaces: self.replaces.clone(),
        }
    }

    /// Returns the options that this command shares with `get-credential`.
    pub fn target(&self) -> TargetOptions {
        TargetOptions {
            issuer: self.issuer.clone(),
            issuer_ca: self.issuer_ca.clone(),
            profile: self.profile.clone(),
        }
    }
}

/// Values of `login --flow`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum LoginFlow {
    /// Use a browser on this machine
    Browser,
    /// Use a browser on any device, then paste the redirect URL into the terminal
    Paste,
    /// Enter a code in a browser on any device
    Device,
}

#[derive(Clone, Debug, Args)]
pub struct LogoutArgs {
    /// URL of a cluster's issuer; you are also logged out of all other clusters that use the same
    /// session
    #[arg(value_name = "URL")]
    pub issuer: Option<String>,
    /// Profile to use, if you have several accounts [default: default]
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Log out of all sessions in all profiles
    #[arg(long, conflicts_with_all = ["issuer", "profile"])]
    pub all: bool,
    /// Log out of this issuer in all profiles, and stop trusting it, even if it cannot be reached
    #[arg(long, requires = "issuer", conflicts_with_all = ["profile", "all", "context"])]
    pub forget: bool,
}

impl LogoutArgs {
    /// Returns the options that this command shares with `get-credential`.
    pub fn target(&self) -> TargetOptions {
        TargetOptions {
            issuer: self.issuer.clone(),
            issuer_ca: None,
            profile: self.profile.clone(),
        }
    }
}

#[derive(Clone, Debug, Args)]
pub struct SshArgs {
    /// Restrict the remote host to this issuer's cluster; can be repeated [default: all clusters
    /// that you allow]
    #[arg(long, value_name = "URL")]
    pub issuer: Vec<String>,
    /// Profile to use, if you have several accounts [default: default]
    #[arg(long, value_name = "NAME")]
    pub profile: Option<String>,
    /// Prompt again for the clusters that the remote host may use
    #[arg(long)]
    pub ask: bool,
    /// Confirm each certificate in an SSH_ASKPASS dialog, as `ssh-add -c` does
    #[arg(long)]
    pub confirm: bool,
    /// Restrictions on the host's access [default: your full permissions].
    #[command(flatten)]
    pub delegation: DelegationArgs,
    /// Arguments to pass to `ssh`
    #[arg(
        required = true,
        trailing_var_arg = true,
        allow_hyphen_values = true,
        value_name = "SSH_ARGS"
    )]
    pub arguments: Vec<OsString>,
}

#[derive(Clone, Debug, Args)]
pub struct StatusArgs {
    /// Show only the cluster and profile of this kubeconfig context [default: all]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    #[command(flatten)]
    pub kubeconfig: KubeconfigArgs,
    #[command(flatten)]
    pub format: FormatArgs,
}

#[derive(Clone, Debug, Args)]
pub struct DoctorArgs {
    /// Check only this kubeconfig context and its issuer [default: all contexts]
    #[arg(long, value_name = "NAME")]
    pub context: Option<String>,
    #[command(flatten)]
    pub kubeconfig: KubeconfigArgs,
    #[command(flatten)]
    pub format: FormatArgs,
}

/// The output option of `status` and `doctor`.
#[derive(Clone, Debug, Args)]
pub struct FormatArgs {
    /// Output format
    #[arg(short, long, value_enum, default_value_t = OutputFormat::Text)]
    pub output: OutputFormat,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum OutputFormat {
    /// Human-readable text
    Text,
    /// JSON
    Json,
    /// YAML
    Yaml,
}

#[cfg(test)]
mod tests {
    use clap::error::ErrorKind;

    use super::*;

    #[test]
    fn clap_definition_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn commands_for_one_cluster_take_context() {
        // `setup` creates the context, and break-glass has subcommands of its own.
        let exceptions = [
            "setup",
            "break-glass",
            "get-credential",
            "renew-streams",
            "version",
        ];
        for command in Cli::command().get_subcommands() {
            let name = command.get_name();
            let takes_context = command
                .get_arguments()
                .any(|arg| arg.get_long() == Some("context"));
            assert_ne!(takes_context, exceptions.contains(&name), "{name}");
        }
    }

    #[test]
    fn get_credential_rejects_unsafe_flags() {
        for flag in [
            "--browser-command=x",
            "--flow=paste",
            "--idp-ca=x",
            "--idp=x",
            "--replaces=x",
            "--store=file",
            "-v",
        ] {
            let args = ["kubectl-gatepass", "get-credential", flag];
            let kind = Cli::try_parse_from(args).err().map(|error| error.kind());
            assert_eq!(
                kind,
                Some(clap::error::ErrorKind::UnknownArgument),
                "{flag}"
            );
            assert!(
                parse_get_credential(&args.map(OsString::from)[1..]).is_none(),
                "{flag}"
            );
        }
    }

    #[test]
    fn forget_takes_only_a_url() {
        let is_valid = |args: &[&str]| {
            let command = ["kubectl-gatepass", "logout", "--forget"];
            Cli::try_parse_from(command.iter().chain(args)).is_ok()
        };

        assert!(is_valid(&["https://i"]));
        for args in [
            &[][..],
            &["--all"],
            &["--context=c"],
            &["https://i", "--profile=p"],
        ] {
            assert!(!is_valid(args), "{args:?}");
        }
    }

    #[test]
    fn unknown_flag_before_the_program_of_lend_is_a_usage_error() {
        for args in [
            "--contxt staging -- true",
            "--contxt=a true",
            "-x true",
            "-A",
        ] {
            let line = format!("kubectl-gatepass lend --read {args}");

            let error = Cli::try_parse_from(line.split(' ')).unwrap_err();

            assert_eq!(error.kind(), ErrorKind::UnknownArgument, "{args}");
        }
    }

    #[test]
    fn flags_after_the_program_of_lend_belong_to_the_program() {
        for args in [
            "kubectl --kubeconfig f -n shop --help",
            "kubectl -A -- ls -l",
            "env -- true",
            "-- -program --context c",
        ] {
            let line = format!("kubectl-gatepass lend --read {args}");

            let Command::Lend(lend) = Cli::try_parse_from(line.split(' ')).unwrap().command else {
                panic!("not a lend command")
            };

            let program: Vec<_> = args.trim_start_matches("-- ").split(' ').collect();
            assert_eq!(lend.program, program);
        }
    }

    #[test]
    fn passes_trailing_arguments_to_ssh() {
        for ssh_args in [
            &["-p", "22", "host", "--ask"][..],
            &["host", "--confirm", "-v"],
            &["-v", "--", "host"],
        ] {
            let args = ["kubectl-gatepass", "ssh", "--ask", "--issuer=https://i"];
            let parsed = Cli::parse_from(args.iter().chain(ssh_args)).command;
            let Command::Ssh { args: parsed, .. } = parsed else {
                panic!("{parsed:?}")
            };
            assert!(parsed.ask && !parsed.confirm && parsed.issuer == ["https://i"]);
            assert_eq!(parsed.arguments, ssh_args);
        }
    }

    #[test]
    fn fast_path_matches_full_parser() {
        let args = [
            "kubectl-gatepass",
            "get-credential",
            "--issuer=https://i",
            "--issuer-ca",
            "ca.crt",
            "--profile",
            "work",
            "--gateway",
            "--credential=certificate",
        ];
        let parsed =
            Command::GetCredential(parse_get_credential(&args.map(OsString::from)[1..]).unwrap());
        assert_eq!(
            format!("{parsed:?}"),
            format!("{:?}", Cli::parse_from(args).command)
        );
        for extra_arg in ["--help", "-h", "extra"] {
            let args = ["kubectl-gatepass", "get-credential", extra_arg];
            assert!(
                parse_get_credential(&args.map(OsString::from)[1..]).is_none(),
                "{extra_arg}"
            );
        }
    }
}
