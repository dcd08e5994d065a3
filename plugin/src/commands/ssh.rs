//! `ssh`: runs ssh and serves the host's requests until ssh exits. This is the client side of
//! [`crate::credential::forwarding`].

mod forwarder;

use std::cell::RefCell;
use std::env::temp_dir;
use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::process::Stdio;

use forwarder::{AllowedIssuer, Forwarder};
use gatepass_client::config::settings::{Environment, IssuerUrl, TargetOptions};
use gatepass_client::config::trusted_issuers::{TrustError, TrustedIssuersFile};
use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::{Terminal, Ui};
use gatepass_client::text::escape::Escaped;
use tokio::process::Command;
use tokio::sync::RwLock;

use crate::cli::SshArgs;
use crate::credential::forwarding::error::SshError;
use crate::kubernetes::context::Contexts;
use crate::scoped::ancestor;
use crate::scoped::program::propagate_exit;
use crate::system::System;

/// The program that `ssh-add -c` uses if `SSH_ASKPASS` is not set.
const DEFAULT_ASKPASS: &str = "/usr/bin/ssh-askpass";

/// Runs ssh with the user's arguments and propagates its exit code.
pub fn ssh(command: &SshArgs, contexts: &Contexts, system: &System<'_>) -> Result<(), Error> {
    ancestor::refuse_under_lend(system.env)?;
    let ui = Terminal {
        interactive: io::stdin().is_terminal(),
        ..Terminal::INTERACTIVE
    };

    block_on(async {
        let host = resolve_host(&command.arguments).await?;
        let askpass = if command.confirm {
            Some(find_askpass(system.env)?)
        } else {
            None
        };

        let load_settings = |issuer: Option<String>| {
            let target = TargetOptions {
                issuer,
                issuer_ca: None,
                profile: command.profile.clone(),
            };
            system.read_settings(&target)
        };

        let base_settings = load_settings(None)?;
        let trusted = TrustedIssuersFile::new(system.paths.state_dir());
        let allowed_urls = allowed_issuers(command, &base_settings.profile, &host, &trusted, &ui)?;
        let allowed = allowed_urls.into_iter().map(|url| {
            Ok::<_, Error>(AllowedIssuer {
                settings: load_settings(Some(url))?,
                ..AllowedIssuer::default()
            })
        });

        command.delegation.check()?;
        let mut namespaces = command.delegation.namespace.clone();
        namespaces.sort();
        let forwarder = Forwarder {
            lease_name: format!(
                "{host} read={} {}",
                command.delegation.read,
                namespaces.join(",")
            ),
            host,
            contexts,
            system,
            store: base_settings.store(&system.paths)?,
            allowed_issuers: allowed.collect::<Result<_, _>>()?,
            askpass,
            read_scope: command.delegation.read.then(|| {
                (
                    command.delegation.clone(),
                    system.clock.now() + command.delegation.time,
                )
            }),
            issued_counts: RefCell::default(),
            renewals: RwLock::default(),
        };

        // Prefer a private directory, because /tmp is shared on Linux. With connection sharing
        // (ControlMaster), ssh keeps forwarding to the socket's path after the socket is deleted,
        // and another user could create a new socket there.
        let runtime_dir = system
            .env
            .var("XDG_RUNTIME_DIR")
            .map_or_else(temp_dir, PathBuf::from);
        let status = forwarder.serve(&runtime_dir, &command.arguments).await?;

        forwarder.report_issued(&ui);
        propagate_exit(status)
    })?
}

fn find_askpass(env: &Environment) -> Result<OsString, SshError> {
    match env.var("SSH_ASKPASS") {
        Some(program) => Ok(program.into()),
        None if Path::new(DEFAULT_ASKPASS).exists() => Ok(DEFAULT_ASKPASS.into()),
        None => Err(SshError::NoAskpass),
    }
}

/// The account and host that ssh would connect to, given its arguments and configuration files.
async fn resolve_host(arguments: &[OsString]) -> Result<String, Error> {
    let mut ssh = Command::new("ssh");
    ssh.arg("-G").args(arguments).stderr(Stdio::inherit());
    let output = ssh.output().await.map_err(SshError::NoSsh)?;
    propagate_exit(output.status)?;

    let text = String::from_utf8_lossy(&output.stdout);
    let value = |name| text.lines().find_map(|line| line.strip_prefix(name));
    let (Some(user), Some(host), Some(port)) = (value("user "), value("hostname "), value("port "))
    else {
        return Err(SshError::NoHost.into());
    };

    let address = match port {
        "22" => format!("{user}@{host}"),
        port => format!("{user}@{host}:{port}"),
    };

    // Include the alias, because different tunnels and virtual machines reuse addresses such as
    // 127.0.0.1:2222. OpenSSH before 9.2 does not report it.
    Ok(match value("host ").filter(|alias| *alias != host) {
        Some(alias) => format!("{address}({alias})"),
        None => address,
    })
}

/// The issuers that the host may use with this profile. Prompts the user for each issuer that has
/// no recorded decision.
fn allowed_issuers(
    command: &SshArgs,
    profile: &str,
    host: &str,
    file: &TrustedIssuersFile,
    ui: &dyn Ui,
) -> Result<Vec<String>, Error> {
    let mut issuers = file.all()?;
    let requested_urls = command
        .issuer
        .iter()
        .map(|url| IssuerUrl::parse(url))
        .collect::<Result<Vec<_>, _>>()?;

    // Fail now. Otherwise the mistake would only show up on the host, as a denied request.
    let is_unknown = |url: &&IssuerUrl| issuers.iter().all(|issuer| issuer.url != url.as_str());
    if let Some(unknown) = requested_urls.iter().find(is_unknown) {
        return Err(TrustError::NotTrusted(unknown.clone()).into());
    }

    issuers.retain(|issuer| {
        requested_urls.is_empty() || requested_urls.iter().any(|url| url.as_str() == issuer.url)
    });

    let mut allowed = Vec::new();
    let decision_key = format!("{host} {profile}");
    let profile_note = match profile {
        "default" => String::new(),
        _ => format!(" with your profile {profile}"),
    };

    for issuer in issuers {
        // A stored decision may lack the profile. Such a denial always applies. An approval applies
        // only if this is the user's only profile, because it may have been meant for another.
        let legacy_decision = issuer
            .hosts
            .get(host)
            .filter(|is_allowed| !**is_allowed || issuer.profiles().eq([profile]));
        let is_allowed = match issuer.hosts.get(&decision_key).or(legacy_decision) {
            Some(decision) if !command.ask => *decision,
            // The user cannot be prompted now. Record nothing, so that the next command prompts.
            _ if !ui.interactive() => false,
            _ => {
                let decision = ui.confirm(&format!(
                    "Allow {} to use your access to cluster {}{profile_note} while you are \
                     connected? Anyone who shares that account or has root on that host could also \
                     use it.",
                    Escaped(host),
                    Escaped(&issuer.cluster_name),
                ));
                file.update(&issuer.url, |trusted| {
                    trusted.hosts.extend([(decision_key.clone(), decision)])
                })?;
                decision
            }
        };
        if is_allowed {
            allowed.push(issuer.url);
        }
    }

    Ok(allowed)
}

#[cfg(test)]
mod tests;
