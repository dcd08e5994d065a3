//! `sudo`: runs a program with an elevated role. The user gives a reason and re-authenticates, and
//! approval may be required.
//!
//! The gateway token exists only in the program's credential directory, so kubectl in other
//! terminals keeps the user's normal permissions.

mod approve;
mod call;
mod context;
pub mod fleet;
mod list;

use std::time::Duration;

pub use approve::approve;
use call::{SudoError, call, call_with_confirmation, without_generic_hint};
pub use context::approval_context;
use gatepass_api::sudo::{Action, State, SudoRequest, Wish};
use gatepass_api::{CertificateResponse, path};
use gatepass_client::auth::exchange::{Scope, require_scope};
use gatepass_client::config::settings::Environment;
use gatepass_client::error::Error;
use gatepass_client::keys::{CredentialKey, sha256_base64url};
use gatepass_client::os::clock::sleep;
use gatepass_client::os::platform::Signals;
use gatepass_client::text::escape::{Escaped, argument};
use gatepass_terminal::wait;
pub use list::list;
use tokio::time::{Instant, sleep_until, timeout};

use crate::cli::SudoArgs;
use crate::output::time_of_day;
use crate::scoped::ancestor;
use crate::scoped::credential_dir::{AccessKind, CredentialDir, KubeconfigSpec};
use crate::scoped::gateway::Gateway;
use crate::scoped::program::{Program, ProgramError, unless_interrupted};

/// Minimum interval between polls. The issuer usually holds each request open for longer.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long to keep retrying during an issuer outage while waiting for approval.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(120);

/// Requests the role, waits for approval, runs the program, and then revokes the role.
pub async fn sudo(
    command: &SudoArgs,
    gateway: &Gateway<'_>,
    env: &Environment,
) -> Result<(), Error> {
    ancestor::refuse_under_lend(env)?;
    let program = match command.program.split_first() {
        Some((program, arguments)) => Program::find(program, arguments, env)?,
        None => Program::shell(env)?,
    };
    require_scope(&gateway.context, "sudo").await?;

    let key = CredentialKey::generate()?;
    let action = Action::Ask(Wish {
        role: command.role.clone(),
        reason: command
            .reason
            .split_whitespace()
            .collect::<Vec<_>>()
            .join(" "),
        seconds: command
            .time
            .map(|time| time.whole_seconds().try_into().unwrap_or(u32::MAX)),
        key: sha256_base64url(key.public_point()),
    });

    let draft: SudoRequest = call(gateway, &action).await?;
    let login_reason = format!("again, to request the role {}", Escaped(&draft.terms.role));
    let mut request = call_with_confirmation(gateway, &action, &draft, &login_reason).await?;

    let mut signals = Signals::listen().map_err(ProgramError::from)?;
    let run_elevated = async {
        let credential_dir = CredentialDir::new(env)?;
        let issued =
            unless_interrupted(&mut signals, wait_for_token(gateway, &mut request, &key)).await?;

        let role = Escaped(&request.terms.role);
        let kubeconfig = KubeconfigSpec {
            kind: AccessKind::Role,
            source: gateway.source,
            cluster: gateway.cluster,
            name: &format!("sudo-{role}@{}", gateway.source.name),
            namespace: None,
            is_for_container: false,
        };
        credential_dir.write_all(&kubeconfig, &key, &issued)?;

        let expiry = gateway.local_time(&issued.not_after)?;
        let approved_by = match request.approved_by.as_slice() {
            [] => String::new(),
            names => format!("approved by {}: ", Escaped(names.join(" and "))),
        };
        let ctx = &gateway.context;
        let cluster = Escaped(&gateway.context.pins.cluster_name);
        let program_name = program.name();
        ctx.say(&format!(
            "{approved_by}you have the role {role} in cluster {cluster} until {}, or until \
             {program_name} exits",
            time_of_day(expiry)
        ));

        let announce_expiry = async {
            sleep(ctx.clock, expiry - ctx.clock.now()).await;
            ctx.say(&format!(
                "the role {role} has expired; exit {program_name} to continue with your normal \
                 permissions"
            ));
        };
        program
            .run(
                gateway,
                &credential_dir,
                &kubeconfig,
                &mut signals,
                announce_expiry,
            )
            .await
    };
    let outcome = run_elevated.await;

    match request.state {
        // Ignore a failure to withdraw the request: it expires on its own, and cannot be used after
        // this command discards its key.
        State::Waiting => {
            let _ = timeout(
                gateway.cleanup_timeout(),
                call::withdraw(gateway, &request.id),
            )
            .await;
        }
        State::Granted => gateway.revoke(&request.terms.session).await,
        State::Denied | State::Expired | State::Ended | State::Withdrawn | State::Unknown => {}
    }
    outcome
}

/// Polls the issuer, updating `request`, until the approvers have decided. Returns the gateway
/// token if the role was granted.
async fn wait_for_token(
    gateway: &Gateway<'_>,
    request: &mut SudoRequest,
    key: &CredentialKey,
) -> Result<CertificateResponse, Error> {
    if request.state == State::Waiting {
        announce_request(gateway, request);
    }

    let issuer = gateway.context.client()?;
    let ticket = request.ticket.clone();
    let mut last_response = Instant::now();
    let mut next_poll = last_response;
    while request.state == State::Waiting {
        // The issuer holds each poll open, which does not make it slow.
        let _pause = wait::pause_notices();
        sleep_until(next_poll).await;
        next_poll = Instant::now() + POLL_INTERVAL;
        match issuer.wait_for_sudo_decision(&ticket).await {
            Ok(updated_request) => {
                *request = updated_request;
                last_response = Instant::now();
            }
            Err(error) if !error.is_permanent() && last_response.elapsed() < OUTAGE_TIMEOUT => {}
            Err(error) => return Err(without_generic_hint(error.into())),
        }
    }

    let error = match request.state {
        State::Granted => {
            return gateway
                .issue_token(key, Scope::Elevated(&request.id))
                .await
                .map_err(without_generic_hint);
        }
        State::Denied => SudoError::Denied(request.denied_by.clone().unwrap_or_default()),
        State::Expired => SudoError::Expired,
        State::Unknown => SudoError::PluginTooOld,
        State::Waiting | State::Ended | State::Withdrawn => SudoError::Withdrawn,
    };
    Err(error.into())
}

/// Tells the user what to send to the approvers.
fn announce_request(gateway: &Gateway<'_>, request: &SudoRequest) {
    let issuer = gateway.context.issuer;
    let id = Escaped(&request.id);
    let link = format!("\nor this link:\n  {issuer}{}{id}", path::APPROVE);
    let approval_count = match request.needed {
        1 => "1 approval".into(),
        count => format!("{count} approvals"),
    };

    gateway.context.prompt(&format!(
        "waiting for {approval_count} from the group {} (up to an hour; Ctrl-C cancels). Send the \
         approvers this command:\
         \n  kubectl gatepass approve {id} --issuer {}{}",
        Escaped(request.approvers.join(" or ")),
        argument(issuer.as_str(), "URL"),
        if request.has_page { &link } else { "" },
    ));
}
