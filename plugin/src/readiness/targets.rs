//! A kit is probed by the route of each context that would use its certificate, and a kit for one
//! cluster also by its own server and CA. `open` needs access to each cluster by any route, and a
//! drill needs the server that the kit was made for to accept it by the route that kubectl takes.

use std::collections::BTreeSet;
use std::sync::mpsc;
use std::thread;
use std::time::{Duration, Instant};

use gatepass_break_glass::issuers::Issuers;
use gatepass_break_glass::kit::{Kit, Server, pinned_ca};
use gatepass_client::os::runtime::block_on;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::hints::SETUP_HINT;
use gatepass_client::text::server::same_url;
use time::OffsetDateTime;
use tokio::sync::watch;

use crate::break_glass::error::BreakGlassError;
use crate::break_glass::probe::{self, PROBE_TIMEOUT};
use crate::break_glass::route::{Acceptance, Obstacle, ProbedRoute};
use crate::break_glass::{clocks, kubeconfig_entry};
use crate::credential::invocation::Invocation;
use crate::fleet::contexts::FleetContext;
use crate::kubernetes::endpoint::Endpoint;
use crate::parallel::for_each_cluster;
use crate::readiness::selection::{self, Selection};

/// The probed routes of a kit.
pub struct KitTargets<'a> {
    pub kit: &'a Kit,
    /// The kit's path, quoted for the commands in remedies.
    pub kit_arg: &'a str,
    pub all: Vec<KitTarget<'a>>,
}

pub struct KitTarget<'a> {
    /// The context's name, or the URL of the kit's server.
    pub name: &'a str,
    /// `None` for the server and CA that the kit records.
    pub context: Option<&'a FleetContext>,
    /// An error means that the certificate cannot cover this context.
    pub route: Result<ProbedRoute, Obstacle>,
    /// Whether a drill fails if this route does.
    pub is_required: bool,
    was_abandoned: bool,
}

/// Receives the index of each target that responds, until all probes have ended.
pub struct ResumedProbes(mpsc::Receiver<usize>);

impl<'a> KitTargets<'a> {
    /// Probes all routes in parallel.
    pub async fn probe(kit: &'a Kit, kit_arg: &'a str, selection: &'a Selection) -> Self {
        Self::probe_within(None, kit, kit_arg, selection).await
    }

    /// Like [`Self::probe`]. Once one route has accepted the kit, no other route is waited for
    /// longer than `limit`. Until then, there is no limit, because slow DNS delays all routes.
    pub async fn probe_within(
        limit: Option<Duration>,
        kit: &'a Kit,
        kit_arg: &'a str,
        selection: &'a Selection,
    ) -> Self {
        let has_ready_route = watch::Sender::new(false);
        let limit_reached = async || {
            let limit = limit?;
            tokio::time::sleep(limit).await;
            has_ready_route.subscribe().wait_for(|it| *it).await.ok()?;
            Some(limit)
        };

        let candidates = match kit.server() {
            Some(server) => Candidate::for_cluster(server, selection),
            None => selection.contexts.iter().map(Candidate::from).collect(),
        };
        let probe = async |candidate: &Candidate<'a>| {
            let (route, was_abandoned) = tokio::select! {
                biased;
                route = candidate.probe(kit, kit_arg) => (route, false),
                Some(limit) = limit_reached() => (candidate.unanswered(limit), true),
            };
            let target = KitTarget {
                name: candidate.name,
                context: candidate.context,
                route,
                is_required: kit.payload().fleet,
                was_abandoned,
            };
            if target.accepts() {
                has_ready_route.send_replace(true);
            }
            (target, Instant::now())
        };

        let mut all = Vec::new();
        for (mut target, probed_at) in for_each_cluster(&candidates, probe).await {
            // Time has passed while slower servers were probed.
            if let Ok(ProbedRoute {
                time: Some(time), ..
            }) = &mut target.route
            {
                *time = time.saturating_add(probed_at.elapsed().try_into().unwrap_or_default());
            }
            all.push(target);
        }

