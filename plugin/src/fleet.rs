//! Runs `revoke`, `unrevoke`, `revocations`, `who` and `requests` in many contexts at once.
//!
//! For a single context, these commands run kubectl. Starting kubectl hundreds of times would take
//! longer than the requests themselves, so this module reads the [`contexts`] from the kubeconfig
//! and calls each cluster's [`Api`] directly, with the credential that kubectl would use. The
//! [`receipt`] reports the outcome in each cluster.

pub mod contexts;
pub mod membership;
pub mod receipt;

use std::io::{self, IsTerminal as _};

use contexts::FleetContext;
use futures_util::{StreamExt as _, stream};
use gatepass_client::auth::batch::Batch;
use gatepass_client::config::settings::TargetOptions;
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::error::{Error, with_hint};
use gatepass_client::http::MAX_CONCURRENCY;
use gatepass_client::os::runtime::block_on;
use gatepass_client::os::terminal::{Terminal, Ui as _};
use gatepass_client::ssh_agent::with_signing_queue;
use receipt::{Outcome, Reply, Results, Row};

use crate::cli::{ConnectionArgs, SelectionArgs};
use crate::credential::invocation::{Invocation, Services};
use crate::kubernetes::api::{Api, ApiError};
use crate::kubernetes::target::Resolver;
use crate::logging;
use crate::parallel::for_each_cluster;
use crate::scoped::ancestor;
use crate::system::System;

/// A command's requests to one cluster.
pub trait Task<T>: AsyncFn(&Api) -> Result<Reply<T>, ApiError> {}

impl<T, F: AsyncFn(&Api) -> Result<Reply<T>, ApiError>> Task<T> for F {}

pub trait ContextTask<T>: AsyncFn(&FleetContext, Services<'_>, &Batch) -> Reply<T> {}

impl<T, F: AsyncFn(&FleetContext, Services<'_>, &Batch) -> Reply<T>> ContextTask<T> for F {}

/// Runs `task` with the Kubernetes API of each selected context.
pub fn run<T>(
    system: &System<'_>,
    selection: &SelectionArgs,
    connection: &ConnectionArgs,
    task: impl Task<T>,
) -> Result<Results<T>, Error> {
    let connect_and_run = async |context: &FleetContext, services: Services<'_>, batch: &Batch| {
        context
            .run(services, batch, &task)
            .await
            .unwrap_or_else(|failure| failure)
    };
    run_task(system, selection, connection, connect_and_run)
}

/// Runs `task` in each selected context, and returns one row for each.
pub fn run_task<T>(
    system: &System<'_>,
    selection: &SelectionArgs,
    connection: &ConnectionArgs,
    task: impl ContextTask<T>,
) -> Result<Results<T>, Error> {
    ancestor::refuse_under_lend(system.env)?;

    let settings = system.read_settings(&TargetOptions::default())?;
    logging::start(settings.log_level());

    let store = settings.store(&system.paths)?;
    let services = Services {
        paths: &system.paths,
        store: Ok(&store),
        clock: system.clock,
        ui: &Terminal::NON_INTERACTIVE,
    };

    let trusted = TrustedIssuersFile::new(system.paths.state_dir()).all()?;
    let issuers: Vec<_> = trusted.into_iter().map(|issuer| issuer.url).collect();
    let (contexts, skipped) = contexts::select(
        selection,
        connection,
        Resolver::new(system, &settings.file),
        &issuers,
        |invocation| invocation.emergency_credential(services),
    )?;

    let terminal = Terminal::for_kubectl(
        io::stdin().is_terminal(),
        settings.opens_browser_without_terminal(),
    );
    block_on(with_signing_queue(async {
        let rows = run_with_login(system, &contexts, services, &terminal, &task).await?;
        Ok(Results { rows, skipped })
    }))?
}

/// The first pass never starts a login. If any contexts need one, the user logs in once, and
/// `task` runs again in those contexts.
async fn run_with_login<T>(
    system: &System<'_>,
    contexts: &[FleetContext],
    services: Services<'_>,
    terminal: &Terminal,
    task: &impl ContextTask<T>,
) -> Result<Vec<Row<T>>, Error> {
    let all_contexts: Vec<_> = contexts.iter().collect();
    let mut rows = run_in_contexts(&all_contexts, services, task).await?;

    let retry_indexes: Vec<_> = (0..rows.len())
        .filter(|&index| rows[index].reply.outcome == Outcome::LoginRequired)
        .collect();
    if retry_indexes.is_empty() || !terminal.can_log_in() {
        return Ok(rows);
    }

    let retry_contexts: Vec<_> = retry_indexes
        .iter()
        .map(|&index| all_contexts[index])
        .collect();
    let interactive_services = Services {
        ui: terminal,
        ..services
    };
    // Retry the contexts even after an error: the login may have stored a session before
    // the issuer refused to issue a certificate.
    if let Err(error) = log_in(&retry_contexts, interactive_services).await {
        system.ui.say(&format!(
            "kubectl-gatepass: {}",
            with_hint(&error, error.hint())
        ));
    }

    let new_rows = run_in_contexts(&retry_contexts, services, task).await?;
    for (index, row) in retry_indexes.into_iter().zip(new_rows) {
        rows[index] = row;
    }
    Ok(rows)
}

async fn run_in_contexts<T>(
    contexts: &[&FleetContext],
    services: Services<'_>,
    task: &impl ContextTask<T>,
) -> Result<Vec<Row<T>>, Error> {
    let urls: Vec<_> = contexts
        .iter()
        .filter_map(|context| context.issuer())
        .collect();
    let batch = Batch::new(TrustedIssuersFile::new(services.paths.state_dir()), &urls)?;

    let rows = for_each_cluster(contexts, async |context| {
        let reply = task(context, services, &batch).await;
        let mut row = Row::new(&context.name, context.issuer(), reply, services.clock.now());
        row.is_hidden = context.is_hidden;
        row
    })
    .await;

    batch.finish();
    Ok(rows)
}

/// Logs in through the first of these contexts whose issuer responds, because a login needs the
/// issuer's current settings.
async fn log_in(contexts: &[&FleetContext], services: Services<'_>) -> Result<(), Error> {
    let trusted = TrustedIssuersFile::new(services.paths.state_dir()).all()?;
    let probe = async |invocation: &Invocation| {
        let ctx = invocation.auth_context(services)?;
        let pins = trusted
            .iter()
            .find(|issuer| issuer.url == ctx.issuer.as_str());
        let ca = pins.and_then(|pins| pins.certificate_authority.as_deref());
        ctx.issuer_client(ca.or(ctx.settings.issuer_ca.as_deref()))?
            .cluster()
            .await?;
        Ok::<_, Error>(())
    };

    let invocations = contexts.iter().filter_map(|context| context.invocation());
    let probes = invocations.map(async |invocation| probe(invocation).await.map(|()| invocation));
    let mut probes = stream::iter(probes).buffer_unordered(MAX_CONCURRENCY);

    let mut result = Ok(());
    while let Some(probed) = probes.next().await {
        match probed {
            Ok(invocation) => {
                drop(probes);
                return invocation.refresh_or_log_in(services).await.map(drop);
            }
            Err(error) => result = Err(error),
        }
    }
    result
}
