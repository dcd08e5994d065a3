//! Selects the kit and the kubeconfig contexts for a ceremony. This uses neither the keyring nor
//! the identity provider, and ignores unreadable state, because none of them may block access.

use gatepass_break_glass::kit::{Kit, Server};
use gatepass_client::config::trusted_issuers::TrustedIssuersFile;
use gatepass_client::error::Error;
use gatepass_client::text::escape::Escaped;

use super::BreakGlassContext;
use crate::break_glass::error::BreakGlassError;
use crate::break_glass::kits::KitStore;
use crate::break_glass::matching;
use crate::cli::ConnectionArgs;
use crate::cli::break_glass::{CeremonyArgs, ClusterArgs};
use crate::clients::kubeconfig::Config;
use crate::commands::fleet::contexts::{self, Context};
use crate::target::Resolver;

#[derive(Default)]
pub(super) struct Selection {
    pub(super) contexts: Vec<Context>,
    /// The name of kubectl's current context.
    pub(super) current: Option<String>,
    /// Whether the user chose these contexts.
    pub(super) is_explicit: bool,
}

impl Selection {
    /// Every context that runs this plugin, starting with the current one.
    pub(super) fn all(resolver: Resolver<'_>) -> Self {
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
    pub(super) fn for_cluster(&self, server: &Server) -> Vec<&Context> {
        // A gateway can also accept a kit that was made for its API server without `--issuer`.
        let is_issuer_known = server.issuer.is_some()
            || self
                .contexts
                .iter()
                .any(|context| has_issuer(context, server));
        let may_match = |context: &&Context| {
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

pub(super) fn issuer_of(context: &Context) -> Option<&str> {
    Some(context.invocation()?.settings.issuer.as_ref()?.as_str())
}

/// Whether the context has the URL of the kit's issuer or server, so that it is meant to work.
pub(super) fn matches(context: &Context, server: &Server) -> bool {
    has_issuer(context, server)
        || context
            .endpoint()
            .is_ok_and(|endpoint| endpoint.is_for(&server.url))
}

fn has_issuer(context: &Context, server: &Server) -> bool {
    context
        .invocation()
        .is_some_and(|invocation| matching::has_issuer(server, &invocation.settings))
}

fn has_server(context: &Context, server: &Server) -> bool {
    context.invocation().is_some_and(|invocation| {
        matching::has_server(server, &invocation.settings, &invocation.info.cluster)
    })
}

fn connects_straight_to_gateway(context: &Context) -> bool {
    let (Some(issuer), Ok(endpoint)) = (issuer_of(context), context.endpoint()) else {
        return false;
    };
    endpoint.route.is_none() && endpoint.is_for(issuer)
}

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
    if !clusters.is_set() {
        return kits.select(args.kit.as_deref(), &ctx.terminal);
    }

    let named = selection
        .contexts
        .iter()
        .find(|context| clusters.context.as_ref() == Some(&context.name));
    let is_direct = named
        .and_then(Context::invocation)
        .is_some_and(|invocation| invocation.is_direct());

    let rank = |kit: &Kit| {
        let has_context = |server| named.is_some_and(|context| matches(context, server));
        let is_own = kit.server().is_some_and(has_context);
        let may_be_own = named
            .zip(kit.server())
            .is_some_and(|(context, server)| has_server(context, server));
        (is_own && is_direct, kit.payload().fleet, is_own, may_be_own)
    };
    kits.select_best(args.kit.as_deref(), rank, &ctx.terminal)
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
