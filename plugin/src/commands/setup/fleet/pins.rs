//! A cluster's pins: the settings that determine where the user's tokens and requests are sent. A
//! pin changes only with the user's consent.

use data_encoding::{BASE64, HEXLOWER};
use gatepass_api::ApiServer;
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::config::trusted_issuers::TrustedIssuer;
use gatepass_client::keys::sha256_hex;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::clients::kubeconfig::extension;
use crate::commands::setup::ca;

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
    pub(super) identity_provider_ca: Option<String>,
    pub(super) api_server: Option<String>,
    api_server_ca: Option<String>,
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
            identity_provider_ca: Some(fingerprint(idp.certificate_authority.as_deref())),
            ..Self::default()
        }
    }

    pub(super) fn from_cluster(trusted: &TrustedIssuer, server: &ApiServer) -> Self {
        Self {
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
            Some(Change {
                pin,
                title,
                from: earlier.find(|old_value| *old_value != new_value)?.clone(),
                to: new_value.clone(),
            })
        };
        self.fields()
            .into_iter()
            .enumerate()
            .filter_map(change)
            .collect()
    }

    fn fields(&self) -> [Field<'_>; 8] {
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

/// Returns the fingerprint of a CA bundle. It consists of the first certificate's public key hash,
/// which users can compare with `caHash`, and a hash of the whole bundle.
fn fingerprint(ca: Option<&str>) -> String {
    let Some(ca) = ca else {
        return SYSTEM_CAS.into();
    };
    let key = pem::parse(ca).ok().and_then(|block| ca::key_hash(&[block]));
    let key = key.map_or("invalid".into(), |hash| {
        format!("sha256:{}", HEXLOWER.encode(hash.as_ref()))
    });
    format!("{key} (PEM {})", &sha256_hex(ca.as_bytes())[..32])
}
