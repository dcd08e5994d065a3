//! `who` in many contexts.

use std::io::{self, Write};

use gatepass_api::path;
use gatepass_api::people::Activity;
use gatepass_client::error::Error;

use crate::cli::WhoArgs;
use crate::command_line::CommandLine;
use crate::fleet;
use crate::fleet::receipt::{Outcome, Receipt, Reply, Row, items_by_cluster, print_failures};
use crate::kubernetes::api::{Api, ApiError};
use crate::output::table;
use crate::system::System;

pub fn who(command: &WhoArgs, system: &System<'_>, out: &mut impl Write) -> Result<(), Error> {
    let results = fleet::run(system, &command.selection, &command.connection, list_users)?;

    let receipt = Receipt::new(
        CommandLine::new("who"),
        &command.connection,
        command.output,
        results,
    );
    receipt.print(system.ui, out, print_user_tables)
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

fn print_user_tables(rows: &[Row<Activity>], out: &mut impl Write) -> io::Result<()> {
    let sessions = items_by_cluster(rows, |users| &users.sessions).map(|(cluster, session)| {
        let open_requests = session.open_in_words();
        let session = session.clone();
        [
            cluster,
            session.user,
            session.by,
            session.since,
            session.from.join(","),
            open_requests,
        ]
    });
    table(
        ["CLUSTER", "USER", "BY", "SINCE", "FROM", "OPEN"],
        sessions,
        out,
    )?;

    let refused = items_by_cluster(rows, |users| &users.refused).map(|(cluster, refused)| {
        let refused = refused.clone();
        [
            cluster,
            refused.user,
            refused.time,
            refused.from,
            refused.why,
        ]
    });
    let mut refused = refused.peekable();
    if refused.peek().is_some() {
        writeln!(out)?;
        table(["CLUSTER", "REFUSED", "WHEN", "FROM", "WHY"], refused, out)?;
    }

    print_failures(rows, out)
}
