//! The clusters that `open` or `drill` selects for a fleet kit. A problem in one of them does not affect the others.

use std::time::{Duration, Instant};

use gatepass_break_glass::{issuers::Issuers, kit::Kit};

use super::{BreakGlassContext, rbac};
use crate::{
    break_glass::{
        error::BreakGlassError,
        evidence::{Evidence, RequestError},
        probe::Endpoint,
        route::{Problem, Route, Verdict},
        terminal::CeremonyTerminal,
    },
    cli::{ConnectionArgs, break_glass::ClusterArgs},
    commands::{
        fleet::contexts::{self, Context},
        get_credential::invocation::Invocation,
        setup::kubeconfig::Kubeconfig,
    },
    config::trusted_issuers::TrustedIssuersFile,
    error::Error,
    os::{
        parallel::{for_each_cluster, for_each_cluster_up_to},
        runtime::block_on,
    },
    text::{escape::Escaped, hints::SETUP_HINT},
};

const MAX_KUBECTL_PROCESSES: usize = 8;

pub(super) struct Fleet {
    /// The issuers of all selected gateways, including those that failed their probe, because they may recover during the session.
    pub(super) issuers: Issuers,
    clusters: Vec<Cluster>,
}

struct Cluster {
    context: String,
    /// An error means that the context has no usable gateway, so the certificate does not cover it.
    gateway: Result<Route, Problem>,
}

/// What to report about one cluster.
type Outcome = Result<String, Problem>;

impl Fleet {
    /// Selects the contexts, and probes their gateways in parallel.
    pub(super) fn probe(
        kit: &Kit,
        kit_arg: &str,
        args: &ClusterArgs,
        timeout: Duration,
        ctx: &BreakGlassContext<'_>,
    ) -> Result<Self, Error> {
        let contexts = select_contexts(args, ctx)?;
        let probe = async |context: &Context| {
            let gateway = match gateway_of(context) {
                Ok((issuer, endpoint)) => {
                    let route = Route::probe_for_fleet(&endpoint, issuer, kit, kit_arg, timeout).await;
                    // In a kubeconfig, a second load balancer looks like an API server, so the probe decides.
                    let is_direct =
                        context.invocation().is_some_and(Invocation::is_direct) && !route.is_gateway;
                    if is_direct {
                        Err(Problem::no_gateway())
                    } else {
                        Ok(route)
                    }
                }
                Err(problem) => Err(problem),
            };
            let context = context.name.clone();
            (Cluster { context, gateway }, Instant::now())
        };
        let mut clusters = Vec::new();
        for (mut cluster, probed_at) in block_on(for_each_cluster(&contexts, probe))? {
            // Time has passed while slower gateways were probed.
            if let Ok(Route { time: Some(time), .. }) = &mut cluster.gateway {
                *time = time.saturating_add(probed_at.elapsed().try_into().unwrap_or_default());
            }
            clusters.push(cluster);
        }
        let covered = contexts
            .iter()
            .zip(&clusters)
            .filter(|(_, cluster)| cluster.gateway.is_ok());
        let issuers = covered.flat_map(|(context, _)| gateway_of(context));
        let issuers: Vec<_> = issuers.map(|(issuer, _)| issuer.to_owned()).collect();
        let issuers = Issuers::try_from(issuers).map_err(BreakGlassError::from)?;
        let fleet = Self { issuers, clusters };
        if fleet.issuers.is_empty() {
            fleet.report_probes(&ctx.terminal);
            return Err(BreakGlassError::Usage(
                "none of the selected contexts can use a fleet kit; see above".into(),
            )
            .into());
        }
        Ok(fleet)
    }

    /// The contexts that the certificate covers.
    pub(super) fn contexts(&self) -> Vec<String> {
        let covered = self.clusters.iter().filter(|cluster| cluster.gateway.is_ok());
        covered.map(|cluster| cluster.context.clone()).collect()
    }

    pub(super) fn len(&self) -> usize {
        self.clusters.len()
    }

    pub(super) fn routes_mut(&mut self) -> Vec<&mut Route> {
        self.clusters
            .iter_mut()
            .flat_map(|cluster| &mut cluster.gateway)
            .collect()
    }

    /// Prints whether each gateway would accept the certificate. Returns the number of clusters that would not.
    pub(super) fn report_probes(&self, terminal: &CeremonyTerminal) -> usize {
        let outcomes = self.clusters.iter().map(|cluster| match cluster.problem() {
            Some(problem) => Err(problem.clone()),
            None => Ok("ready".to_owned()),
        });
        self.report(outcomes.collect(), terminal)
    }

