//! Points kubelogin's contexts at new cluster and user entries, in memory.

use std::collections::BTreeSet;

use gatepass_api::kubeconfig::user_name;
use serde_json::{Value, json};

use super::error::ReplaceError;
use crate::commands::setup::SetupError;
use crate::commands::setup::edit::Edit;
use crate::commands::setup::entries::{Names, context_entry, entries, profile_argument};
use crate::commands::setup::kubeconfig::{Kubeconfig, List, SUFFIX, namespace, normalize};

/// The contexts that have the same cluster and user entries as the one that the user has named.
pub(super) struct OldContexts {
    /// Sorted, as `kubectl config` sorts them when it rewrites a file.
    pub(super) names: Vec<String>,
    /// Their namespaces, each listed once.
    pub(super) namespaces: Vec<String>,
    pub(super) cluster_name: String,
    pub(super) user_name: String,
    /// The settings of the cluster entry.
    pub(super) cluster: Value,
    /// The settings of the user entry.
    pub(super) user: Value,
}

impl OldContexts {
    pub(super) fn find(kubeconfig: &Kubeconfig, name: &str) -> Result<Self, SetupError> {
        let context = kubeconfig.context(name)?;
        let cluster_name = context["cluster"].as_str().unwrap_or_default();
        let user_name = context["user"].as_str().unwrap_or_default();
        let cluster = kubeconfig.cluster(cluster_name)?;

        let contexts = kubeconfig.entries(List::Contexts).into_iter();
        let (names, namespaces): (BTreeSet<_>, BTreeSet<_>) = contexts
            .filter(|(_, other)| other["cluster"] == cluster_name && other["user"] == user_name)
            .map(|(name, context)| (name.to_owned(), namespace(context).to_owned()))
            .unzip();

        Ok(Self {
            names: names.into_iter().collect(),
            namespaces: namespaces.into_iter().collect(),
            cluster_name: cluster_name.into(),
            user_name: user_name.into(),
            cluster,
            user: kubeconfig
                .user(user_name)
                .map(normalize)
                .unwrap_or_default(),
        })
    }

    pub(super) fn server(&self) -> &str {
        self.cluster["server"].as_str().unwrap_or_default()
    }

    pub(super) fn proxy_url(&self) -> Option<&str> {
        self.cluster["proxy-url"].as_str()
    }

    /// Refuses a context that has another cluster or user when its file is used alone, because the
    /// comparison says nothing about those.
    pub(super) fn require_unambiguous(&self, kubeconfig: &Kubeconfig) -> Result<(), ReplaceError> {
        let entries = [
            (List::Clusters, &self.cluster_name),
            (List::Users, &self.user_name),
        ];

        for context in &self.names {
            for (list, name) in entries {
                if let Some(path) = kubeconfig.file_with_hidden_entry(context, list, name) {
                    return Err(ReplaceError::HiddenEntry {
                        entry: format!("{} {name}", list.settings_key()),
                        path: path.into(),
                    });
                }
            }
        }
        Ok(())
    }

    /// Whether a comparison that was made for `other` also holds for these contexts. The user
    /// entries may differ in the defaults that `kubectl config` adds when it rewrites a file.
    pub(super) fn is_same_as(&self, other: &Self) -> bool {
        let login =
            |old: &Self| ["command", "args", "env"].map(|key| old.user["exec"][key].clone());

        self.names == other.names
            && self.server() == other.server()
            && self.proxy_url() == other.proxy_url()
            && self.cluster_name == other.cluster_name
            && self.user_name == other.user_name
            && self.user["as"] == other.user["as"]
            && login(self) == login(other)
    }
}

pub(super) struct Switch {
    pub(super) old: OldContexts,
    /// The settings of the new cluster entry.
    pub(super) cluster: Value,
    /// The settings of the new user entry.
    pub(super) user: Value,
    /// Files that stay unchanged, but that kubectl usually merges with the changed ones.
    pub(super) excluded_files: Kubeconfig,
    /// The context that becomes the current one.
    pub(super) selected: Option<String>,
    /// The name that the issuer gives its cluster.
    pub(super) cluster_title: String,
    issuer: String,
}

impl Switch {
    pub(super) fn new(old: OldContexts, edit: &Edit<'_>, excluded_files: Kubeconfig) -> Self {
        let mut server = edit.server.clone();
        server["proxy-url"] = json!(old.proxy_url());
        let entries = entries(
            &Names::default(),
            &server,
            edit.pins,
            edit.discovery,
            &edit.program,
            &Value::Null,
        );

        Self {
            old,
            cluster: normalize(&entries["clusters"][0]["cluster"]),
            user: normalize(&entries["users"][0]["user"]),
            excluded_files,
            selected: (edit.command.from_kubelogin.clone()).filter(|_| edit.command.switch),
            cluster_title: edit.discovery.cluster.name.clone(),
            issuer: edit.pins.url.clone(),
        }
    }

    /// Every file with one of the contexts gets the new entries, so that a file that worked on its
    /// own still does, and a failure to write the next file leaves no context broken.
    pub(super) fn apply_to(&self, kubeconfig: &mut Kubeconfig) {
        let names = self.entry_names(kubeconfig);
        for context in &self.old.names {
            let entries = json!({
                "clusters": [{"name": names.cluster, "cluster": self.cluster}],
                "users": [{"name": names.user, "user": self.user}],
                "contexts": [context_entry(context, &names)],
            });
            kubeconfig.merge_beside_context(context, entries);
        }

        if let Some(context) = &self.selected {
            kubeconfig.merge(&json!({"current-context": context}));
        }
    }

    pub(super) fn new_server(&self) -> &str {
        self.cluster["server"].as_str().unwrap_or_default()
    }

    /// In direct mode, the contexts keep their address, so they cannot move to another cluster.
    pub(super) fn keeps_server(&self) -> bool {
        self.new_server() == self.old.server()
    }

    /// Whether a switch by hand to the entries `names` would give a context another address, or a
    /// profile that was not compared.
    pub(super) fn conflicts_with(&self, names: &Names, kubeconfig: &Kubeconfig) -> bool {
        [kubeconfig, &self.excluded_files].iter().any(|kubeconfig| {
            let cluster = kubeconfig.cluster(&names.cluster);
            let has_other_address =
                cluster.is_ok_and(|cluster| cluster["server"] != self.cluster["server"]);
            let profile = kubeconfig.user(&names.user).and_then(profile_argument);

            has_other_address || profile.is_some()
        })
    }

    /// Reuses an existing entry only if it needs no change, because other contexts may use it.
    fn entry_names(&self, kubeconfig: &Kubeconfig) -> Names {
        let is_taken = |list, name: &str, wanted: &Value| {
            let excluded = self.excluded_files.entries_of_all_files(list);
            let mut entries = kubeconfig.entries_of_all_files(list).chain(excluded);
            entries.any(|(other, settings)| other == name && normalize(settings) != *wanted)
        };

        // Two issuers may give their clusters one name, and two files that are switched separately
        // may later be merged. Their old entries must already have had distinct names for that.
        let preferred = format!("{}{SUFFIX}", self.old.cluster_name);
        let mut cluster = kubeconfig.available_name(&preferred, &self.issuer);
        while is_taken(List::Clusters, &cluster, &self.cluster) {
            cluster.push_str(SUFFIX);
        }

        let mut user = user_name(&cluster);
        while is_taken(List::Users, &user, &self.user) {
            user.push_str("-setup");
        }

        Names {
            cluster,
            user,
            ..Names::default()
        }
    }
}

#[cfg(test)]
mod tests;
