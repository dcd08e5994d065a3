use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use gatepass_api::gateway::{Authentication, Discovery};
use gatepass_api::{CertificateLimits, ClusterInfo, Code, IdentityProvider, SessionLimits};

use super::Problem;
use crate::app::App;

/// `GET /v1/cluster`: describes the cluster and its identity providers. A provider is listed once
/// for each of its OIDC clients.
pub(super) async fn discovery(State(app): State<Arc<App>>) -> Json<Discovery> {
    let active = app.config.load();
    let cluster = &active.cluster;
    let providers = cluster
        .authenticators
        .iter()
        .enumerate()
        .flat_map(|(index, authenticator)| {
            let idp = &authenticator.idp;
            let supported_scopes = active.jwks.supported_scopes(index);
            idp.clients.iter().map(move |client| IdentityProvider {
                issuer: idp.issuer.clone(),
                certificate_authority: idp.certificate_authority.clone(),
                client_id: client.id.clone(),
                client_secret: client.public_secret.clone(),
                scopes: authenticator.scopes(client, supported_scopes.as_deref()),
                parameters: client.parameters.clone(),
                redirect_port: client.redirect_port,
                flows: client.flows.clone(),
                binding: client.binding.clone(),
                max_token_age_seconds: idp.max_token_age.as_secs(),
            })
        });

    let info = ClusterInfo {
        cluster_id: cluster.id.clone(),
        name: cluster.name.clone(),
        url: cluster.url.clone(),
        server_time: (app.clock)().to_rfc3339(),
        api_server: cluster.api_server.clone(),
        identity_providers: providers.collect(),
        purposes: if cluster.has_gateway {
            vec!["read".into(), "sudo".into()]
        } else {
            Vec::new()
        },
        certificate: CertificateLimits {
            max_ttl_seconds: cluster.lifetimes.certificate.as_secs(),
        },
        session: SessionLimits {
            max_seconds: cluster.lifetimes.session.as_secs(),
        },
    };

    let gateway_auth = cluster.has_gateway.then(|| {
        let mut gateway = Authentication::new(true, cluster.bearer_tokens);
        gateway.requires_renewal = cluster.requires_renewal;
        gateway
    });
    let mut discovery = Discovery::new(info, gateway_auth);
    let unreachable = active.jwks.providers_without_keys().into_iter();
    discovery.unreachable = unreachable.map(str::to_owned).collect();
    Json(discovery)
}

/// `GET /v1/authority`: returns the CA certificate that `kubectl gatepass setup --ca-hash` verifies
/// before it trusts this issuer.
pub(super) async fn ca_certificate(State(app): State<Arc<App>>) -> Result<String, Problem> {
    let ca = app.config.load().cluster.issuer_ca.clone();
    ca.ok_or_else(|| {
        Problem::new(
            Code::NotFound,
            "this issuer does not use a private CA, so it has no CA certificate to download",
        )
    })
}
