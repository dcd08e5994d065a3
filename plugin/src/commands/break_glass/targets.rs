//! The clusters that `open` or `drill` is for: the kit's own cluster, or a selection from a fleet.

use std::time::Duration;

use gatepass_break_glass::{issuers::Issuers, kit::Kit};
use time::OffsetDateTime;

use super::{BreakGlassContext, fleet::Fleet, rbac};
use crate::{
    break_glass::{
        clocks,
        error::BreakGlassError,
        evidence::{Evidence, RequestError},
        kits::KitStore,
        kubeconfig_entry,
        route::{Problem, Route, Routes, Verdict},
    },
    cli::break_glass::{CeremonyArgs, ClusterArgs},
    clients::kubeconfig::Config,
    error::Error,
    os::{parallel::for_each_cluster, runtime::block_on},
    text::escape::{self, Escaped},
};

pub(super) enum Targets {
    Cluster(Routes),
    Fleet(Fleet),
}

/// Selects the kit. If the user has selected contexts, it must be a fleet kit.
pub(super) fn select_kit(
    args: &CeremonyArgs,
    clusters: &ClusterArgs,
    ctx: &BreakGlassContext<'_>,
) -> Result<Kit, BreakGlassError> {
    let fits = |kit: &Kit| kit.payload().fleet || !clusters.is_set();
    let kit = KitStore::new(ctx.paths).select_preferring(args.kit.as_deref(), fits, &ctx.terminal)?;
    if !fits(&kit) {
        return Err(BreakGlassError::Usage(format!(
            "the kit is only for the cluster {}, so contexts cannot be selected; remove the selection, or use a kit from `init --fleet`",
            Escaped(&kit.payload().cluster)
        )));
    }
    Ok(kit)
}

impl Targets {
    /// `fleet_timeout` limits how long one unreachable cluster holds up the others.
    pub(super) fn probe(
        kit: &Kit,
        args: &CeremonyArgs,
        clusters: &ClusterArgs,
        fleet_timeout: Duration,
        ctx: &BreakGlassContext<'_>,
    ) -> Result<Self, Error> {
        let kit_arg = args.kit.as_ref().map_or("KIT".into(), |path| {
            escape::argument(&path.to_string_lossy(), "KIT")
        });
        if kit.payload().fleet {
            return Fleet::probe(kit, &kit_arg, clusters, fleet_timeout, ctx).map(Self::Fleet);
        }
        let routes = block_on(Routes::probe(kit, &kit_arg, &ctx.settings, ctx.paths))?;
        Ok(Self::Cluster(routes))
    }

    pub(super) fn issuers(&self) -> Issuers {
        match self {
            Self::Cluster(_) => Issuers::default(),
            Self::Fleet(fleet) => fleet.issuers.clone(),
        }
    }

    pub(super) fn contexts(&self) -> Vec<String> {
        match self {
            Self::Cluster(_) => Vec::new(),
            Self::Fleet(fleet) => fleet.contexts(),
        }
    }

    /// See [`clocks::reconcile`].
    pub(super) fn reconcile_clocks(&mut self, kit: &Kit, local_time: OffsetDateTime) -> Route {
        let routes = match self {
            Self::Cluster(routes) => routes.all_mut().iter_mut().collect(),
            Self::Fleet(fleet) => fleet.routes_mut(),
        };
        clocks::reconcile(routes, kit, local_time)
    }

    /// Reports a fleet's probes before the ceremony. Returns the reason if the certificate would grant no access at all.
    pub(super) fn begin_open(&self, ctx: &BreakGlassContext<'_>) -> Option<String> {
        match self {
            Self::Cluster(routes) => routes.blocker().map(|problem| problem.reason),
            Self::Fleet(fleet) => {
                ctx.terminal.say("Selected clusters:");
                let failed = fleet.report_probes(&ctx.terminal);
                (failed == fleet.len()).then(|| "no selected cluster is ready".into())
            }
        }
    }

