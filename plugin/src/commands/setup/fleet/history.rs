//! The pins that the user last accepted for each cluster of a fleet.
//!
//! Records are never deleted. Otherwise, an attacker who controls the fleet file could remove a cluster, wait until it is pruned, and then
//! add it again with another issuer. The cluster would be reported as new instead of changed.

use std::{collections::BTreeMap, io};

use super::{file::Source, pins::Pins};
use crate::{
    config::trusted_issuers::TrustError,
    os::{paths::Paths, state_file::StateFile},
};

/// Pins by source, and then by cluster name.
type Fleets = BTreeMap<String, BTreeMap<String, Pins>>;

/// One fleet's part of `fleets.json` in the state directory.
pub(super) struct History {
    file: StateFile<Fleets>,
    /// The key of this fleet in the file.
    source: String,
    /// `None` before the first run.
    clusters: Option<BTreeMap<String, Pins>>,
}

impl History {
    pub(super) fn read(paths: &Paths, source: &Source) -> Result<Self, TrustError> {
        let file = StateFile::<Fleets>::new(paths.state_dir().join("fleets.json"));
        let fleets = file.read().map_err(|error| file_error(&file, error))?;
        let stored_fleet = fleets
            .into_iter()
            .find(|(other, _)| source.has_same_location(other));
        let (stored_source, clusters) = stored_fleet.unzip();
        Ok(Self {
            file,
            source: stored_source.unwrap_or_else(|| source.as_str().into()),
            clusters,
        })
    }

    /// Whether the user has ever confirmed a run for this fleet. A confirmed run is recorded even if the fleet had no clusters.
    pub(super) fn has_confirmed_run(&self) -> bool {
        self.clusters.is_some()
    }

    pub(super) fn pins(&self, name: &str) -> Option<&Pins> {
        self.clusters.as_ref()?.get(name)
    }

    pub(super) fn record<'a>(
        &self,
        accepted: impl Iterator<Item = (&'a String, &'a Pins)>,
    ) -> Result<(), TrustError> {
        let accepted = accepted.map(|(name, pins)| (name.clone(), pins.clone()));
        let result =
            (self.file).update(|fleets| fleets.entry(self.source.clone()).or_default().extend(accepted));
        result.map_err(|error| file_error(&self.file, error))
    }
}

fn file_error(file: &StateFile<Fleets>, source: io::Error) -> TrustError {
    TrustError::File {
        path: file.path.clone(),
        source,
    }
}
