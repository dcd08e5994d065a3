//! `requests`: lists pending and past `sudo` requests.

use std::io::Write;

use gatepass_api::sudo::{Action, NO_ROLES, SudoRequest};
use gatepass_client::auth::batch::Batch;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::exchange::require_scope;
use gatepass_client::auth::login::ensure_trusted;
use gatepass_client::auth::renewal::with_session;
use gatepass_client::error::Error;
use gatepass_client::issuer::IssuerError;
use gatepass_client::session::Session;

use super::call::{call, send, without_generic_hint};
use crate::cli::OutputFormat;
use crate::output::{print, table};
use crate::scoped::gateway::Gateway;

pub const HEADER: [&str; 8] = [
    "ID",
    "REQUESTED",
    "USER",
    "ROLE",
    "FOR",
    "STATE",
    "BY",
    "REASON",
];

/// Prints the user's own requests, and those for roles that the user may approve.
pub async fn list(
    output: OutputFormat,
    gateway: &Gateway<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    require_scope(&gateway.context, "sudo").await?;
    let requests: Vec<SudoRequest> = call(gateway, &Action::List).await?;
    if requests.is_empty() && output == OutputFormat::Text {
        gateway
            .context
            .say("you have no requests, and there are none for you to approve");
        return Ok(());
    }

    // Print the newest request last, next to the prompt.
    let rows = requests.iter().rev().map(cells);
    print(output, &requests, out, |out| table(HEADER, rows, out))
}

pub fn cells(request: &SudoRequest) -> [String; 8] {
    let request = request.clone();
    let duration = request.terms.duration();
    [
        request.id,
        request.asked,
        request.terms.user,
        request.terms.role,
        duration,
        request.state.as_str().into(),
        request.denied_by.unwrap_or(request.approved_by.join(",")),
        request.terms.reason,
    ]
}

/// Fetches the requests of one of many clusters, without starting a login. A cluster without `sudo`
/// has none.
pub async fn fetch(ctx: &AuthContext<'_>, batch: &Batch) -> Result<Vec<SudoRequest>, Error> {
    match try_fetch(ctx, batch).await {
        // A gateway advertises `sudo` even without roles.
        Err(Error::Issuer(IssuerError::Refused(refusal)))
            if refusal.problem.detail.starts_with(NO_ROLES) =>
        {
            Ok(Vec::new())
        }
        result => result.map_err(without_generic_hint),
    }
}

async fn try_fetch(ctx: &AuthContext<'_>, batch: &Batch) -> Result<Vec<SudoRequest>, Error> {
    let (ref ctx, shared_session) = match batch.session(ctx).await? {
        Some((ctx, session)) => (ctx, Some(session)),
        None => (ensure_trusted(ctx).await?, None),
    };

    let (info, _) = ctx.client()?.cluster().await?;
    if !info.purposes.iter().any(|scope| scope == "sudo") {
        return Ok(Vec::new());
    }

    let request = async |session: &Session| send(ctx, session, &Action::List, None).await;
    if let Some(session) = &shared_session {
        match request(session).await {
            Err(Error::Issuer(error)) if Batch::needs_standard_renewal(&error) => {}
            result => return result,
        }
    }
    with_session(ctx, request).await
}
