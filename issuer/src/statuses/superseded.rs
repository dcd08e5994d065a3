//! Recognizes outdated copies of a revocation in the status queue. Each slow list queues an
//! unconfirmed revocation again. Writing every copy would end in conflicts, and delay other statuses.

use std::collections::VecDeque;
use std::sync::Mutex;

use gatepass_enforcement::revocations::RevocationObject;
use gatepass_transport::sync::lock;
use tokio::time::Instant;

/// The number of versions to remember. Forgetting one costs only a conflict.
const CAPACITY: usize = 1024;

/// The versions that a status write has replaced or found replaced, oldest first.
#[derive(Debug, Default)]
pub(super) struct SupersededVersions(Mutex<VecDeque<Entry>>);

#[derive(Debug)]
struct Entry {
    name: String,
    version: String,
    recorded_at: Instant,
}

impl SupersededVersions {
    pub(super) fn record(&self, object: &RevocationObject) {
        let mut entries = lock(&self.0);
        if entries.len() == CAPACITY {
            entries.pop_front();
        }

        entries.push_back(Entry {
            name: object.name.clone(),
            version: object.version.clone(),
            recorded_at: Instant::now(),
        });
    }

    /// Whether `object` is from a list that began before its version was recorded here. If a later
    /// list returns that version, it is current again, as after a restore of etcd.
    pub(super) fn contains(&self, object: &RevocationObject) -> bool {
        let Some(listed_at) = object.listed_at else {
            return false;
        };

        lock(&self.0)
            .iter()
            .filter(|entry| listed_at <= entry.recorded_at)
            .any(|entry| entry.name == object.name && entry.version == object.version)
    }
}
