//! Copies the profile from a cluster's exec extension into the exec arguments of its contexts.
//!
//! Most client libraries do not pass the extension to the plugin. Without the argument, they would
//! act as the default profile's user.

use std::collections::{HashMap, HashSet};

use gatepass_api::kubeconfig::EXTENSION;
use serde_json::{Value, json};

use super::entries::{PROFILE_FLAG, profile_argument};
use super::kubeconfig::{Kubeconfig, List, is_user_entry_for_issuer};
use crate::kubernetes::kubeconfig::extension;

/// Updates the contexts of these issuers. A context gets its own user entry if it shares one with a
/// context that has another profile. Customized user entries are left for `doctor` to report.
pub(super) fn copy_to_arguments(kubeconfig: &mut Kubeconfig, issuers: &HashSet<&str>) {
    let clusters: HashMap<_, _> = kubeconfig.entries(List::Clusters).into_iter().collect();
    let users: HashMap<_, _> = kubeconfig.entries(List::Users).into_iter().collect();
    let issuer_and_profile = |context: &Value| {
        let settings = extension(clusters.get(context["cluster"].as_str()?)?, EXTENSION);
        settings["issuer"]
            .as_str()
            .zip(settings["profile"].as_str())
    };

    let contexts = kubeconfig.entries(List::Contexts);
    let mut updates = Vec::new();
    for &(context_name, context) in &contexts {
        let Some((issuer, profile)) = issuer_and_profile(context) else {
            continue;
        };
        let mut name = context["user"].as_str().unwrap_or_default().to_owned();
        let Some(&user) = users.get(name.as_str()) else {
            continue;
        };
        if !issuers.contains(issuer)
            || !is_user_entry_for_issuer(user, issuer)
            || profile_argument(user).is_some()
        {
            continue;
        }
        let mut user = user.clone();
        if let Some(args) = user["exec"]["args"].as_array_mut() {
            args.extend([PROFILE_FLAG.into(), profile.into()]);
        }
        let is_shared = contexts.iter().any(|(_, other)| {
            other["user"] == context["user"] && issuer_and_profile(other) != Some((issuer, profile))
        });
        if is_shared {
            name = format!("{name}-{profile}");
            let is_reusable = |other| {
                is_user_entry_for_issuer(other, issuer) && profile_argument(other) == Some(profile)
            };
            while users
                .get(name.as_str())
                .is_some_and(|&other| !is_reusable(other))
            {
                name.push_str("-setup");
            }
        }
        updates.push(json!({
            "users": [{"name": name, "user": user}],
            "contexts": [{"name": context_name, "context": {"user": name}}],
        }));
    }

    for update in updates {
        kubeconfig.merge(&update);
    }
}
