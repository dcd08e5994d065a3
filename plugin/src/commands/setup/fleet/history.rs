//! The pins that the user last accepted for each cluster of a fleet.
//!
//! Records are never deleted. Otherwise, an attacker who controls the fleet file could remove a
//! cluster, wait until it is pruned, and then add it again with another issuer. The cluster would
//! be reported as new instead of changed.
//!
//! URLs with different queries are different fleets. A query may contain a token, so only its hash
//! is printed or stored.

use std::collections::BTreeMap;
use std::io;

use gatepass_client::config::trusted_issuers::TrustError;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::state_file::StateFile;
use serde::{Deserialize, Serialize};

use super::file::Source;
use super::pins::Pins;

/// Records by source, and then by cluster name.
type Fleets = BTreeMap<String, BTreeMap<String, Record>>;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    #[serde(flatten)]
    pins: Pins,
    /// Whether the user accepted the pins for exactly the source under which they are stored. If
    /// not, the record may be that of any URL that differs from this source only in the query.
    #[serde(default)]
    exact_source: bool,
}

/// One fleet's part of `fleets.json` in the state directory.
pub(super) struct History<'a> {
    file: StateFile<Fleets>,
    source: &'a Source,
    /// This fleet, and those whose URLs differ only in the query.
    fleets: Fleets,
}

impl<'a> History<'a> {
    pub(super) fn read(paths: &Paths, source: &'a Source) -> Result<Self, TrustError> {
        let file = StateFile::<Fleets>::new(paths.state_dir().join("fleets.json"));
        let mut fleets = file.read().map_err(|error| file_error(&file, error))?;
        fleets.retain(|other, _| source.has_same_location(other));
        Ok(Self {
            file,
            source,
            fleets,
        })
    }

    /// Whether the user has ever confirmed a run for this location, even one without clusters. The
    /// query is ignored, or each run with a newly signed URL would be a first run.
    pub(super) fn has_confirmed_run(&self) -> bool {
        !self.fleets.is_empty()
    }

    /// The pins that the user accepted for a cluster. `context_issuer` is the issuer of the context
    /// that this fleet has for the cluster.
    pub(super) fn pins(&self, name: &str, context_issuer: Option<&str>) -> Option<&Pins> {
        let own = self
            .fleets
            .get(self.source.as_str())
            .and_then(|clusters| clusters.get(name));
        let own =
            own.filter(|record| record.exact_source || matches!(self.source, Source::Path(_)));

        // A record without `exact_source` may be another fleet's, so it must not justify moving
        // this fleet's context. Without a context, the cluster needs consent in any case, and the
        // record can only turn an `add` into a `change`.
        let mut records = self
            .fleets
            .values()
            .filter_map(|clusters| clusters.get(name));
        let is_plausible = |record: &&Record| {
            !record.exact_source
                && context_issuer.is_none_or(|url| record.pins.url.as_deref() == Some(url))
        };

        Some(&own.or_else(|| records.find(is_plausible))?.pins)
    }

    pub(super) fn record<'p>(
        &self,
        accepted: impl Iterator<Item = (&'p String, &'p Pins)>,
    ) -> Result<(), TrustError> {
        let records = accepted.map(|(name, pins)| {
            let record = Record {
                pins: pins.clone(),
                exact_source: true,
            };
            (name.clone(), record)
        });
        let source = self.source.as_str().to_owned();
        let result = self
            .file
            .update(|fleets| fleets.entry(source).or_default().extend(records));
        result.map_err(|error| file_error(&self.file, error))
    }
}

fn file_error(file: &StateFile<Fleets>, source: io::Error) -> TrustError {
    TrustError::File {
        path: file.path.clone(),
        source,
    }
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fake_home::{FakeHome, UNREACHABLE_URL};

    use super::*;

    /// A stored history without exact sources, after `setup` of `?ref=staging` and then of
    /// `?ref=prod`. The staging fleet's key holds the pins of prod.
    const SHARED_HISTORY: &str = include_str!("history/shared.json");

    #[test]
    fn record_of_earlier_version_applies_only_to_its_issuer() {
        let (staging_issuer, prod_issuer) = ("https://localhost:42333", "https://localhost:40919");
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let file = StateFile::<Fleets>::new(home.paths.state_dir().join("fleets.json"));
        file.update(|_| ()).unwrap();
        std::fs::write(&file.path, SHARED_HISTORY).unwrap();
        let accepted_url = |query: &str, context_issuer| {
            let source =
                Source::parse(&format!("https://localhost:59377/fleet.yaml?{query}")).unwrap();
            let history = History::read(&home.paths, &source).unwrap();
            assert!(history.has_confirmed_run());
            history.pins("main", context_issuer)?.url.clone()
        };
        assert_eq!(
            accepted_url("ref=prod", Some(prod_issuer)).unwrap(),
            prod_issuer
        );
        assert_eq!(accepted_url("ref=prod", None).unwrap(), prod_issuer);
        assert_eq!(accepted_url("ref=staging", Some(staging_issuer)), None);
    }
}
