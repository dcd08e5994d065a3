//! `who` in many contexts.

use std::io::{self, Write};

use gatepass_api::path;
use gatepass_api::people::Activity;
use gatepass_client::error::Error;

use super::{
    REFUSAL_HEADER, SESSION_HEADER, WIDE_SESSION_HEADER, refusal_cells, session_cells,
    wide_session_cells,
};
use crate::cli::{WhoArgs, WhoFormat};
use crate::command_line::CommandLine;
use crate::fleet;
use crate::fleet::receipt::{Outcome, Receipt, Reply, Row, items_by_cluster, print_failures};
use crate::kubernetes::api::{Api, ApiError};
use crate::output::{prepend, table};
use crate::system::System;

pub fn who(command: &WhoArgs, system: &System<'_>, out: &mut impl Write) -> Result<(), Error> {
    let results = fleet::run(system, &command.selection, &command.connection, list_users)?;

    let receipt = Receipt::new(
        CommandLine::new("who"),
        &command.connection,
        command.output.into(),
        results,
    );
    receipt.print(system.ui, out, |rows, out| {
        print_user_tables(rows, command.output, out)
    })
}

async fn list_users(api: &Api) -> Result<Reply<Activity>, ApiError> {
    if api.is_direct {
        let message = "only a gateway can list active users, but this context connects directly to \
            the API server";
        return Ok(Reply::failure(Outcome::Failed, message.into(), None));
    }

    let active_users: Activity = api.get(path::PEOPLE).await?;
    let missing_replicas = active_users.missing.join("; ");
    let mut reply = Reply::new(Outcome::Listed, active_users);
    if !missing_replicas.is_empty() {
        reply.outcome = Outcome::Incomplete;
        reply.message = Some(format!(
            "a gateway replica did not respond, so its users are not listed: {missing_replicas}"
        ));
    }
    Ok(reply)
}

fn print_user_tables(
    rows: &[Row<Activity>],
    format: WhoFormat,
    out: &mut impl Write,
) -> io::Result<()> {
    let sessions = items_by_cluster(rows, |users| &users.sessions);
    if format == WhoFormat::Wide {
        let cells = sessions.map(|(cluster, it)| prepend(cluster, wide_session_cells(it)));
        table::<7>(prepend("CLUSTER", WIDE_SESSION_HEADER), cells, out)?;
    } else {
        let cells = sessions.map(|(cluster, it)| prepend(cluster, session_cells(it)));
        table::<6>(prepend("CLUSTER", SESSION_HEADER), cells, out)?;
    }

    let mut refusals = items_by_cluster(rows, |users| &users.refused)
        .map(|(cluster, refusal)| prepend(cluster, refusal_cells(refusal)))
        .peekable();
    if refusals.peek().is_some() {
        writeln!(out)?;
        table::<5>(prepend("CLUSTER", REFUSAL_HEADER), refusals, out)?;
    }

    print_failures(rows, out)
}
