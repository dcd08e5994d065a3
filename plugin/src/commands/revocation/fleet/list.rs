//! `revocations` in many contexts.

use std::io::{self, Write};

use gatepass_api::revocation::status::Status;
use gatepass_client::error::Error;
use gatepass_terminal::Screen;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

use crate::cli::RevocationsArgs;
use crate::command_line::CommandLine;
use crate::commands::revocation::overview;
use crate::commands::revocation::store::Store as _;
use crate::fleet;
use crate::fleet::receipt::{
    Outcome, Receipt, Reply, Row, items_by_cluster, output_format, print_failures,
};
use crate::kubernetes::api::{Api, ApiError};
use crate::output::table;
use crate::system::System;

#[derive(Serialize)]
struct Revocations {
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
                .map(|(cluster, item)| (Some(cluster), item));
            let table = overview::render(objects, system.clock.now(), screen);
            write!(out, "{table}")?;
        }
        print_failures(rows, out)
    })
}

async fn list_revocations(api: &Api) -> Result<Reply<Revocations>, ApiError> {
    let revocations = api.list().await?;
    Ok(Reply::new(Outcome::Listed, Revocations { revocations }))
}

fn print_revocation_table(rows: &[Row<Revocations>], out: &mut impl Write) -> io::Result<()> {
    let lines = items_by_cluster(rows, |listed| &listed.revocations).map(|(cluster, item)| {
        let text = |pointer| match item.pointer(pointer) {
            Some(Value::String(text)) => text.clone(),
            other => other.map(Value::to_string).unwrap_or_default(),
        };

        let status = Status::deserialize(&item["status"]).unwrap_or_default();
        let mut uids: Vec<_> = status
            .accounts
            .iter()
            .map(|account| account.uid.as_str())
            .collect();
        uids.dedup();

        [
            cluster,
            text("/metadata/name"),
            text("/spec/target"),
            text("/spec/blockIssuance"),
            text("/metadata/creationTimestamp"),
            text("/spec/expiresAt"),
            status.reason().to_owned(),
            text("/spec/reason"),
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
