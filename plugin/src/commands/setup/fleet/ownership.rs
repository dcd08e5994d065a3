//! Identifies the kubeconfig entries that belong to a fleet.
//!
//! Each context, cluster and user that `setup --fleet` creates has a kubeconfig extension with the
//! fleet's source and the cluster's name. kubectl preserves extensions when it rewrites the file.
//! The context's extension also has the cluster's labels.
//!
//! A fleet never moves or removes other entries. It adopts a context that `setup URL` wrote for the
//! cluster, under its existing name. If the cluster's name is otherwise taken, the new context gets
//! the suffix `-gatepass`. A context that the user copies by hand has the extension too.

use std::collections::{BTreeMap, HashMap, HashSet};

use gatepass_api::kubeconfig::{self, user_name};
use serde_json::{Value, json};

use super::file::{Entry, Source};
use crate::commands::setup::entries::Names;
use crate::commands::setup::kubeconfig::{
    Kubeconfig, List, is_legacy_user, is_user_entry_for_issuer,
};
use crate::fleet::membership::{EXTENSION, is_from_fleet, labels};
use crate::kubernetes::kubeconfig::extension;

/// An index of the kubeconfig's entries, which records the entries that one fleet owns.
pub(super) struct Ownership<'a> {
    source: &'a str,
    /// The settings of each entry. If several entries have the same name, only the first is
    /// included.
    settings: HashMap<(List, &'a str), &'a Value>,
    /// The number of contexts that refer to each cluster and user name, including names that have
    /// no entry.
    references: HashMap<(List, &'a str), usize>,
    /// The fleet's entries, by the cluster's name in the fleet file.
    pub(super) owned: BTreeMap<&'a str, Names>,
    /// The contexts that no fleet has written, by the issuer URL in their cluster entry.
    standalone: HashMap<&'a str, Vec<Names>>,
    /// The context names that [`Self::reserve`] has returned.
    reserved: HashSet<String>,
}

impl<'a> Ownership<'a> {
    pub(super) fn new(kubeconfig: &'a Kubeconfig, source: &'a str) -> Self {
        let mut ownership = Self {
            source,
            settings: HashMap::new(),
            references: HashMap::new(),
            owned: BTreeMap::new(),
            standalone: HashMap::new(),
            reserved: HashSet::new(),
        };

        for list in List::ALL {
            let entries = kubeconfig.entries(list).into_iter();
            ownership
                .settings
                .extend(entries.map(|(name, settings)| ((list, name), settings)));
        }

        for (name, context) in kubeconfig.entries(List::Contexts) {
            let [cluster, user] =
                ["cluster", "user"].map(|key| context[key].as_str().unwrap_or_default());
            let referenced_entries = [(List::Clusters, cluster), (List::Users, user)];
            for key in referenced_entries {
                *ownership.references.entry(key).or_default() += 1;
            }
            let names = Names {
                context: name.into(),
                cluster: cluster.into(),
                user: user.into(),
            };
            let cluster_settings = ownership.settings.get(&(List::Clusters, cluster)).copied();
            if let Some(settings) = cluster_settings.filter(|settings| !is_from_fleet(settings))
                && let Some(issuer) = extension(settings, kubeconfig::EXTENSION)["issuer"].as_str()
            {
                ownership
                    .standalone
                    .entry(issuer)
                    .or_default()
                    .push(names.clone());
            }
            // If the user has changed a context to use another cluster or user entry, the fleet no
            // longer owns that context.
            let is_intact = |cluster_name: &&str| {
                let is_usable = |&(list, name): &(List, &str)| {
                    !name.is_empty() && ownership.may_write(list, name, cluster_name)
                };
                referenced_entries.iter().all(is_usable)
            };
            // The fleet still owns a context that the user renamed. If the user copied a context,
            // prefer the original, which has the same name as its cluster entry.
            if let Some(cluster_name) = ownership.fleet_cluster_name(context).filter(is_intact)
                && (name == cluster || !ownership.owned.contains_key(cluster_name))
            {
                ownership.owned.insert(cluster_name, names);
            }
        }
        ownership
    }

    /// Whether any kubeconfig entry was written for this source. This detects an earlier run even
    /// if the state directory was lost.
    pub(super) fn has_entries_from(&self, source: &Source) -> bool {
        let sources = self.settings.values();
        let mut sources =
            sources.filter_map(|settings| extension(settings, EXTENSION)["source"].as_str());
        sources.any(|other| source.has_same_location(other))
    }

    /// The settings of an entry, or null if there is none.
    pub(super) fn settings<'s>(&'s self, list: List, name: &'s str) -> &'s Value {
        self.settings.get(&(list, name)).unwrap_or(&&Value::Null)
    }

    /// The number of contexts that refer to a cluster or user entry.
    pub(super) fn references(&self, list: List, name: &str) -> usize {
        self.references.get(&(list, name)).copied().unwrap_or(0)
    }

    /// The contexts that `setup URL` wrote for this cluster's issuer, starting with those that are
    /// named after their cluster entry.
    pub(super) fn adoptable(&self, entry: &Entry) -> impl Iterator<Item = Names> {
        let contexts = self
            .standalone
            .get(entry.url.as_str())
            .map_or(&[][..], Vec::as_slice);

        let mut candidates: Vec<_> = contexts.iter().collect();
        candidates.sort_by_key(|names| names.context != names.cluster);
        candidates.into_iter().filter_map(move |names| {
            // The fleet may move the cluster entry later. A context with another user would then
            // send its credentials to the new server.
            let has_other_user =
                |other: &Names| other.cluster == names.cluster && other.user != names.user;
            let user = self.settings(List::Users, &names.user);
            let context = self.settings(List::Contexts, &names.context);
            if contexts.iter().any(has_other_user) || is_from_fleet(user) || is_from_fleet(context)
            {
                return None;
            }
            if is_user_entry_for_issuer(user, entry.url.as_str()) {
                return Some(names.clone());
            }
            // The legacy user entry serves other clusters too, so the context needs a new one.
            let new_user = user_name(&names.cluster);
            let is_free = self.references(List::Users, &new_user) == 0
                && self.settings(List::Users, &new_user).is_null();
            (is_legacy_user(user) && is_free).then(|| Names {
                user: new_user,
                ..names.clone()
            })
        })
    }

    /// Picks unused names for a new cluster. Also avoids a name that has no entry but that an
    /// existing context refers to, because that context would then send its own credentials to the
    /// fleet's server.
    pub(super) fn reserve(&mut self, cluster_name: &str) -> Names {
        let mut name = cluster_name.to_owned();
        loop {
            let user = user_name(&name);
            let is_free = |list, name| {
                self.references(list, name) == 0 && self.may_write(list, name, cluster_name)
            };
            if !self.settings.contains_key(&(List::Contexts, name.as_str()))
                && is_free(List::Clusters, &name)
                && is_free(List::Users, &user)
                && self.reserved.insert(name.clone())
            {
                return Names {
                    context: name.clone(),
                    cluster: name,
                    user,
                };
            }
            name.push_str("-gatepass");
        }
    }

    /// Adds the fleet's extension to the context, cluster and user of a single-context kubeconfig.
    pub(super) fn add_extension(&self, entries: &mut Value, entry: &Entry, names: &Names) {
        for list in List::ALL {
            let mut fleet_extension = json!({"source": self.source, "name": entry.name});
            if list == List::Contexts {
                fleet_extension["labels"] = json!(entry.labels);
                // Remove the labels that the fleet file no longer has. A null value removes the key
                // when the entries are merged.
                for key in labels(self.settings(list, &names.context)).into_keys() {
                    if !entry.labels.contains_key(&key) {
                        fleet_extension["labels"][key] = Value::Null;
                    }
                }
            }
            let extensions = &mut entries[list.key()][0][list.settings_key()]["extensions"];
            let mut extension_list = extensions.as_array().cloned().unwrap_or_default();
            extension_list.push(json!({"name": EXTENSION, "extension": fleet_extension}));
            *extensions = extension_list.into();
        }
    }

    /// If this fleet wrote these settings, returns the name of their cluster in the fleet file.
    fn fleet_cluster_name<'s>(&self, settings: &'s Value) -> Option<&'s str> {
        let fleet_extension = extension(settings, EXTENSION);
        if fleet_extension["source"] != self.source {
            return None;
        }

        fleet_extension["name"].as_str()
    }

    /// Whether the entry does not exist, or was written by this fleet for this cluster.
    fn may_write(&self, list: List, name: &str, cluster_name: &str) -> bool {
        let settings = self.settings.get(&(list, name));
        settings.is_none_or(|settings| self.fleet_cluster_name(settings) == Some(cluster_name))
    }
}
