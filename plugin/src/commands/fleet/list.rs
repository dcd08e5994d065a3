//! `revocations` and `who` in many contexts.

use std::io::{self, Write};

use gatepass_api::path;
use gatepass_api::people::Activity;
use gatepass_api::revocation::status::Status;
use gatepass_client::error::Error;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::Fleet;
use super::api::{Api, ApiError, revocations_path};
use super::receipt::{Outcome, Receipt, Reply, Row, output_format, print_failures};
use crate::cli::{RevocationsArgs, WhoArgs};
use crate::commands::command_line::CommandLine;
use crate::output::table;

/// A Kubernetes list. Its items stay untyped, so that they are printed with every field.
#[derive(Deserialize)]
pub(super) struct List {
    pub(super) items: Vec<Value>,
}

#[derive(Serialize)]
struct Revocations {
    revocations: Vec<Value>,
}

pub fn revocations(
    command: &RevocationsArgs,
    fleet: &Fleet<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let output = output_format(Some(&command.output))?;
    let results = fleet.run(&command.selection, &command.connection, list_revocations)?;

    let receipt = Receipt::new(
        CommandLine::new("revocations"),
        &command.connection,
        output,
        results,
    );
    receipt.print(fleet.ui, out, print_revocation_table)
}

async fn list_revocations(api: &Api) -> Result<Reply<Revocations>, ApiError> {
    let List { mut items } = api.get(&revocations_path("")).await?;

    // Omit `managedFields`, as kubectl does.
    for item in &mut items {
        if let Some(Value::Object(metadata)) = item.get_mut("metadata") {
            metadata.remove("managedFields");
        }
    }

    Ok(Reply::new(
        Outcome::Listed,
        Revocations { revocations: items },
    ))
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

pub fn who(command: &WhoArgs, fleet: &Fleet<'_>, out: &mut impl Write) -> Result<(), Error> {
    let results = fleet.run(&command.selection, &command.connection, list_users)?;

    let receipt = Receipt::new(
        CommandLine::new("who"),
        &command.connection,
        command.output,
        results,
    );
    receipt.print(fleet.ui, out, print_user_tables)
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

/// The items of all clusters, each with its cluster's name.
pub(super) fn items_by_cluster<'a, T, I: 'a>(
    rows: &'a [Row<T>],
    list: fn(&T) -> &Vec<I>,
) -> impl Iterator<Item = (String, &'a I)> {
    rows.iter().flat_map(move |row| {
        let items = row.reply.details.iter().flat_map(list);
        items.map(|item| (row.cluster.clone(), item))
    })
}
