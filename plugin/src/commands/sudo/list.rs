//! `requests`: lists pending and past `sudo` requests.

use std::io::Write;

use gatepass_api::sudo::{Action, SudoRequest};

use super::call::call;
use crate::{
    auth::renewal::require_scope,
    cli::OutputFormat,
    commands::scoped::gateway::Gateway,
    error::Error,
    output::{print, table},
};

/// Prints the user's own requests, and those for roles that the user may approve.
pub async fn list(output: OutputFormat, gateway: &Gateway<'_>, out: &mut impl Write) -> Result<(), Error> {
    require_scope(&gateway.context, &gateway.issuer, "sudo").await?;
    let requests: Vec<SudoRequest> = call(gateway, &Action::List).await?;
    if requests.is_empty() && output == OutputFormat::Text {
        gateway
            .context
            .say("you have no requests, and there are none for you to approve");
        return Ok(());
    }
    let header = ["ID", "REQUESTED", "USER", "ROLE", "FOR", "STATE", "BY", "REASON"];
    // Print the newest request last, next to the prompt.
    let rows = requests.iter().rev().cloned().map(|request| {
        let decided_by = request.denied_by.unwrap_or(request.approved_by.join(","));
        let (duration, terms) = (request.terms.duration(), request.terms);
        [
            request.id,
            request.asked,
            terms.user,
            terms.role,
            duration,
            request.state.as_str().into(),
            decided_by,
            terms.reason,
        ]
    });
    print(output, &requests, out, |out| table(header, rows, out))
}
