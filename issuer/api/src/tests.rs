use serde_json::{from_value, json, to_value};

use super::*;

#[test]
fn request_round_trips_documented_json() {
    let wire = json!({"idToken": "a.b.c", "loginToken": "d.e.f", "csr": "PEM"});
    let request: CertificateRequest = from_value(wire.clone()).unwrap();
    assert_eq!(to_value(&request).unwrap(), wire);
    let minimal = json!({"idToken": "a.b.c", "csr": "PEM"});
    let request: CertificateRequest = from_value(minimal.clone()).unwrap();
    assert_eq!(to_value(&request).unwrap(), minimal);
}

#[test]
fn rejects_unknown_request_member() {
    let error = from_value::<CertificateRequest>(json!({"idToken": "a", "csr": "c", "ttl": 1}))
        .unwrap_err();
    assert!(error.to_string().contains("unknown field `ttl`"), "{error}");
}

#[test]
fn debug_redacts_tokens() {
    let request: CertificateRequest =
        from_value(json!({"idToken": "secret-one", "loginToken": "secret-two", "csr": "c"}))
            .unwrap();
    let response: CertificateResponse = from_value(json!({
        "certificate": "c",
        "notBefore": "",
        "notAfter": "",
        "credentialId": "",
        "pass": "secret-three",
        "username": "",
        "uid": "",
        "groups": [],
        "session": "",
        "sessionEnd": "",
        "bound": true,
        "serverTime": "",
    }))
    .unwrap();
    assert!(!format!("{request:?} {response:?}").contains("secret"));
}

#[test]
fn tolerates_unknown_response_content() {
    let info: ClusterInfo = from_value(json!({
        "clusterId": "c",
        "name": "n",
        "url": "https://i",
        "serverTime": "2026-11-22T00:00:00Z",
        "new": 1,
        "identityProviders": [{
            "issuer": "https://idp",
            "clientId": "k",
            "scopes": ["openid"],
            "flows": ["browser", "carrier-pigeon"],
            "binding": "loose",
            "maxTokenAgeSeconds": 600,
        }],
        "certificate": {"maxTtlSeconds": 600},
        "session": {"maxSeconds": 43200},
    }))
    .unwrap();
    let idp = &info.identity_providers[0];
    assert_eq!(
        idp.flows,
        [Flow::Browser, Flow::Other("carrier-pigeon".into())]
    );
    assert_eq!(idp.binding, Binding::Other("loose".into()));
    assert_eq!(
        to_value(&idp.flows).unwrap(),
        json!(["browser", "carrier-pigeon"])
    );
}

#[test]
fn cluster_info_round_trips_documented_json() {
    let wire = json!({
        "clusterId": "c", "name": "n", "url": "https://i", "serverTime": "2026-11-22T00:00:00Z",
        "apiServer": {"url": "https://api", "certificateAuthority": "PEM"},
        "identityProviders": [{"issuer": "https://idp", "clientId": "k", "scopes": ["openid"],
            "flows": ["browser"], "binding": "required", "maxTokenAgeSeconds": 600}],
        "certificate": {"maxTtlSeconds": 600}, "session": {"maxSeconds": 43200}
    });
    let info: ClusterInfo = from_value(wire.clone()).unwrap();
    assert_eq!(to_value(&info).unwrap(), wire);
    let mut minimal = wire;
    minimal.as_object_mut().unwrap().remove("apiServer");
    let info: ClusterInfo = from_value(minimal.clone()).unwrap();
    assert_eq!(to_value(&info).unwrap(), minimal);
}

#[test]
fn every_error_code_round_trips() {
    for code in Code::ALL {
        assert_eq!(from_value::<Code>(to_value(code).unwrap()).unwrap(), *code);
        assert!((400..=503).contains(&code.status()), "{code}");
    }
    assert_eq!(
        from_value::<Code>(json!("brand_new")).unwrap(),
        Code::Other("brand_new".into())
    );
}

#[test]
fn replaces_unsafe_error_code() {
    for code in ["\u{1b}[2J", "Upper", "", &"x".repeat(65)] {
        assert_eq!(
            from_value::<Code>(json!(code)).unwrap(),
            Code::Other("unknown".into())
        );
    }
}

#[test]
fn only_entra_backdates_tokens() {
    for (issuer, seconds) in [
        ("https://login.microsoftonline.com/TENANT/v2.0", 300),
        ("https://login.microsoftonline.us/TENANT/v2.0", 300),
        ("https://login.partner.microsoftonline.cn/TENANT/v2.0", 300),
        ("https://sts.windows.net/TENANT/", 300),
        ("https://TENANT.ciamlogin.com/TENANT/v2.0", 300),
        ("https://login.microsoftonline.com.example.com/v2.0", 0),
        ("https://example.com/login.microsoftonline.com", 0),
        ("https://example.com", 0),
    ] {
        assert_eq!(seconds_dated_back(issuer), seconds, "{issuer}");
    }
}

#[test]
fn salt_has_documented_layout() {
    let salt = Salt::new(0x0102_0304_0506_0708, [9; 24]);
    assert_eq!(salt.login_time(), 0x0102_0304_0506_0708);
    assert_eq!(&salt.as_bytes()[..8], &[1, 2, 3, 4, 5, 6, 7, 8]);
    let preimage = salt.commitment_preimage("thumb");
    assert_eq!(&preimage[..18], b"gatepass/v1\0thumb\0");
    assert_eq!(&preimage[18..], salt.as_bytes());
}
