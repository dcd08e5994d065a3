//! Checks that the user's kubeconfig lets kubectl use an emergency session, and generates a separate kubeconfig that does.

use std::path::Path;

use data_encoding::BASE64;
use gatepass_api::kubeconfig::{EXTENSION, entries, entries_with_issuer};
use gatepass_break_glass::kit::{Kit, Server, pinned_ca};
use serde_json::{Value, json};

use super::route::{Problem, Routes};
use crate::{
    clients::kubeconfig::{Config, same_url},
    os::runtime::block_on,
    text::{
        escape::{self, Escaped},
        hints::SETUP_HINT,
    },
};

/// Generates a kubeconfig for only the kit's cluster. It contains no secrets.
pub(crate) fn generate(name: &str, server: &Server) -> Value {
    let mut cluster = json!({"server": server.url});
    if let Some(ca) = pinned_ca(&server.ca) {
        cluster["certificate-authority-data"] = BASE64.encode(ca.as_bytes()).into();
    }
    let mut config = match &server.issuer {
        Some(issuer) => {
            cluster["extensions"] = json!([{"name": EXTENSION, "extension": {"issuer": issuer}}]);
            entries_with_issuer(name, &cluster, "kubectl-gatepass", issuer)
        }
        None => entries(name, &cluster, "kubectl-gatepass"),
    };
    config["current-context"] = name.into();
    config
}

/// Returns a warning with a remedy if kubectl might not use an emergency session.
pub(crate) fn warning(kit: &Kit, routes: &Routes, kit_path: Option<&Path>) -> Option<String> {
    let inconclusive = |cause: String| {
        Problem::new(
            format!("cannot determine whether kubectl would use an emergency session: {cause}"),
            remedy(kit_path),
        )
    };
    let Problem { reason, remedy } = match block_on(Config::read()) {
        Ok(Ok(config)) => problem(kit, routes, &config, kit_path)?,
        Ok(Err(error)) => inconclusive(error.to_string()),
        Err(error) => inconclusive(error.to_string()),
    };
    Some(format!("WARNING: {reason}\n  next: {remedy}"))
}

/// Explains why kubectl would not use this kit's emergency session with the given kubeconfig. `None` if it would.
pub(crate) fn problem(
    kit: &Kit,
    routes: &Routes,
    config: &Config,
    kit_path: Option<&Path>,
) -> Option<Problem> {
    let has_context = |gateway: &str| {
        let mut contexts = config
            .contexts
            .iter()
            .filter_map(|entry| config.user_and_cluster(&entry.context));
        contexts.any(|(user, cluster)| {
            user.uses_plugin()
                && user
                    .issuer(cluster)
                    .is_some_and(|issuer| same_url(issuer, gateway))
        })
    };
    // If no gateway accepts a fleet kit, there is no server to have a context for.
    let accepting_url = routes.accepting().next().map(|route| &route.endpoint.url);
    let kit_url = kit.server().map(|server| &server.url);
    let url = accepting_url.or(kit_url)?;
    if kit
        .server()
        .is_some_and(|server| config.uses_plugin_for(&server.url, server.issuer.as_deref()))
        || routes
            .accepting()
            .any(|route| route.is_gateway && has_context(&route.endpoint.url))
    {
        return None;
    }
    let reason = format!(
        "no kubeconfig context runs kubectl-gatepass for {}, so kubectl may not use an emergency session for {}",
        Escaped(url),
        Escaped(&kit.payload().cluster)
    );
    let remedy = if kit_url == Some(url) {
        remedy(kit_path)
    } else {
        SETUP_HINT.into()
    };
    Some(Problem::new(reason, remedy))
}

/// Explains how to generate a working kubeconfig, in one line because `doctor` joins the lines of a hint. `kit_path` is `None` if the
/// stored kit is used.
pub(crate) fn remedy(kit_path: Option<&Path>) -> String {
    let kit_arg = kit_path
        .map(|path| format!("{} ", escape::argument(&path.to_string_lossy(), "KIT")))
        .unwrap_or_default();
    format!(
        "write a kubeconfig with `kubectl gatepass break-glass verify {kit_arg}--kubeconfig >break-glass.kubeconfig`, then use it, as in \
         `kubectl --kubeconfig break-glass.kubeconfig get nodes`"
    )
}
