//! The configuration of an identity provider.

use std::collections::BTreeMap;
use std::time::Duration;

use gatepass_api::{Binding, Flow};

/// An identity provider whose ID tokens are accepted.
#[derive(Clone, Debug)]
pub struct IdentityProvider {
    /// The OIDC issuer URL, compared exactly with `iss`.
    pub issuer: String,
    /// Clients whose tokens are accepted; not empty.
    pub clients: Vec<Client>,
    /// The maximum age of an ID token, measured from its `iat`.
    pub max_token_age: Duration,
    /// The only CAs trusted for this provider, in PEM; `None` for the system's CAs.
    pub certificate_authority: Option<String>,
}

impl IdentityProvider {
    pub(crate) fn client(&self, id: &str) -> Option<&Client> {
        self.clients.iter().find(|client| client.id == id)
    }

    /// The client that an audience names, and the nonce if the audience is `<client id>/<nonce>`.
    /// Workloads use that form because their platforms let them choose a token's audience, but not
    /// its nonce.
    pub(crate) fn resolve_audience<'a>(
        &self,
        audience: &'a str,
    ) -> Option<(&Client, Option<&'a str>)> {
        if let Some(client) = self.client(audience) {
            return Some((client, None));
        }

        let (id, nonce) = audience.rsplit_once('/')?;
        let client = self.client(id)?;
        if !client.is_for_workloads() {
            return None;
        }

        Some((client, Some(nonce)))
    }
}

/// An OIDC client at an identity provider.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Client {
    /// Gatepass's client ID at this provider.
    pub id: String,
    /// The client secret, for a provider that requires one even from a public client. It is not
    /// confidential: the plugin receives it.
    pub public_secret: Option<String>,
    /// The OAuth scopes that the plugin requests. If `None`,
    /// [`JwtAuthenticator::scopes`](crate::cluster::JwtAuthenticator::scopes) chooses them.
    pub scopes: Option<Vec<String>>,
    /// Additional parameters of the login request.
    pub parameters: BTreeMap<String, String>,
    /// The port of the loopback redirect; `None` for any free port.
    pub redirect_port: Option<u16>,
    pub flows: Vec<Flow>,
    /// Whether this client's tokens must be bound to a key.
    pub binding: Binding,
}

impl Client {
    pub fn is_for_workloads(&self) -> bool {
        self.flows.contains(&Flow::Workload)
    }
}
