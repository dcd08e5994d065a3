//! Chooses the algorithm of a new kit.

use std::path::PathBuf;

use gatepass_break_glass::kit::{Kit, KitAlgorithm};
use gatepass_ceremony::keygen::KitSpec;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::same_url;

use crate::break_glass::error::BreakGlassError;
use crate::cli::break_glass::InitArgs;

pub(super) const ED25519_NOTE: &str = "This creates an Ed25519 kit. If only gateways need the \
    kit, prefer --algorithm ecdsa-p384: remote holders then respond once, and no single key gives \
    access.\n";

/// The default is P-384, except for an API server, which accepts only Ed25519. A replacement for a
/// gateway keeps the algorithm of the previous kit, because an API server may trust that kit too.
pub(super) fn choose(
    args: &InitArgs,
    spec: &KitSpec,
    is_for_gateway: bool,
    previous_kits: &[(PathBuf, Kit)],
) -> Result<KitAlgorithm, BreakGlassError> {
    let api_server = spec
        .server
        .as_ref()
        .filter(|server| !is_for_gateway || server.issuer.is_some());

    match (args.algorithm, api_server) {
        (Some(KitAlgorithm::EcdsaP384), Some(server)) => Err(BreakGlassError::Usage(format!(
            "only gateways accept a kit with --algorithm ecdsa-p384, and {url} is not known to be \
             one. For an API server, as in direct mode, omit --algorithm. For a gateway, use the \
             context that `kubectl gatepass setup` wrote, or pass the gateway's URL as both \
             --server and --issuer. For a second load balancer, see \
             docs/exposing-the-gateway.md#break-glass",
            url = Escaped(&server.url)
        ))),
        (Some(algorithm), _) => Ok(algorithm),
        (None, None) if args.rotate => {
            let kits = previous_kits.iter().map(|(_, kit)| kit);
            let replaced = kits.max_by_key(|kit| {
                (
                    has_same_server(kit, spec),
                    kit.payload().created,
                    kit.algorithm(),
                )
            });
            Ok(replaced.map_or(KitAlgorithm::EcdsaP384, Kit::algorithm))
        }
        (None, None) => Ok(KitAlgorithm::EcdsaP384),
        (None, Some(_)) => Ok(KitAlgorithm::Ed25519),
    }
}

/// Whether an earlier kit shows that the new kit's server is a gateway.
pub(super) fn had_gateway_kit(spec: &KitSpec, previous_kits: &[(PathBuf, Kit)]) -> bool {
    let mut kits = previous_kits.iter().map(|(_, kit)| kit);
    kits.any(|kit| kit.algorithm() == KitAlgorithm::EcdsaP384 && has_same_server(kit, spec))
}

fn has_same_server(kit: &Kit, spec: &KitSpec) -> bool {
    match (kit.server(), &spec.server) {
        (Some(old), Some(new)) => same_url(&old.url, &new.url),
        (old, new) => old.is_none() && new.is_none(),
    }
}
