//! `approve`: an approver reviews a `sudo` request and approves or denies it.

use gatepass_api::sudo::{Action, State, SudoRequest};
use gatepass_client::auth::exchange::require_scope;
use gatepass_client::config::settings::Environment;
use gatepass_client::error::Error;
use gatepass_client::os::platform::{drain_input, stdin_lines};
use gatepass_client::os::terminal::dialog;
use gatepass_client::text::escape::Escaped;

use super::call::{SudoError, call, call_with_confirmation};
use crate::scoped::ancestor;
use crate::scoped::gateway::Gateway;

/// Shows the request, prompts the approver, and sends the decision to the issuer.
pub async fn approve(id: &str, gateway: &Gateway<'_>, env: &Environment) -> Result<(), Error> {
    let ctx = &gateway.context;
    let id = id.trim().to_lowercase();
    ancestor::refuse_under_lend(env)?;
    require_scope(ctx, "sudo").await?;

    let approve = Action::Approve(id.clone());
    let request: SudoRequest = call(gateway, &approve).await?;

    let terms = &request.terms;
    let user = Escaped(&terms.user);
    let role = Escaped(&terms.role);
    let duration = terms.duration();
    let cluster = Escaped(&gateway.context.pins.cluster_name);
    ctx.say(&format!(
        "{user} made this request at {}, with the reason:\n  {}",
        Escaped(&request.asked),
        Escaped(&terms.reason)
    ));

    // Print the user, role, cluster and duration last, because the requester could write a reason
    // that imitates them.
    let question = format!(
        "{user} requests the role {role} in cluster {cluster} for {duration}. Answering no denies \
         the request. Approve?"
    );
    if !prompt_approval(&question)? {
        call::<SudoRequest>(gateway, &Action::Deny(id)).await?;
        ctx.say(&format!("you denied the request from {user}"));
        return Ok(());
    }

    let response =
        call_with_confirmation(gateway, &approve, &request, "again, to approve the request")
            .await?;
    ctx.say(&match response.state {
        State::Granted => format!("approved: {user} has the role {role} for {duration}"),
        _ => format!(
            "your approval is recorded; {user} needs {} approvals in total",
            response.needed
        ),
    });
    Ok(())
}

fn prompt_approval(question: &str) -> Result<bool, SudoError> {
    // Discard pending input. Approvers paste this command from a chat message, and the requester
    // could add `yes` on the next line.
    let mut lines = stdin_lines();
    drain_input(&mut *lines);

    dialog::write(&format!("{question} [yes/no] "));
    dialog::reveal();

    let mut response = String::new();
    let _ = lines.input().read_line(&mut response);

    match response.trim().to_lowercase().as_str() {
        "yes" | "y" => Ok(true),
        "no" | "n" => Ok(false),
        _ => Err(SudoError::NoAnswer),
    }
}
