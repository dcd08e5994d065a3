//! `revocations` in many contexts.

use std::io::{self, Write};

use gatepass_api::revocation::status::Status;
use gatepass_client::error::Error;
use gatepass_terminal::Screen;
use serde::{Deserialize as _, Serialize};
use serde_json::Value;

use crate::cli::RevocationsArgs;
use crate::command_line::CommandLine;
use crate::commands::revocation::overview::{self, ObjectList};
use crate::fleet;
use crate::fleet::receipt::{
    Outcome, Receipt, Reply, Row, items_by_cluster, output_format, print_failures,
};
use crate::kubernetes::api::{Api, ApiError, revocations_path};
use crate::output::format_table;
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
    let ObjectList { items } = api.get(&revocations_path("")).await?;

    Ok(Reply::new(
        Outcome::Listed,
        Revocations { revocations: items },
    ))
}

fn print_revocation_table(rows: &[Row<Revocations>], out: &mut impl Write) -> io::Result<()> {
    let screen = Screen::stdout().unwrap_or_default();
    write!(out, "{}", wide_table(rows, screen))?;
    print_failures(rows, out)
}

fn wide_table(rows: &[Row<Revocations>], screen: Screen) -> String {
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
    format_table(head, lines, screen)
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use time::OffsetDateTime;

    use super::*;
    use crate::output::at_common_widths;

    #[test]
    fn each_wide_row_names_its_target() {
        let revocation = json!({
            "metadata": {"name": "user-q7vmx2ka", "creationTimestamp": "2027-01-01T00:00:00Z"},
            "spec": {
                "target": {"user": "jonathan.baker@example.com"},
                "blockIssuance": true,
                "expiresAt": "2027-01-31T00:00:00Z",
                "reason": "left the company",
            },
            "status": {"conditions": [{"type": "Accepted", "reason": "Checked"}]},
        });
        let revocations = vec![revocation];
        let reply = Reply::new(Outcome::Listed, Revocations { revocations });
        let rows = [Row::new(
            "prod-eu-west-1",
            None,
            reply,
            OffsetDateTime::UNIX_EPOCH,
        )];

        insta::assert_snapshot!("wide", at_common_widths(|screen| wide_table(&rows, screen)));
    }
}
