//! What `init` tells the operator to do with a new kit.

use std::path::{Path, PathBuf};

use gatepass_break_glass::kit::{Kit, Server};
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::text::escape::{self, Escaped, argument};
use gatepass_terminal::Screen;

use crate::break_glass::hints::{ADD_KIT, BIND_GROUP, OPT_IN, trust_kit_ca};
use crate::break_glass::kits::file_name;

/// Each command names the kit, because another one may be stored on this machine.
pub(super) fn next_steps(kit: &Kit, is_for_gateway: bool, files: &[(PathBuf, String)]) -> String {
    let kit_arg = argument(&files[0].0.to_string_lossy(), "KIT");
    let share_paths: Vec<_> = files[1..]
        .iter()
        .map(|(path, _)| format!("       {}", escape::path(path)))
        .collect();
    // Messages are wrapped, except for their deeply indented lines.
    let screen = Screen::stderr().unwrap_or_default();
    let reachability = screen.wrap(
        "     Holders must be able to reach their share file and its key while your identity \
         provider is down.",
        5,
    );
    let mut steps = vec![format!(
        "give each holder only their own share file, then delete it from this machine:\n\
         {}\n{reachability}",
        share_paths.join("\n")
    )];

    let issuer = kit.server().and_then(|server| server.issuer.as_ref());
    let add_kit = match issuer {
        Some(url) => format!(
            "if the cluster has a gateway at exactly {}, {ADD_KIT}",
            Escaped(url)
        ),
        None if is_for_gateway => ADD_KIT.into(),
        None => format!("if the cluster has a gateway, read the note below, and then {ADD_KIT}"),
    };

    let is_fleet = kit.payload().fleet;
    if is_fleet {
        steps.push(format!("at each gateway, {OPT_IN}"));
    } else if is_for_gateway {
        steps.push(add_kit);
    } else {
        steps.extend([
            format!(
                "unless the kit's server is a gateway, {}",
                trust_kit_ca(&kit_arg)
            ),
            add_kit,
            BIND_GROUP.into(),
            format!(
                "write a kubeconfig that connects to the kit's server: kubectl gatepass \
                 break-glass verify {kit_arg} --kubeconfig >break-glass.kubeconfig"
            ),
        ]);
    }

    let selection = if is_fleet { " --all-contexts" } else { "" };
    steps.extend([
        format!(
            "run drills until every holder has taken part in one: kubectl gatepass break-glass \
                 drill --kit {kit_arg}{selection}"
        ),
        format!(
            "print the emergency runbook: kubectl gatepass break-glass verify {kit_arg} \
                 --print"
        ),
        format!(
            "send the kit only to those who may need emergency access. They store it \
             with: kubectl gatepass break-glass verify {} --keep",
            file_name(kit, "kit")
        ),
    ]);

    let steps: Vec<_> = steps
        .iter()
        .zip(1..)
        .map(|(step, number)| format!("  {number}. {step}"))
        .collect();
    format!(
        "\nCreated the kit for {} in {kit_arg}. These verification words identify it:\n\n    {}\n\n\
         Next steps:\n{}",
        Escaped(&kit.payload().cluster),
        kit.words(),
        steps.join("\n")
    )
}

/// An administrator's context does not name the cluster's gateway, and a gateway refuses a kit that
/// may belong to another cluster.
pub(super) fn missing_issuer_note(
    kit_file: &str,
    stored_kit: &Path,
    server: &Server,
    trusted: &[TrustedIssuer],
) -> String {
    let gateway_url = match trusted {
        [only] => only.url.as_str(),
        _ => "GATEWAY-URL",
    };
    format!(
        "\nNOTE: this kit names only the server {}. A gateway at another URL does not start with \
         it, unless the entry's `issuer` is that gateway's URL:\n\
         \n    breakGlass:\
         \n    - issuer: {}\
         \n      kit: {kit_file}  # in Helm values, the contents of this file\n\
         \nDrills fail until the kit's server accepts it too. For a kit that needs no change to the \
         API server, delete these files and {}, and repeat the command with the --context that \
         `kubectl gatepass setup` wrote.",
        Escaped(&server.url),
        Escaped(gateway_url),
        escape::path(stored_kit)
    )
}