        if let Some(server) = kit.server() {
            mark_required(&mut all, server, selection);
            all.retain(|target| target.is_required || target.belongs_to(server));
        }
        Self { kit, kit_arg, all }
    }

    /// Probes the routes that [`Self::probe_within`] has not waited for, in the background.
    pub fn resume_probes(&self) -> ResumedProbes {
        let abandoned = |(index, target): (usize, &KitTarget<'_>)| {
            let route = target.route.as_ref().ok()?;
            target
                .was_abandoned
                .then(|| (index, route.endpoint.clone()))
        };
        let endpoints: Vec<_> = self.all.iter().enumerate().filter_map(abandoned).collect();

        let (sender, responses) = mpsc::channel();
        thread::spawn(move || {
            block_on(for_each_cluster(&endpoints, async |(index, endpoint)| {
                if probe::probe(endpoint, PROBE_TIMEOUT).await.is_ok() {
                    let _ = sender.send(*index);
                }
            }))
        });
        ResumedProbes(responses)
    }

    /// Routes that have responded no longer count as silent, so later requests wait for them.
    pub fn await_probes(&mut self, probes: ResumedProbes) {
        for index in probes.0 {
            if let Ok(route) = &mut self.all[index].route {
                route.is_silent = false;
            }
        }
    }

    /// The issuers that a fleet's certificate lists. They include those that failed their probe,
    /// which may recover during the session.
    pub fn issuers(&self) -> Result<Issuers, BreakGlassError> {
        let issuers = self
            .listed()
            .filter_map(KitTarget::issuer)
            .map(str::to_owned);
        Ok(Issuers::try_from(issuers.collect::<Vec<_>>())?)
    }

    /// The URL of each gateway, once.
    pub fn gateways(&self) -> Vec<String> {
        let routes = self.all.iter().flat_map(|target| &target.route);
        let gateways = routes.filter(|route| route.is_gateway);
        let urls = BTreeSet::from_iter(gateways.map(|route| route.endpoint.url.clone()));
        urls.into_iter().collect()
    }

    /// The contexts of [`Self::issuers`].
    pub fn contexts(&self) -> Vec<String> {
        self.listed().map(|target| target.name.into()).collect()
    }

    fn listed(&self) -> impl Iterator<Item = &KitTarget<'a>> {
        self.all
            .iter()
            .filter(|target| self.is_fleet() && target.route.is_ok())
    }

    pub fn is_fleet(&self) -> bool {
        self.kit.payload().fleet
    }

    /// See [`clocks::reconcile`]. At least one target must have a route.
    pub fn reconcile_clocks(&mut self, local_time: OffsetDateTime) -> ProbedRoute {
        let routes = self.all.iter_mut().flat_map(|target| &mut target.route);
        clocks::reconcile(routes.collect(), self.kit, local_time)
    }

    /// Whether no route accepts the kit, and at least one is known not to work.
    pub fn is_blocked(&self) -> bool {
        !self.all.iter().any(KitTarget::accepts) && self.all.iter().any(KitTarget::refuses)
    }

    /// The problem that no context would use the certificate of a kit for one cluster.
    pub fn missing_context(&self) -> Option<Obstacle> {
        let server = self.kit.server()?;
        if self.all.iter().any(|target| target.context.is_some()) {
            return None;
        }

        let reason = format!(
            "no kubeconfig context runs kubectl-gatepass for {}, so kubectl may not use an \
             emergency session for {}",
            Escaped(&server.url),
            Escaped(&self.kit.payload().cluster)
        );
        Some(Obstacle::new(
            reason,
            kubeconfig_entry::remedy(self.kit_arg),
        ))
    }
}

