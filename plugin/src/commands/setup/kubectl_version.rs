//! Warns of a kubectl that cannot use the entries that `setup` writes.

use std::time::Duration;

use gatepass_client::config::settings::Environment;
use gatepass_client::os::terminal::Ui;

use crate::cli::ConnectionArgs;
use crate::kubernetes::kubectl;

/// kubectl 1.22 introduced `client.authentication.k8s.io/v1`.
const OLDEST_MINOR: u32 = 22;

const VERSION_TIMEOUT: Duration = Duration::from_secs(5);

/// Says nothing if the version is unknown, because `setup` does not need kubectl.
pub(super) async fn warn_if_too_old(env: &Environment, ui: &dyn Ui) {
    if let Some(minor) = minor_version(env).await
        && minor < OLDEST_MINOR
    {
        ui.say(&format!(
            "kubectl-gatepass: WARNING: kubectl 1.{minor} is too old; Gatepass needs kubectl \
             1.{OLDEST_MINOR} or later\n  next: upgrade kubectl"
        ));
    }
}

async fn minor_version(env: &Environment) -> Option<u32> {
    let args = ["version", "--client", "--output=json"];
    let mut command = kubectl::command(&ConnectionArgs::default(), &args);
    command.env("PATH", env.var("PATH")?);
    let output = kubectl::inspect(&mut command, VERSION_TIMEOUT).await.ok()?;

    // The member `minor` is empty in some builds, and has a suffix in others.
    let versions = kubectl::find_json(&output.stdout, |json| json["clientVersion"].is_object())?;
    let version = versions["clientVersion"]["gitVersion"].as_str()?;
    let (minor, _patch) = version.strip_prefix("v1.")?.split_once('.')?;
    minor.parse().ok()
}
