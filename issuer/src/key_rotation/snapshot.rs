//! How a rotation is stored in the Secret.
//!
//! The signing keys stay in the entries that every release reads, so a rollback works at any step.
//! The chart renders no entry, so Helm and Argo CD change none.

use std::collections::BTreeMap;

use gatepass_core::policy::key_rotation::{IssuerKeySet, Keys, VerifyingKeys, fingerprint};
use k8s_openapi::api::core::v1::Secret;
use kube::api::ResourceExt as _;

use crate::ca::keys::secret::entries::{self, Entries};
use crate::ca::keys::secret::{FIELD_MANAGER, key_managers};
use crate::config::sections::key_rotation::Unsupported;

/// The annotation that maps each pod's name to the fingerprint of its keys, in JSON.
const REPORTS_ANNOTATION: &str = "gatepass.dev/loaded-keys";
/// The field managers that do not write the keys again. The API server records a write that names
/// no manager as `unknown`, and fields without a manager as `before-first-apply`.
const ONE_TIME_MANAGERS: [&str; 7] = [
    FIELD_MANAGER,
    "unknown",
    "before-first-apply",
    "kubectl-create",
    "kubectl-edit",
    "kubectl-patch",
    "kubectl-replace",
];

/// One version of the Secret.
pub(super) struct Snapshot {
    pub(super) secret: Secret,
    pub(super) keys: Keys,
    pub(super) fingerprint: String,
}

impl Snapshot {
    /// Fails with the name of a missing entry.
    pub(super) fn new(secret: Secret) -> Result<Self, &'static str> {
        let stored = Entries::of(&secret);
        if let Some(missing) = entries::SIGNING.into_iter().find(|name| !stored.has(name)) {
            return Err(missing);
        }

        let [ca_certificate, ca_key, marker_key] = entries::SIGNING.map(|name| stored.text(name));
        let fingerprint = fingerprint(&[&ca_key, &marker_key, &stored.text(entries::ROTATION)]);
        let verifying = VerifyingKeys {
            ca_certificate,
            marker_key,
        };

        Ok(Self {
            fingerprint,
            keys: Keys {
                signing: IssuerKeySet { ca_key, verifying },
                rotation: stored.rotation(),
            },
            secret,
        })
    }

    /// Returns the Secret with other keys, which no replica has reported yet.
    pub(super) fn with_keys(&self, keys: &Keys) -> Secret {
        let mut secret = self.secret.clone();
        secret.annotations_mut().remove(REPORTS_ANNOTATION);
        let IssuerKeySet { ca_key, verifying } = &keys.signing;
        let mut stored = Entries::of(&secret);
        stored.set(entries::CA_CERTIFICATE, &*verifying.ca_certificate);
        stored.set(entries::DIRECT_MODE_CA, &*verifying.ca_certificate);
        stored.set(entries::CA_KEY, ca_key.as_str());
        stored.set(entries::MARKER_KEY, &*verifying.marker_key);
        stored.set(entries::ROTATION, keys.stored_rotation());
        secret.data = Some(stored.0);
        secret
    }

    pub(super) fn is_loaded_by(&self, pod: &str) -> bool {
        self.reports().get(pod) == Some(&self.fingerprint)
    }

    /// Records that `pod` has loaded these keys.
    pub(super) fn report(&mut self, pod: &str) {
        let mut reports = self.reports();
        reports.insert(pod.to_owned(), self.fingerprint.clone());
        let reports = serde_json::to_string(&reports).expect("a map of strings serializes to JSON");
        self.secret
            .annotations_mut()
            .insert(REPORTS_ANNOTATION.into(), reports);
    }

    fn reports(&self) -> BTreeMap<String, String> {
        let annotation = self.secret.annotations().get(REPORTS_ANNOTATION);
        annotation
            .and_then(|text| serde_json::from_str(text).ok())
            .unwrap_or_default()
    }

    /// Fails if another tool, such as External Secrets, Terraform or `kubectl apply`, has written
    /// one of the keys.
    pub(super) fn check_manager(&self) -> Result<(), Unsupported> {
        let mut others =
            key_managers(&self.secret).filter(|manager| !ONE_TIME_MANAGERS.contains(manager));
        match others.next() {
            Some(manager) => Err(Unsupported::OtherManager(manager.to_owned())),
            None => Ok(()),
        }
    }
}