    /// Sends the evidence to the gateways, and tries the certificate. Call this only when the session is usable.
    pub(super) fn finish_open(
        &self,
        kit: &Kit,
        evidence: &Evidence<'_>,
        args: &CeremonyArgs,
        ctx: &BreakGlassContext<'_>,
    ) -> Result<(), Error> {
        let routes = match self {
            Self::Cluster(routes) => routes,
            Self::Fleet(fleet) => {
                ctx.terminal.say("\nClusters:");
                return fleet.send_evidence(evidence, &ctx.terminal);
            }
        };
        let gateways: Vec<_> = routes.all().iter().filter(|route| route.is_gateway).collect();
        let send = async |gateway: &&Route| {
            let url = Escaped(&gateway.endpoint.url);
            match evidence.send(gateway).await {
                Ok(()) => format!("The audit log of {url} has the reason and the holders."),
                Err(error) => {
                    format!("NOTE: the audit log of {url} may lack the reason and the holders: {error}")
                }
            }
        };
        for message in block_on(for_each_cluster(&gateways, send)).unwrap_or_default() {
            ctx.terminal.say(&message);
        }
        warn_about_kubeconfig(kit, routes, args, ctx);
        let Some(route) = routes.accepting().next() else {
            return Ok(());
        };
        match block_on(evidence.check_access(route))? {
            Ok(()) => {}
            Err(error @ RequestError::Timeout) => ctx
                .terminal
                .say(&format!("NOTE: access was not checked: {error}")),
            Err(error) => {
                let Problem { reason, remedy } = error.into();
                return Err(BreakGlassError::NoAccess { reason, remedy }.into());
            }
        }
        Ok(())
    }

    /// Reports whether a real certificate would have granted access.
    pub(super) fn finish_drill(
        &self,
        kit: &Kit,
        args: &CeremonyArgs,
        ctx: &BreakGlassContext<'_>,
    ) -> Result<(), Error> {
        let routes = match self {
            Self::Cluster(routes) => routes,
            Self::Fleet(fleet) => return fleet.report_drill(&ctx.terminal),
        };
        let route_problem = routes.problem();
        if route_problem.is_none() {
            for route in routes.all() {
                ctx.terminal.say(&describe_route(route));
            }
        }
        let permissions = block_on(check_permissions(kit, routes))?;
        ctx.terminal.say(&match &permissions {
            Ok(description) => format!("Permissions: {description}"),
            Err(_) if route_problem.is_none() => "Permissions: FAILS".into(),
            Err(Problem { reason, remedy }) => format!("Permissions: FAILS: {reason}\n  next: {remedy}"),
        });
        warn_about_kubeconfig(kit, routes, args, ctx);
        match route_problem.or(permissions.err()) {
            Some(Problem { reason, remedy }) => Err(BreakGlassError::NotReady { reason, remedy }.into()),
            None => Ok(()),
        }
    }
}

/// Uses a context of the kit's cluster, which the current context may not be.
async fn check_permissions(kit: &Kit, routes: &Routes) -> Result<String, Problem> {
    let urls = routes.all().iter().map(|route| route.endpoint.url.as_str());
    let urls: Vec<_> = urls
        .chain(kit.server().and_then(|server| server.issuer.as_deref()))
        .collect();
    let config = Config::read().await.ok();
    match config.as_ref().and_then(|config| config.context_for(&urls)) {
        Some(context) => rbac::check(context).await,
        None => Ok("not checked, because kubectl has no context for this cluster".into()),
    }
}

fn describe_route(route: &Route) -> String {
    match &route.verdict {
        Verdict::Accepts => format!(
            "The {} {} accepts the kit's certificates.",
            route.noun(),
            Escaped(&route.endpoint.url)
        ),
        Verdict::Refuses(problem) | Verdict::Unknown(problem) => format!("NOTE: {}.", problem.reason),
    }
}

fn warn_about_kubeconfig(kit: &Kit, routes: &Routes, args: &CeremonyArgs, ctx: &BreakGlassContext<'_>) {
    if let Some(warning) = kubeconfig_entry::warning(kit, routes, args.kit.as_deref()) {
        ctx.terminal.say(&warning);
    }
}
