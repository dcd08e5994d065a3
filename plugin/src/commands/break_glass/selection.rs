//! Selects the kit and the kubeconfig contexts for a ceremony. This uses neither the keyring nor
//! the identity provider, and ignores unreadable state, because none of them may block access.

use std::time::Duration;

use gatepass_break_glass::kit::Kit;
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::error::Error;
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::Escaped;
use tokio::time::timeout;

use super::BreakGlassContext;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::kits::KitStore;
use crate::cli::ConnectionArgs;
use crate::cli::break_glass::{CeremonyArgs, ClusterArgs};
use crate::fleet::contexts::{self, FleetContext};
use crate::kubernetes::kubeconfig::Config;
use crate::parallel::for_each_cluster;
use crate::readiness::selection::{Selection, has_server, matches};
use crate::readiness::targets::{KitTarget, KitTargets};

/// How long silent servers may delay the choice of a kit. The chosen kit is probed again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) fn select(
    args: &CeremonyArgs,
    clusters: &ClusterArgs,
    ctx: &BreakGlassContext<'_>,
) -> Result<(Kit, Selection), Error> {
    let mut selection = Selection::all(ctx.resolver());
    let kit = select_kit(args, clusters, &selection, ctx)?;
    let Some(server) = kit.server() else {
        return Ok((kit, select_fleet(clusters, ctx)?));
    };

    let cluster = Escaped(&kit.payload().cluster);
    if clusters.selection.is_set() {
        return Err(usage(format!(
            "the kit is only for the cluster {cluster}; select its context with --context, or use \
             a kit from `init --fleet`"
        )));
    }
    let Some(name) = &clusters.context else {
        return Ok((kit, selection));
    };

    let problem = format!(
        "no usable context {} runs kubectl-gatepass for the kit's cluster {cluster}",
        Escaped(name)
    );
    let is_for_cluster = selection
        .for_cluster(server)
        .iter()
        .any(|context| context.name == *name);
    let is_broken = selection
        .contexts
        .iter()
        .any(|context| context.name == *name && context.endpoint().is_err());
    if is_broken || selection.contexts.is_empty() {
        ctx.terminal
            .say(&format!("NOTE: {problem}, so the kit's server is used."));
    } else if !is_for_cluster {
        return Err(usage(format!(
            "{problem}; omit --context, or select another kit with --kit"
        )));
    }

    selection.contexts.retain(|context| context.name == *name);
    selection.is_explicit = true;
    Ok((kit, selection))
}

/// If the user has selected contexts, prefers a fleet kit, and then a kit for their cluster. An
/// API server accepts only its own kit, so that one comes first for a direct context.
fn select_kit(
    args: &CeremonyArgs,
    clusters: &ClusterArgs,
    selection: &Selection,
    ctx: &BreakGlassContext<'_>,
) -> Result<Kit, BreakGlassError> {
    let kits = KitStore::new(ctx.paths);
    let annotate = |candidates: &[Kit]| describe_readiness(candidates, clusters, selection, ctx);
    if !clusters.is_set() {
        return kits.select_best(args.kit.as_deref(), |_| 0, annotate, &ctx.terminal);
    }

    let named = selection
        .contexts
        .iter()
        .find(|context| clusters.context.as_ref() == Some(&context.name));
    let is_direct = named
        .and_then(FleetContext::invocation)
        .is_some_and(|invocation| invocation.is_direct());

    let rank = |kit: &Kit| {
        let has_context = |server| named.is_some_and(|context| matches(context, server));
        let is_own = kit.server().is_some_and(has_context);
        let may_be_own = named
            .zip(kit.server())
            .is_some_and(|(context, server)| has_server(context, server));
        (is_own && is_direct, kit.payload().fleet, is_own, may_be_own)
    };
    kits.select_best(args.kit.as_deref(), rank, annotate, &ctx.terminal)
}

/// Says for each kit whether it would give access now.
fn describe_readiness(
    kits: &[Kit],
    clusters: &ClusterArgs,
    selection: &Selection,
    ctx: &BreakGlassContext<'_>,
) -> Vec<String> {
    let has_fleet_kit = kits.iter().any(|kit| kit.payload().fleet);
    let fleet = has_fleet_kit.then(|| select_fleet(clusters, ctx));

    let describe = async |kit: &Kit| {
        let selection = match &fleet {
            Some(Ok(fleet)) if kit.payload().fleet => fleet,
            Some(Err(error)) if kit.payload().fleet => return format!("Not tested: {error}"),
            _ => selection,
        };

        // Silent routes are abandoned a second earlier, once another route has accepted the kit.
        let limit = PROBE_TIMEOUT.saturating_sub(Duration::from_secs(1));
        let probe = KitTargets::probe_within(Some(limit), kit, "KIT", selection);
        match timeout(PROBE_TIMEOUT, probe).await {
            Ok(targets) => readiness(&targets),
            Err(_) => format!("May not work now: no response within {PROBE_TIMEOUT:?}"),
        }
    };
    block_on(for_each_cluster(kits, describe)).unwrap_or_default()
}

fn readiness(targets: &KitTargets<'_>) -> String {
    let ready = targets.all.iter().filter(|target| target.accepts());
    let names: Vec<_> = ready.map(|target| target.name).collect();
    if !names.is_empty() {
        return format!("Can work now, through {}", Escaped(names.join(", ")));
    }

    let verdict = if targets.is_blocked() {
        "Cannot work now"
    } else {
        "May not work now"
    };

    // A kit for an API server does not need the gateway, although it is probed there too.
    let required = targets.all.iter().filter(|target| target.is_required);
    match required.chain(&targets.all).find_map(KitTarget::problem) {
        Some(problem) => format!("{verdict}: {}", problem.reason),
        None => verdict.into(),
    }
}

fn select_fleet(args: &ClusterArgs, ctx: &BreakGlassContext<'_>) -> Result<Selection, Error> {
    let mut selection = args.selection.clone();
    selection.contexts.extend(args.context.clone());
    if !selection.is_set() {
        let config = Config::read(None, ctx.env)?;
        let current = config.current_context.ok_or_else(|| {
            usage(
                "kubectl has no current context; select the clusters with --contexts, --selector \
                   or --all-contexts"
                    .into(),
            )
        })?;
        selection.contexts.push(current);
    }

    let trusted = TrustedIssuersFile::new(ctx.paths.state_dir()).all();
    let issuers: Vec<_> = trusted
        .into_iter()
        .flatten()
        .map(|issuer| issuer.url)
        .collect();
    let connection = ConnectionArgs::default();
    let (contexts, _) =
        contexts::select(&selection, &connection, ctx.resolver(), &issuers, |_| None)?;
    Ok(Selection {
        contexts,
        current: None,
        is_explicit: true,
    })
}

fn usage(message: String) -> Error {
    BreakGlassError::Usage(message).into()
}
