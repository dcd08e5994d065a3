//! A cluster's pins: the settings that determine where the user's tokens and requests are sent. A
//! pin changes only with the user's consent.

use std::collections::HashMap;

use data_encoding::{BASE64, HEXLOWER};
use gatepass_api::ApiServer;
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::config::ca_bundle;
use gatepass_client::config::settings::normalize_certificates;
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::keys::sha256_hex;
use pem::Pem;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::commands::setup::ca;
use crate::kubernetes::kubeconfig::extension;

/// A field is `None` if it is unknown: the trusted issuers file and the kubeconfig each hold only
/// some pins. CAs are stored as fingerprints.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Pins {
    pub(super) url: Option<String>,
    pub(super) ca: Option<String>,
    cluster_id: Option<String>,
    pub(super) identity_provider: Option<String>,
    pub(super) client_id: Option<String>,
    pub(super) tenant: Option<String>,
    pub(super) identity_provider_ca: Option<String>,
    pub(super) api_server: Option<String>,
    api_server_ca: Option<String>,
    /// Maps each CA bundle's [`legacy_fingerprint`] to its current one.
    #[serde(skip)]
    aliases: HashMap<String, String>,
}

/// A pin whose value differs from the one that the user accepted.
#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Change {
    /// The JSON name of the field in [`Pins`].
    pub(super) pin: &'static str,
    #[serde(skip)]
    pub(super) title: &'static str,
    pub(super) from: String,
    pub(super) to: String,
}

/// The placeholder fingerprint for the system's CAs.
pub(super) const SYSTEM_CAS: &str = "system";
/// The value of the `apiServer` pin for a cluster that is accessed through the gateway.
const GATEWAY: &str = "gateway";

impl Pins {
    /// The pins that are stored in the trusted issuers file.
    pub(super) fn from_issuer(trusted: &TrustedIssuer) -> Self {
        let idp = &trusted.identity_provider;
        Self {
            url: Some(trusted.url.clone()),
            ca: Some(fingerprint(trusted.certificate_authority.as_deref())),
            cluster_id: Some(trusted.cluster_id.clone()),
            identity_provider: Some(idp.issuer.clone()),
            client_id: Some(idp.client_id.clone()),
            tenant: Some(idp.tenant.to_string()),
            identity_provider_ca: Some(fingerprint(idp.certificate_authority.as_deref())),
            ..Self::default()
        }
    }

    pub(super) fn from_cluster(trusted: &TrustedIssuer, server: &ApiServer) -> Self {
        let bundles = [
            &trusted.certificate_authority,
            &trusted.identity_provider.certificate_authority,
            &server.certificate_authority,
        ];
        let alias = |ca: &String| (legacy_fingerprint(ca), fingerprint(Some(ca)));

        Self {
            aliases: bundles.into_iter().flatten().map(alias).collect(),
            api_server: Some(api_server_pin(&server.url, &trusted.url)),
            api_server_ca: Some(fingerprint(server.certificate_authority.as_deref())),
            ..Self::from_issuer(trusted)
        }
    }

    /// The pins that are stored in a kubeconfig's cluster entry.
    pub(super) fn from_kubeconfig(cluster: &Value) -> Self {
        let settings = extension(cluster, EXTENSION);
        let Some(url) = settings["issuer"].as_str() else {
            return Self::default();
        };
        let ca = settings["certificateAuthorityData"].as_str();
        let ca = ca.and_then(|data| String::from_utf8(BASE64.decode(data.as_bytes()).ok()?).ok());
        Self {
            url: Some(url.into()),
            ca: Some(fingerprint(ca.as_deref())),
            api_server: cluster["server"]
                .as_str()
                .map(|server| api_server_pin(server, url)),
            ..Self::default()
        }
    }

    /// The pins that differ from any of `earlier`, each listed once.
    pub(super) fn changes_from(&self, earlier: &[&Self]) -> Vec<Change> {
        let change = |(index, (pin, title, new_value)): (usize, Field<'_>)| {
            let new_value = new_value?;
            let mut earlier = earlier.iter().filter_map(|pins| pins.fields()[index].2);
            let differs = |old: &&String| self.aliases.get(*old).unwrap_or(old) != new_value;
            Some(Change {
                pin,
                title,
                from: earlier.find(differs)?.clone(),
                to: new_value.clone(),
            })
        };
        self.fields()
            .into_iter()
            .enumerate()
            .filter_map(change)
            .collect()
    }

    fn fields(&self) -> [Field<'_>; 9] {
        [
            ("url", "issuer URL", &self.url),
            ("ca", "issuer's CA", &self.ca),
            ("clusterId", "cluster ID", &self.cluster_id),
            (
                "identityProvider",
                "identity provider",
                &self.identity_provider,
            ),
            ("clientId", "client ID", &self.client_id),
            ("tenant", "tenant", &self.tenant),
            (
                "identityProviderCa",
                "identity provider's CA",
                &self.identity_provider_ca,
            ),
            ("apiServer", "API server", &self.api_server),
            ("apiServerCa", "API server's CA", &self.api_server_ca),
        ]
        .map(|(pin, title, value)| (pin, title, value.as_ref()))
    }
}

