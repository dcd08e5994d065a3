//! `requests` in many contexts.

use std::io::Write;

use gatepass_api::sudo::SudoRequest;
use gatepass_client::auth::batch::Batch;
use gatepass_client::error::Error;
use serde::Serialize;

use crate::cli::{ConnectionArgs, RequestsArgs};
use crate::command_line::{CommandLine, repeat_kubeconfig};
use crate::commands::sudo::list;
use crate::credential::invocation::Services;
use crate::fleet;
use crate::fleet::contexts::FleetContext;
use crate::fleet::receipt::{Outcome, Receipt, Reply, items_by_cluster, print_failures};
use crate::output::{prepend, table};
use crate::system::System;

#[derive(Serialize)]
struct Requests {
    requests: Vec<SudoRequest>,
}

pub fn requests(
    command: &RequestsArgs,
    system: &System<'_>,
    out: &mut impl Write,
) -> Result<(), Error> {
    let connection = ConnectionArgs::new(None, system.env.kubeconfig_flag.as_deref());
    let mut results = fleet::run_task(system, &command.selection, &connection, list_in_context)?;
    for row in &mut results.rows {
        let hint = row.reply.next.take();
        row.reply.next = hint.map(|hint| repeat_kubeconfig(hint, system.env));
    }

    let receipt = Receipt::new(
        CommandLine::new("requests"),
        &connection,
        command.output,
        results,
    );
    receipt.print(system.ui, out, |rows, out| {
        let mut requests: Vec<_> = items_by_cluster(rows, |listed| &listed.requests).collect();
        // Print the newest request last, next to the prompt.
        requests.sort_by_key(|(_, request)| &request.asked);

        let lines = requests
            .into_iter()
            .map(|(cluster, request)| prepend(cluster, list::cells(request)));
        table::<9>(prepend("CLUSTER", list::HEADER), lines, out)?;
        print_failures(rows, out)
    })
}

async fn list_in_context(
    context: &FleetContext,
    services: Services<'_>,
    batch: &Batch,
) -> Reply<Requests> {
    let invocation = match context.try_invocation() {
        Ok(invocation) => invocation,
        Err(error) => return Reply::from(error),
    };

    let fetch = async { list::fetch(&invocation.auth_context(services)?, batch).await };
    match fetch.await {
        Ok(requests) => Reply::new(Outcome::Listed, Requests { requests }),
        Err(error) => Reply::from(&error),
    }
}
