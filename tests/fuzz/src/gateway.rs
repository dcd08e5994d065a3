//! Fuzzes what clients send to the gateway.

use std::sync::LazyLock;

use fakes::{CsrKey, b64};
use gatepass_api::Delegation;
use gatepass_core::flows::credential::{self, GatewayCredential};
use gatepass_core::policy::delegation;
use gatepass_core::policy::request_info::{DecodedPath, RequestInfo};
use rcgen::{CertificateParams, CustomExtension, DnType, Issuer};
use serde_json::json;
use x509_cert::der::Encode as _;
use x509_cert::der::asn1::Utf8StringRef;

use crate::cluster::{FIXTURE, NOW};
use crate::{Target, to_seeds};

/// The only two credentials that may be accepted: a gateway token with a MAC, and a delegation's
/// (`lend`) certificate in DER, which is itself a gateway token.
static GENUINE_CREDENTIALS: LazyLock<(String, Vec<u8>)> = LazyLock::new(|| {
    let mut claims = crate::cluster::claims(&FIXTURE.session.nonce());
    // Remove the groups: rcgen writes only one organization attribute, and the session marker needs
    // that attribute.
    (claims["groups"], claims["roles"]) = (json!([]), json!(""));
    let token = FIXTURE.idp.sign("ES256", &claims);
    let body = json!({
        "idToken": token,
        "csr": FIXTURE.csr,
        "purpose": {"by": "agent", "until": NOW.add_seconds(300)},
    });
    let delegated = FIXTURE
        .request_certificate(body.to_string().as_bytes())
        .expect("a valid request");
    let mut params = CertificateParams::default();
    params
        .distinguished_name
        .push(DnType::CommonName, delegated.identity().username());
    params
        .distinguished_name
        .push(DnType::OrganizationName, delegated.marker());
    let context_der = Utf8StringRef::new(
        &delegated
            .issuance_context()
            .expect("the certificate is for a gateway"),
    )
    .and_then(|text| text.to_der());
    let oid: Vec<_> = credential::ISSUANCE_CONTEXT_OID
        .arcs()
        .map(u64::from)
        .collect();
    params.custom_extensions = vec![CustomExtension::from_oid_content(
        &oid,
        context_der.expect("a string"),
    )];
    let ca = Issuer::new(CertificateParams::default(), &FIXTURE.ca_key);
    let certificate = params.signed_by(&CsrKey::P256.generate(), &ca);
    let unscoped = FIXTURE
        .request_certificate(&FIXTURE.body(&FIXTURE.token))
        .expect("a valid request");
    (
        FIXTURE
            .cluster
            .issue_token(&unscoped, &credential::CredentialIds::new(b"")),
        certificate.expect("a certificate").der().to_vec(),
    )
});
static DELEGATED_CREDENTIAL: LazyLock<GatewayCredential> = LazyLock::new(|| {
    FIXTURE
        .cluster
        .authenticate_token(&b64(&GENUINE_CREDENTIALS.1))
        .expect("a gateway token")
});

/// A gateway token, or a certificate in DER.
pub(crate) const CREDENTIALS: Target = Target {
    name: "gateway-credentials",
    seeds: || {
        vec![
            GENUINE_CREDENTIALS.0.clone().into(),
            GENUINE_CREDENTIALS.1.clone(),
        ]
    },
    run: |input| {
        let text = String::from_utf8_lossy(input);
        if FIXTURE.cluster.authenticate_token(&text).is_ok() {
            assert_eq!(text, GENUINE_CREDENTIALS.0);
        }
        if let Ok(authenticated) = FIXTURE.cluster.authenticate_token(&b64(input)) {
            assert_eq!(authenticated, *DELEGATED_CREDENTIAL);
        }
    },
};

/// A method and a URL. If a delegation (`lend`) allows the request, the API server must interpret
/// it as a read within the delegated scope.
pub(crate) const URLS: Target = Target {
    name: "urls",
    seeds: || {
        to_seeds([
            "GET /api/v1/namespaces/shop/pods/web/log?follow=1",
            "GET /api/v1/namespaces/shop/secrets/key",
            "HEAD /api/v1/watch/namespaces/shop/pods/web/exec",
            "GET /apis/apps/v1/namespaces/shop/deployments?watch=true&a=%41",
            "PUT /api/v1/namespaces/shop/finalize",
            "GET /openapi/v3/apis/apps/v1",
            "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
        ])
    },
    run: |input| {
        let line = String::from_utf8_lossy(input);
        let (method, url) = line.split_once(' ').unwrap_or(("GET", &line));
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        let review =
            RequestInfo::parse(method, &DecodedPath::new(path), query).impersonation_review("");
        let attributes = &review["resourceAttributes"];
        let attribute = |key| attributes[key].as_str().expect("a string");
        for namespaces in [vec![], vec!["shop".to_owned()]] {
            let (by, until) = (String::new(), NOW.to_unix());
            let scope = Delegation {
                by,
                until,
                namespaces,
            };
            if !delegation::allows(&scope, method, path)
                || attributes.is_null()
                || attribute("resource").starts_with("selfsubject")
            {
                continue;
            }
            assert!(
                ["get", "list", "watch"]
                    .contains(&attribute("verb").trim_start_matches("impersonate-on::"))
            );
            assert!(attribute("resource") != "secrets");
            assert!(["", "log", "status", "scale"].contains(&attribute("subresource")));
            assert!(scope.namespaces.is_empty() || attribute("namespace") == "shop");
        }
    },
};