/// A pin's name in JSON, its name in messages, and its value.
type Field<'a> = (&'static str, &'static str, Option<&'a String>);

fn api_server_pin(server: &str, issuer: &str) -> String {
    match server {
        _ if server == issuer => GATEWAY.into(),
        // A server address of literally `gateway` is a host name to kubectl. Add the scheme, so
        // that its pin differs from the gateway's.
        GATEWAY => format!("https://{server}"),
        _ => server.into(),
    }
}

/// Returns the fingerprint of a CA bundle. It consists of the hash of its public keys, which users
/// can compare with `caHash`, and a hash of the whole bundle.
fn fingerprint(ca: Option<&str>) -> String {
    let Some(ca) = ca else {
        return SYSTEM_CAS.into();
    };
    let blocks = pem::parse_many(ca).unwrap_or_default();

    // Sorting drops all other text, in which kubectl's parser might find a further certificate.
    let has_only_certificates = normalize_certificates(ca)
        .is_some_and(|pem| pem.split_ascii_whitespace().eq(ca.split_ascii_whitespace()));
    if has_only_certificates {
        return format_fingerprint(&blocks, &ca_bundle::sorted(ca));
    }
    format_fingerprint(&blocks, ca)
}

/// The fingerprint that a stored history may have instead. It depends on the bundle's order.
fn legacy_fingerprint(ca: &str) -> String {
    format_fingerprint(pem::parse(ca).ok().as_slice(), ca)
}

fn format_fingerprint(blocks: &[Pem], text: &str) -> String {
    let keys = match ca::key_hash(blocks) {
        Some(hash) if !blocks.is_empty() => format!("sha256:{}", HEXLOWER.encode(hash.as_ref())),
        _ => "invalid".into(),
    };
    format!("{keys} (PEM {})", &sha256_hex(text.as_bytes())[..32])
}

#[cfg(test)]
mod tests {
    use gatepass_client::testing::fixtures::pinned;

    use super::*;

    fn new_ca() -> String {
        let certificate = rcgen::generate_simple_self_signed([]).unwrap().cert;
        normalize_certificates(&certificate.pem()).unwrap()
    }

    fn announced_hash(bundle: &str) -> String {
        let hash = ca::key_hash(&pem::parse_many(bundle).unwrap()).unwrap();
        format!("sha256:{}", HEXLOWER.encode(hash.as_ref()))
    }

    fn with_server_ca(bundle: &str) -> Pins {
        let server = ApiServer {
            url: "https://api".into(),
            certificate_authority: Some(bundle.into()),
        };
        Pins::from_cluster(&pinned(), &server)
    }

    #[test]
    fn stored_tenant_is_a_pin() {
        let stored: Pins = serde_json::from_str(r#"{"tenant": "organization=acme"}"#).unwrap();

        let changes = Pins::from_issuer(&pinned()).changes_from(&[&stored]);

        assert_eq!(changes.len(), 1);
        assert_eq!(
            (changes[0].pin, &*changes[0].from),
            ("tenant", "organization=acme")
        );
    }

    #[test]
    fn added_ca_is_shown_with_the_announced_hash() {
        let old = new_ca();
        let both = format!("{old}{}", new_ca());

        let changes = with_server_ca(&both).changes_from(&[&with_server_ca(&old)]);

        assert!(changes[0].from.starts_with(&announced_hash(&old)));
        assert!(changes[0].to.starts_with(&announced_hash(&both)));
    }

    #[test]
    fn reordering_is_not_a_change_but_added_text_is() {
        let (old, new) = (new_ca(), new_ca());
        let accepted = with_server_ca(&format!("{old}{new}"));
        let changes = |bundle: String| with_server_ca(&bundle).changes_from(&[&accepted]);

        assert_eq!(changes(format!("{new}{old}")), []);
        assert_eq!(changes(format!("{old}{new}text")).len(), 1);
    }

    #[test]
    fn record_of_earlier_version_matches_only_its_bundle() {
        let first = new_ca();
        let bundle = format!("{first}{}", new_ca());
        let text_hash = &sha256_hex(bundle.as_bytes())[..32];
        let recorded = Pins {
            api_server_ca: Some(format!("{} (PEM {text_hash})", announced_hash(&first))),
            ..Pins::default()
        };
        let changes = |bundle: &str| with_server_ca(bundle).changes_from(&[&recorded]);

        assert_eq!(changes(&bundle), []);
        assert_eq!(changes(&format!("{first}{}", new_ca())).len(), 1);
    }
}
