//! `revocations` in many contexts.

use std::io::{self, Write};

use gatepass_api::pruned::PrunedJson;
use gatepass_api::revocation::stored::{StoredRevocation, VerbatimMembers};
use gatepass_client::error::Error;
use gatepass_terminal::Screen;
use serde::Serialize;
use serde_json::Value;

use crate::cli::RevocationsArgs;
use crate::command_line::CommandLine;
use crate::commands::revocation::overview;
use crate::commands::revocation::store::ObjectList;
use crate::fleet;
use crate::fleet::receipt::{
    Outcome, Receipt, Reply, Row, items_by_cluster, output_format, print_failures,
};
use crate::kubernetes::api::{Api, ApiError, revocations_path};
use crate::output::table;
use crate::system::System;

#[derive(Serialize)]
struct Revocations {
    /// The whole objects, so that they are printed with every field that kubectl shows.
    revocations: Vec<Value>,
}

pub fn revocations(
    command: &RevocationsArgs,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let output = output_format(command.output.as_deref())?;
    let results = fleet::run(
        system,
        &command.selection,
        &command.connection,
        list_revocations,
    )?;

    let receipt = Receipt::new(
        CommandLine::new("revocations"),
        &command.connection,
        output,
        results,
    );
    let Some(screen) = Screen::stdout() else {
        return receipt.print(system.ui, out, print_revocation_table);
    };

    receipt.print(system.ui, out, |rows, out| {
        if rows.iter().any(|row| row.reply.outcome == Outcome::Listed) {
            let objects = items_by_cluster(rows, |listed| &listed.revocations)
                .map(|(cluster, item)| (Some(cluster), StoredRevocation::from_object(item)));
            let table = overview::render(objects, system.clock.now(), screen);
            write!(out, "{table}")?;
        }
        print_failures(rows, out)
    })
}

async fn list_revocations(api: &Api) -> Result<Reply<Revocations>, ApiError> {
    let ObjectList { items } = api.get(&revocations_path("")).await?;
    let revocations = items.into_iter().map(|PrunedJson(item)| item).collect();
    Ok(Reply::new(Outcome::Listed, Revocations { revocations }))
}

fn print_revocation_table(rows: &[Row<Revocations>], out: &mut impl Write) -> io::Result<()> {
    let lines = items_by_cluster(rows, |listed| &listed.revocations).map(|(cluster, item)| {
        let revocation = StoredRevocation::from_object(item);
        let verbatim = VerbatimMembers::from_object(item);

        let status = &revocation.status;
        let mut uids: Vec<_> = status
            .accounts
            .iter()
            .map(|account| account.uid.as_str())
            .collect();
        uids.dedup();

        [
            cluster,
            revocation.name.clone(),
            verbatim.target,
            verbatim.block_issuance,
            verbatim.created_at,
            verbatim.expires_at,
            status.reason().to_owned(),
            revocation.reason().unwrap_or_default().to_owned(),
            uids.join(","),
        ]
    });

    let head = [
        "CLUSTER",
        "NAME",
        "TARGET",
        "BLOCKS LOGIN",
        "CREATED",
        "EXPIRES",
        "STATUS",
        "REASON",
        "ACCOUNTS",
    ];
    table(head, lines, out)?;
    print_failures(rows, out)
}
