//! How a rotation is stored in the Secret.
//!
//! The signing keys stay in the entries that every release reads, so a rollback works at any step. The chart renders no entry, so Helm and
//! Argo CD change none.

use std::collections::BTreeMap;

use gatepass_core::policy::key_rotation::{KeySet, Keys, Rotation, VerifyingKeys, fingerprint};
use k8s_openapi::ByteString;
use k8s_openapi::api::core::v1::Secret;
use kube::api::ResourceExt as _;

use crate::ca::keys::secret::entry;
use crate::config::sections::key_rotation::Unsupported;

/// The annotation that maps each pod's name to the fingerprint of its keys, in JSON.
const REPORTS_ANNOTATION: &str = "gatepass.dev/loaded-keys";
pub(super) const FIELD_MANAGER: &str = "gatepass-issuer";
/// The field managers that do not write the keys again. The API server records the issuer's first write as `unknown`, and fields without
/// a manager as `before-first-apply`.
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
        let text = |name| std::str::from_utf8(&secret.data.as_ref()?.get(name)?.0).ok();
        let required = |name| text(name).map(str::to_owned).ok_or(name);
        let signing = KeySet {
            ca_key: required(entry::CA_KEY)?,
            verifying: VerifyingKeys {
                ca_certificate: required(entry::CA_CERTIFICATE)?,
                marker_key: required(entry::MARKER_KEY)?,
            },
        };
        let rotation =
            text(entry::ROTATION).and_then(|text| Rotation::parse(text, &signing.verifying.marker_key));
        Ok(Self {
            fingerprint: fingerprint(&entry::FINGERPRINTED.map(|name| text(name).unwrap_or_default())),
            keys: Keys {
                signing,
                rotation: rotation.unwrap_or_default(),
            },
            secret,
        })
    }

    /// Returns the Secret with other keys, which no replica has reported yet.
    pub(super) fn with_keys(&self, keys: &Keys) -> Secret {
        let mut secret = self.secret.clone();
        secret.annotations_mut().remove(REPORTS_ANNOTATION);
        let KeySet { ca_key, verifying } = &keys.signing;
        let entries = [
            (entry::CA_CERTIFICATE, &verifying.ca_certificate),
            (entry::DIRECT_MODE_CA, &verifying.ca_certificate),
            (entry::CA_KEY, ca_key),
            (entry::MARKER_KEY, &verifying.marker_key),
            (entry::ROTATION, &keys.stored_rotation()),
        ];
        let entries = entries.map(|(name, text)| (name.to_owned(), ByteString(text.clone().into())));
        secret.data.get_or_insert_default().extend(entries);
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

    /// Fails if another tool, such as External Secrets, Terraform or `kubectl apply`, has written one of the keys.
    pub(super) fn check_manager(&self) -> Result<(), Unsupported> {
        for managed in self.secret.managed_fields() {
            let manager = managed.manager.as_deref().unwrap_or_default();
            let owns = |name| {
                let fields = managed.fields_v1.as_ref();
                fields.is_some_and(|fields| {
                    !fields.0["f:data"][format!("f:{name}")].is_null()
                        || !fields.0["f:stringData"][format!("f:{name}")].is_null()
                })
            };
            if !ONE_TIME_MANAGERS.contains(&manager)
                && [entry::CA_CERTIFICATE, entry::CA_KEY, entry::MARKER_KEY]
                    .into_iter()
                    .any(owns)
            {
                return Err(Unsupported::OtherManager(manager.to_owned()));
            }
        }
        Ok(())
    }
}
