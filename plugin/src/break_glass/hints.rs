//! Remedies that several break-glass messages share. A change to a cluster that takes more than one
//! step points to its procedure in the manual.

pub const ADD_KIT: &str = "add the kit to `breakGlass` in your Helm values file or in issuer.yaml, \
    and keep the kits that are already there: \
    docs/break-glass.md#set-up-break-glass-at-the-gateway";

pub const OPT_IN: &str = "add the kit with `fleet: true` to `breakGlass` in your Helm values file \
    or in issuer.yaml, and keep the kits that are already there: \
    docs/break-glass.md#use-one-kit-for-a-fleet";

pub const BIND_GROUP: &str = "bind the group gatepass:break-glass to a role. The chart does so for \
    `breakGlassClusterRole` if it has a kit; otherwise, `kubectl apply -k deploy/break-glass` in \
    the Gatepass repository grants cluster-admin";

pub const REPLACE_KIT: &str =
    "create a new kit with `init --rotate`: docs/break-glass.md#replace-a-kit";

/// A gateway enforces a revocation only on the requests that pass through it.
pub const API_SERVER_IGNORES_REVOCATION: &str = "An API server that trusts a break-glass kit \
    accepts even a revoked emergency certificate until it expires, unless it calls the issuer's \
    webhook, as in direct mode. To end that access sooner, remove the kit's CA \
    (docs/api-server-cas.md#remove-a-ca).";

pub const CHECK_NETWORK: &str =
    "make sure that the server is running and that this machine can reach it";

/// `kit_arg` is the kit's path, quoted for a shell.
pub fn trust_kit_ca(kit_arg: &str) -> String {
    format!(
        "make each API server trust the CA that `kubectl gatepass break-glass verify {kit_arg} \
         --ca` prints, as docs/api-server-cas.md#trust-a-ca describes"
    )
}
