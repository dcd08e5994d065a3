//! Decides whether a run of `get-credential` returns the credential of `lend` or `sudo`.

use std::path::{Path, PathBuf};

use gatepass_client::config::settings::{DEFAULT_PROFILE, Environment, read_text};
use gatepass_client::error::{CommandError, Error};
use gatepass_client::exec_credential::{ClientIdentity, ExecCredential, ExecInfo};
use gatepass_client::os::clock::Clock;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::same_url;
use serde::{Deserialize, Serialize};
use serde_json::json;
use time::Duration;

use super::{
    DELEGATED_VARIABLE, ENTRY_VARIABLE, LIST_FILE, LIST_VARIABLE, PATH_FILE, PATH_VARIABLE,
    Redirect, paths_in,
};
use crate::cli::GetCredentialArgs;
use crate::kubernetes::target::declares_gateway;
use crate::scoped::ancestor;
use crate::scoped::credential_dir::{
    AccessKind, CERTIFICATE_FILE, CredentialDirError, KEY_FILE, TOKEN_FILE,
};

const ACCESS_FILE: &str = "access.json";

/// Terraform and OpenTofu set this for their providers.
const PROVIDER_VARIABLE: &str = "TF_PLUGIN_MAGIC_COOKIE";

/// How soon the client runs the plugin again, and so picks up a renewed token.
const REREAD_INTERVAL: Duration = Duration::seconds(15);

/// What a directory's credential is for. After an upgrade, a later plugin reads this.
#[derive(Deserialize, Serialize)]
struct Access {
    kind: AccessKind,
    server: String,
    issuer: String,
    profile: String,
}

#[derive(Debug, thiserror::Error)]
enum AccessError {
    #[error(
        "the access from `kubectl gatepass lend` or `sudo` has ended, or its directory is \
         unavailable: {}",
        Escaped(.0)
    )]
    Ended(String),
    #[error(
        "this program runs under `kubectl gatepass lend`, so it cannot use the role from `sudo`"
    )]
    RoleUnderLend,
    #[error(
        "this program runs under `kubectl gatepass lend` but is not using the access that lend gave \
         it, so it would get your full permissions"
    )]
    OwnCredentialUnderLend,
}

impl CommandError for AccessError {
    fn hint(&self) -> Option<String> {
        Some(match self {
            Self::Ended(_) => format!(
                "run that command again, with your own kubeconfig in {PATH_VARIABLE} or \
                 {LIST_VARIABLE}"
            ),
            Self::RoleUnderLend => "start `lend` outside the `sudo` shell".into(),
            Self::OwnCredentialUnderLend => {
                "make the provider use the context that `lend` selected, or run it outside `lend`"
                    .into()
            }
        })
    }
}

pub(super) fn record_access(redirect: &Redirect<'_>) -> Result<(), CredentialDirError> {
    let access = Access {
        kind: redirect.spec.kind,
        server: redirect.spec.source.cluster.server().into(),
        issuer: redirect.issuer.into(),
        profile: redirect.profile.into(),
    };
    redirect.dir.write(ACCESS_FILE, &json!(access).to_string())
}

/// Returns the client's request and the scoped credential for it. `None` means that the request is
/// for the user's own credential, which a program under `lend` is then refused.
pub fn scoped_credential(
    command: &GetCredentialArgs,
    env: &Environment,
    clock: &dyn Clock,
) -> Result<Option<(ExecInfo, ExecCredential)>, Error> {
    let entry_dir = command.scoped_dir.clone();
    let is_generated_entry = entry_dir.is_some();
    let Some(dir) = entry_dir.or_else(|| provider_dir(env)) else {
        return Ok(None);
    };

    let request = match env.var("KUBERNETES_EXEC_INFO") {
        Some(request) => ExecInfo::parse(request)?,
        // The Node.js client does not set the variable.
        None if is_generated_entry => ExecInfo::for_direct_run(),
        None => return Ok(None),
    };
    let server = request.cluster.server.as_deref();

    // The variable alone proves nothing, because the Node.js client passes it on to later entries.
    let is_merged_entry = request.is_client_go && env.var(ENTRY_VARIABLE).is_some();
    let is_users_entry = server.is_some() && !is_generated_entry && !is_merged_entry;

    // A provider that runs the user's entry despite `KUBE_CONFIG_PATH` has selected it on purpose.
    // The list of `sudo` also falls back to it once the directory is gone, which must fail below.
    if is_users_entry && env.var(PATH_VARIABLE).is_some() {
        return Ok(None);
    }
    let access = Access::read(&dir)?;

    let is_for_gateway = match server {
        Some(server) => !is_users_entry && same_url(server, &access.server),
        // Most other libraries do not report the server, and take it from the entry's context.
        None if is_generated_entry => !request.is_client_go,
        // A provider's `exec` block does not report its server either.
        None => request.is_client_go && declares_gateway(command, env),
    };
    if !is_for_gateway || !access.has_issuer_and_profile(command, env) {
        return match access.kind {
            AccessKind::Delegation => Err(AccessError::OwnCredentialUnderLend.into()),
            AccessKind::Role => Ok(None),
        };
    }
    if access.kind == AccessKind::Role && is_under_lend(env) {
        return Err(AccessError::RoleUnderLend.into());
    }

    let credential = ExecCredential {
        identity: Some(ClientIdentity {
            certificate: read_file(&dir, CERTIFICATE_FILE)?,
            key: read_file(&dir, KEY_FILE)?.into(),
        }),
        token: Some(read_file(&dir, TOKEN_FILE)?),
        expires: clock.now() + REREAD_INTERVAL,
    };
    Ok(Some((request, credential)))
}

impl Access {
    fn read(dir: &Path) -> Result<Self, AccessError> {
        serde_json::from_str(&read_file(dir, ACCESS_FILE)?)
            .map_err(|_| AccessError::Ended(format!("{ACCESS_FILE} is not valid")))
    }

    fn has_issuer_and_profile(&self, command: &GetCredentialArgs, env: &Environment) -> bool {
        let options = command.target.options();
        let issuer = options.requested_issuer(env).unwrap_or_default();
        let profile = options.requested_profile(env).unwrap_or(DEFAULT_PROFILE);

        same_url(issuer, &self.issuer) && profile == self.profile
    }
}

/// The credential directory, if the caller is a provider whose variable is still redirected.
fn provider_dir(env: &Environment) -> Option<PathBuf> {
    env.var(PROVIDER_VARIABLE)?;

    let paths = paths_in(PATH_VARIABLE, env).or_else(|| paths_in(LIST_VARIABLE, env))?;
    let generated = paths
        .iter()
        .find(|path| path.ends_with(PATH_FILE) || path.ends_with(LIST_FILE))?;
    generated.parent().map(Path::to_owned)
}

/// A program may lose either its environment or its ancestors.
fn is_under_lend(env: &Environment) -> bool {
    env.var(DELEGATED_VARIABLE) == Some("true") || ancestor::refuse_descendant().is_err()
}

fn read_file(dir: &Path, name: &str) -> Result<String, AccessError> {
    read_text(&dir.join(name)).map_err(|error| AccessError::Ended(error.to_string()))
}