/// Marks the context that the user named, and one route to the kit's server: that of the current
/// context, else of another context, else the kit's own.
fn mark_required(targets: &mut [KitTarget<'_>], server: &Server, selection: &Selection) {
    for target in targets.iter_mut() {
        target.is_required = selection.is_explicit && target.context.is_some();
    }

    let to_server = targets.iter_mut().filter(|target| target.leads_to(server));
    let preferred = to_server.max_by_key(|target| {
        let is_current = selection.current.as_deref() == Some(target.name);
        (target.context.is_some(), is_current, target.accepts())
    });
    preferred
        .expect("the kit's server is a candidate")
        .is_required = true;
}

impl KitTarget<'_> {
    pub fn problem(&self) -> Option<&Obstacle> {
        match &self.route {
            Ok(route) => route.verdict.problem(),
            Err(problem) => Some(problem),
        }
    }

    pub fn accepts(&self) -> bool {
        self.problem().is_none()
    }

    pub fn refuses(&self) -> bool {
        match &self.route {
            Ok(route) => matches!(route.verdict, Acceptance::Refuses(_)),
            Err(_) => true,
        }
    }

    pub fn has_responded(&self) -> bool {
        self.route.as_ref().is_ok_and(|route| route.time.is_some())
    }

    pub fn issuer(&self) -> Option<&str> {
        selection::issuer_of(self.context?)
    }

    /// A server that the kit does not name is in the kit's cluster only if it accepts the kit.
    fn belongs_to(&self, server: &Server) -> bool {
        self.accepts()
            || self
                .context
                .is_none_or(|context| selection::matches(context, server))
    }

    /// Whether this route ends at the kit's server, possibly through a tunnel.
    fn leads_to(&self, server: &Server) -> bool {
        let (Some(context), Ok(route)) = (self.context, &self.route) else {
            return self.context.is_none();
        };
        if route.endpoint.is_for(&server.url) {
            return true;
        }

        let Some(issuer) = self.issuer() else {
            return self.accepts();
        };

        let is_kit_for_gateway = same_url(issuer, &server.url);
        let is_same_kind = is_kit_for_gateway != bypasses_gateway(context, route);
        is_same_kind && self.belongs_to(server)
    }
}

/// In a kubeconfig, a second load balancer looks like an API server, so the probe decides.
fn bypasses_gateway(context: &FleetContext, route: &ProbedRoute) -> bool {
    context.invocation().is_some_and(Invocation::is_direct) && !route.is_gateway
}

/// A [`KitTarget`] before its probe.
struct Candidate<'a> {
    name: &'a str,
    context: Option<&'a FleetContext>,
    endpoint: Result<Endpoint, Obstacle>,
}

impl<'a> From<&'a FleetContext> for Candidate<'a> {
    fn from(context: &'a FleetContext) -> Self {
        let endpoint = context.endpoint();
        Self {
            name: &context.name,
            context: Some(context),
            endpoint: endpoint.map_err(|error| Obstacle::new(error.to_string(), SETUP_HINT)),
        }
    }
}

impl<'a> Candidate<'a> {
    /// One candidate for each distinct route, because many contexts differ only in the namespace.
    fn for_cluster(server: &'a Server, selection: &'a Selection) -> Vec<Self> {
        let contexts = selection.for_cluster(server).into_iter().map(Self::from);
        let own = Self {
            name: &server.url,
            context: None,
            endpoint: Ok(Endpoint::new(&server.url, pinned_ca(&server.ca))),
        };

        let mut candidates: Vec<Self> = Vec::new();
        for candidate in contexts.chain([own]) {
            if !candidates
                .iter()
                .any(|other| other.has_route_of(&candidate))
            {
                candidates.push(candidate);
            }
        }
        candidates
    }

    fn has_route_of(&self, other: &Self) -> bool {
        matches!((&self.endpoint, &other.endpoint), (Ok(own), Ok(other)) if own.is_same_route(other))
    }

    fn unanswered(&self, limit: Duration) -> Result<ProbedRoute, Obstacle> {
        Ok(ProbedRoute::unanswered_gateway(
            self.endpoint.clone()?,
            limit,
        ))
    }

    async fn probe(&self, kit: &Kit, kit_arg: &str) -> Result<ProbedRoute, Obstacle> {
        let endpoint = self.endpoint.as_ref().map_err(Clone::clone)?;
        let issuer = self.context.and_then(selection::issuer_of);
        let is_fleet = kit.payload().fleet;
        if is_fleet {
            let issuer = issuer.ok_or_else(Obstacle::no_gateway)?;
            Issuers::try_from(vec![issuer.to_owned()])
                .map_err(|error| Obstacle::new(error.to_string(), SETUP_HINT))?;
        }

        let route = ProbedRoute::probe(endpoint, issuer, kit, kit_arg).await;
        let is_api_server = self
            .context
            .is_some_and(|context| bypasses_gateway(context, &route));
        if is_fleet && is_api_server {
            return Err(Obstacle::no_gateway());
        }
        Ok(route)
    }
}
