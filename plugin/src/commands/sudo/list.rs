//! `requests`: lists pending and past `sudo` requests.

use std::io::Write;

use gatepass_api::sudo::{Action, NO_ROLES, SudoRequest};
use gatepass_client::auth::batch::Batch;
use gatepass_client::auth::context::AuthContext;
use gatepass_client::auth::credential_renewal::with_session;
use gatepass_client::auth::exchange::require_scope;
use gatepass_client::auth::login::ensure_trusted;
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
        // A gateway advertises `sudo` even without roles. The code does not tell that from a
        // missing CRD, which must be reported.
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::output::{at_common_widths, format_table, prepend};

    fn request(id: &str, user: &str, state: &str, approved_by: &[&str]) -> SudoRequest {
        let request = json!({
            "id": id,
            "user": user,
            "session": "s",
            "role": "admin",
            "reason": "INC-4711",
            "seconds": 1800,
            "state": state,
            "asked": "2027-01-01T09:15:00Z",
            "approvers": ["sre"],
            "needed": 1,
            "approvedBy": approved_by,
        });
        serde_json::from_value(request).unwrap()
    }

    #[test]
    fn each_row_names_its_user() {
        let requests = [
            request(
                "dczauuva",
                "bob@example.com",
                "granted",
                &["erin.miller@example.com"],
            ),
            request("q7vmx2ka", "jonathan.baker@example.com", "waiting", &[]),
        ];
        let rows = || requests.iter().map(cells);

        let one_cluster = at_common_widths(|screen| format_table(HEADER, rows(), screen));
        let fleet = at_common_widths(|screen| {
            let rows = rows().map(|row| prepend("prod-eu-west-1".into(), row));
            format_table::<9>(prepend("CLUSTER", HEADER), rows, screen)
        });

        insta::assert_snapshot!("one_cluster", one_cluster);
        insta::assert_snapshot!("fleet", fleet);
    }
}