    /// Like [`Self::report_probes`], and also checks each cluster's bindings. Fails unless every cluster is ready.
    pub(super) fn report_drill(&self, terminal: &CeremonyTerminal) -> Result<(), Error> {
        let check = async |cluster: &Cluster| match cluster.problem() {
            Some(problem) => Err(problem.clone()),
            None => Ok(format!(
                "ready\npermissions: {}",
                rbac::check(&cluster.context).await?
            )),
        };
        let outcomes = block_on(for_each_cluster_up_to(
            MAX_KUBECTL_PROCESSES,
            &self.clusters,
            check,
        ))?;
        let total = self.len();
        match self.report(outcomes, terminal) {
            0 => Ok(()),
            failed => Err(BreakGlassError::FleetNotReady { failed, total }.into()),
        }
    }

    /// Sends the evidence to each gateway, tries the certificate there, and prints the outcomes. Fails unless every cluster grants access.
    pub(super) fn send_evidence(
        &self,
        evidence: &Evidence<'_>,
        terminal: &CeremonyTerminal,
    ) -> Result<(), Error> {
        let send = async |cluster: &Cluster| {
            let gateway = cluster.gateway.as_ref().map_err(Clone::clone)?;
            let (access, record) = tokio::join!(evidence.check_access(gateway), evidence.send(gateway));
            outcome(&gateway.verdict, access, record)
        };
        let total = self.len();
        match self.report(block_on(for_each_cluster(&self.clusters, send))?, terminal) {
            0 => Ok(()),
            failed => Err(BreakGlassError::FleetIncomplete { failed, total }.into()),
        }
    }

    fn report(&self, outcomes: Vec<Outcome>, terminal: &CeremonyTerminal) -> usize {
        let failed = outcomes.iter().filter(|outcome| outcome.is_err()).count();
        for (cluster, outcome) in self.clusters.iter().zip(outcomes) {
            let text = outcome
                .unwrap_or_else(|Problem { reason, remedy }| format!("FAILS: {reason}\nnext: {remedy}"));
            terminal.print_table(&[(&Escaped(&cluster.context).to_string(), text)]);
        }
        failed
    }
}

impl Cluster {
    fn problem(&self) -> Option<&Problem> {
        self.gateway
            .as_ref()
            .map_or_else(Some, |route| route.verdict.problem())
    }
}

/// The issuer URL to list in the certificate, and how kubectl reaches that gateway.
fn gateway_of(context: &Context) -> Result<(&str, Endpoint), Problem> {
    let gateway = context
        .issuer_and_server()
        .map_err(|error| Problem::new(error.to_string(), SETUP_HINT))?;
    let (issuer, endpoint) = gateway.ok_or_else(Problem::no_gateway)?;
    Issuers::try_from(vec![issuer.to_string()])
        .map_err(|error| Problem::new(error.to_string(), SETUP_HINT))?;
    Ok((issuer.as_str(), endpoint))
}

/// A missing record is not a failure, because the user still has access.
fn outcome(probe: &Verdict, access: Result<(), RequestError>, record: Result<(), RequestError>) -> Outcome {
    match (access, record) {
        (Ok(()), Ok(())) => Ok("open; its audit log has the reason and the holders".into()),
        (Ok(()), Err(error)) => Ok(format!(
            "open; WARNING: its audit log may lack the reason and the holders: {error}"
        )),
        (Err(error @ RequestError::NoPermissions), _) => Err(error.into()),
        (Err(error), _) => Err(probe.problem().cloned().unwrap_or_else(|| error.into())),
    }
}

/// Uses neither the keyring nor the identity provider, and ignores unreadable state, because none of them may block emergency access.
fn select_contexts(args: &ClusterArgs, ctx: &BreakGlassContext<'_>) -> Result<Vec<Context>, Error> {
    let mut selection = args.selection.clone();
    selection.contexts.extend(args.context.clone());
    if !selection.is_set() {
        let kubeconfig = Kubeconfig::read(None, ctx.env)?;
        let current = kubeconfig.current_context().ok_or_else(|| {
            BreakGlassError::Usage("kubectl has no current context; select the clusters with --contexts, --selector or --all-contexts".into())
        })?;
        selection.contexts.push(current.into());
    }
    let trusted = TrustedIssuersFile::new(ctx.paths.state_dir())
        .all()
        .unwrap_or_default();
    let issuers: Vec<_> = trusted.into_iter().map(|issuer| issuer.url).collect();
    let connection = ConnectionArgs::default();
    Ok(contexts::select(
        &selection,
        &connection,
        ctx.env,
        &ctx.settings.file,
        &issuers,
        |_| None,
    )?
    .0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_missing_access_is_a_failure() {
        let timeout = || Err(RequestError::Timeout);
        assert!(
            outcome(&Verdict::Accepts, Ok(()), timeout())
                .unwrap()
                .contains("WARNING")
        );
        assert!(outcome(&Verdict::Accepts, timeout(), Ok(())).is_err());
        let refused = Verdict::Refuses(Problem::new("down", ""));
        assert!(
            outcome(&refused, Ok(()), Ok(())).is_ok(),
            "the gateway has recovered"
        );
    }
}
