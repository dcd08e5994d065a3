//! `who` in many contexts.

use std::io::{self, Write};

use gatepass_api::path;
use gatepass_api::people::Activity;
use gatepass_client::error::Error;
use gatepass_client::os::terminal::Ui;
use gatepass_client::text::escape::Escaped;

use super::{
    CUT_HEADER, REFUSAL_HEADER, RESTART_NOTE, SESSION_HEADER, WIDE_SESSION_HEADER, cut_cells,
    further_table, refusal_cells, select, session_cells, shows_groups, wide_session_cells,
};
use crate::cli::WhoArgs;
use crate::command_line::CommandLine;
use crate::fleet;
use crate::fleet::receipt::{Outcome, Receipt, Reply, Row, items_by_cluster, print_failures};
use crate::kubernetes::api::{Api, ApiError};
use crate::output::{prepend, table};
use crate::system::System;

pub fn who(command: &WhoArgs, system: &System<'_>, out: &mut impl Write) -> Result<(), Error> {
    let list = async |api: &Api| list_users(api, command).await;
    let results = fleet::run(system, &command.selection, &command.connection, list)?;

    let receipt = Receipt::new(
        CommandLine::new("who").arguments(command.user.as_slice()),
        &command.connection,
        command.output.into(),
        results,
    );
    receipt.print(system.ui, out, |rows, out| {
        note_start_times(rows, system.ui);
        print_user_tables(rows, command, out)
    })
}

fn note_start_times(rows: &[Row<Activity>], ui: &dyn Ui) {
    let line = |row: &Row<Activity>| {
        let started = &row.reply.details.as_ref()?.started;
        let times = Escaped(started.join(", "));
        (!started.is_empty()).then(|| format!("\n  {}: {times}", Escaped(&row.cluster)))
    };

    let lines: String = rows.iter().filter_map(line).collect();
    if !lines.is_empty() {
        ui.say(&format!(
            "kubectl-gatepass: {RESTART_NOTE}. The replicas started at these times:{lines}"
        ));
    }
}

async fn list_users(api: &Api, command: &WhoArgs) -> Result<Reply<Activity>, ApiError> {
    if api.is_direct {
        let message = "only a gateway can list active users, but this context connects directly to \
            the API server";
        return Ok(Reply::failure(Outcome::Failed, message.into(), None));
    }

    let active_users = select(api.get(path::PEOPLE).await?, command);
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
    command: &WhoArgs,
    out: &mut impl Write,
) -> io::Result<()> {
    let sessions = items_by_cluster(rows, |users| &users.sessions);
    if shows_groups(command) {
        let cells = sessions.map(|(cluster, it)| prepend(cluster, wide_session_cells(it)));
        table::<8>(prepend("CLUSTER", WIDE_SESSION_HEADER), cells, out)?;
    } else {
        let cells = sessions.map(|(cluster, it)| prepend(cluster, session_cells(it)));
        table::<6>(prepend("CLUSTER", SESSION_HEADER), cells, out)?;
    }

    let refusals = items_by_cluster(rows, |users| &users.refused);
    let cells = refusals.map(|(cluster, it)| prepend(cluster, refusal_cells(it)));
    further_table::<5>(prepend("CLUSTER", REFUSAL_HEADER), cells, out)?;

    let cuts = items_by_cluster(rows, |users| &users.cuts);
    let cells = cuts.map(|(cluster, it)| prepend(cluster, cut_cells(it)));
    further_table::<5>(prepend("CLUSTER", CUT_HEADER), cells, out)?;

    print_failures(rows, out)
}
