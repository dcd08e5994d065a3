//! The kubeconfig contexts that may use a kit's certificates.

use gatepass_break_glass::kit::Server;

use crate::break_glass::matching;
use crate::fleet::contexts::{self, FleetContext};
use crate::kubernetes::kubeconfig::Config;
use crate::kubernetes::target::Resolver;

#[derive(Default)]
pub struct Selection {
    pub contexts: Vec<FleetContext>,
    /// The name of kubectl's current context.
    pub current: Option<String>,
    /// Whether the user chose these contexts.
    pub is_explicit: bool,
}

impl Selection {
    /// Every context that runs this plugin, starting with the current one.
    pub fn all(resolver: Resolver<'_>) -> Self {
        let config = Config::read(None, resolver.env).unwrap_or_default();

        let current = config.current_context.as_deref();
        let mut contexts = contexts::all(&config, resolver);
        contexts.sort_by_key(|context| current != Some(context.name.as_str()));
        Self {
            contexts,
            current: current.map(Into::into),
            is_explicit: false,
        }
    }

    /// The contexts that may use the certificate of a kit for this server.
    pub fn for_cluster(&self, server: &Server) -> Vec<&FleetContext> {
        // A gateway can also accept a kit that was made for its API server without `--issuer`.
        let is_issuer_known = server.issuer.is_some()
            || self
                .contexts
                .iter()
                .any(|context| has_issuer(context, server));
        let may_match = |context: &&FleetContext| {
            // The plugin then recognizes the cluster only by its issuer.
            if !context.provides_cluster_info() {
                return has_issuer(context, server);
            }
            matches(context, server)
                || has_server(context, server)
                || !is_issuer_known && connects_straight_to_gateway(context)
        };
        self.contexts.iter().filter(may_match).collect()
    }
}

pub fn issuer_of(context: &FleetContext) -> Option<&str> {
    Some(context.invocation()?.settings.issuer.as_ref()?.as_str())
}

/// Whether the context has the URL of the kit's issuer or server, so that it is meant to work.
pub fn matches(context: &FleetContext, server: &Server) -> bool {
    has_issuer(context, server)
        || context
            .endpoint()
            .is_ok_and(|endpoint| endpoint.is_for(&server.url))
}

fn has_issuer(context: &FleetContext, server: &Server) -> bool {
    context
        .invocation()
        .is_some_and(|invocation| matching::has_issuer(server, &invocation.settings))
}

pub fn has_server(context: &FleetContext, server: &Server) -> bool {
    context.invocation().is_some_and(|invocation| {
        matching::has_server(server, &invocation.settings, &invocation.info.cluster)
    })
}

fn connects_straight_to_gateway(context: &FleetContext) -> bool {
    let (Some(issuer), Ok(endpoint)) = (issuer_of(context), context.endpoint()) else {
        return false;
    };
    endpoint.route.is_none() && endpoint.is_for(issuer)
}
