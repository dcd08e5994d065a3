//! `listen.proxyProtocol` and `listen.terminatingProxy`.

use gatepass_algorithm::KeyAlgorithm;
use serde_json::json;

use super::*;
use crate::ca::pki;
use crate::config::sections::proxies::ProxyProtocol;

/// Loads the output of `init` with a gateway behind a terminating proxy, after applying `change`.
fn load(fixture: &Fixture, change: impl FnOnce(&mut Value)) -> Result<RuntimeConfig, String> {
    let mut config: Value = serde_saphyr::from_str(&fixture.yaml).unwrap();
    config["gateway"] = json!({"bearerTokens": "always"});
    config["listen"]["terminatingProxy"] =
        json!({"trustedProxies": ["10.0.0.0/16", "192.0.2.1", "fd00::/8"]});
    change(&mut config);
    fixture.parse(&config.to_string())
}

#[test]
fn clients_get_public_ca_and_replicas_backend_ca() {
    let fixture = Fixture::new();
    let path = |name| fixture.dir.path().join(name);
    let backend_ca = std::fs::read_to_string(path("serving-ca.crt")).unwrap();
    let public_ca = pki::generate_ca(KeyAlgorithm::DEFAULT, "public", &[], NOW)
        .unwrap()
        .pem();
    std::fs::write(path("public.crt"), &public_ca).unwrap();
    for (file, expected) in [(None, None), (Some("public.crt"), Some(public_ca))] {
        let change = |config: &mut Value| {
            if let Some(file) = file {
                config["listen"]["terminatingProxy"]["publicAuthority"] = json!(file);
            }
        };
        let cluster = load(&fixture, change).unwrap().cluster;
        assert_eq!(cluster.issuer_ca, expected);
        assert_eq!(cluster.api_server.unwrap().certificate_authority, expected);
        assert_eq!(cluster.replicas.ca.as_ref(), Some(&backend_ca));
    }
}

#[test]
fn replica_server_name_matches_backend_certificate() {
    let fixture = Fixture::new();
    for (names, expected) in [
        (&["other.test", "*.example.com"][..], "gatepass.example.com"),
        (
            &["10.0.0.1", "gatepass.gatepass.svc"],
            "gatepass.gatepass.svc",
        ),
        (&["*.gatepass.svc"], "replica.gatepass.svc"),
    ] {
        let names: Vec<_> = names.iter().map(ToString::to_string).collect();
        let backend = rcgen::generate_simple_self_signed(names).unwrap();
        let dir = fixture.dir.path();
        std::fs::write(dir.join("backend.crt"), backend.cert.pem()).unwrap();
        std::fs::write(
            dir.join("serving-ca.key"),
            backend.signing_key.serialize_pem(),
        )
        .unwrap();
        let loaded = load(&fixture, |config| {
            config["cluster"]["url"] = "https://gatepass.example.com".into();
            config["listen"]["tls"] =
                json!({"certificate": "backend.crt", "key": "serving-ca.key"});
        });
        assert_eq!(loaded.unwrap().cluster.replicas.server_name, expected);
    }
}

#[test]
fn dashboard_behind_proxy_needs_no_tls_certificate() {
    let loaded = load(&Fixture::new(), |config| {
        assert!(config["listen"]["tls"]["certificate"].is_null());
        config["web"] = json!({});
    });
    assert!(loaded.unwrap().cluster.browser_auth.is_some());
}

#[test]
fn gateway_behind_terminating_proxy_needs_bearer_tokens() {
    let fixture = Fixture::new();
    for mode in ["off", "whenNeeded"] {
        let error = load(&fixture, |config| {
            config["gateway"]["bearerTokens"] = mode.into()
        })
        .unwrap_err();
        assert!(
            error.starts_with("listen.terminatingProxy: requires `gateway.bearerTokens"),
            "{error}"
        );
    }
    assert!(load(&fixture, |config| config["gateway"] = Value::Null).is_ok());
}

#[test]
fn leading_zeros_in_a_range_are_decimal() {
    let parse = |range| -> ProxyProtocol {
        serde_json::from_value(json!({"trustedProxies": [range]})).unwrap()
    };

    assert_eq!(parse("010.020.000.0/16"), parse("10.20.0.0/16"));
}

#[test]
fn rejects_unusable_proxy_lists() {
    let fixture = Fixture::new();
    for section in ["proxyProtocol", "terminatingProxy"] {
        for list in [
            json!(null),
            json!([]),
            json!("10.0.0.1"),
            json!(["0.0.0.0/0"]),
            json!(["00.0.0.0/00"]),
            json!(["10.01.0/16"]),
            json!(["0177.0.0.1/32"]),
            json!(["+10.0.0.0/16"]),
            json!(["10.0.0.1", "::/0"]),
            json!(["10.0.0.0/33"]),
            json!(["::ffff:10.0.0.1"]),
            json!(["proxy.example.com"]),
        ] {
            let loaded = load(&fixture, |config| {
                config["listen"][section] = json!({"trustedProxies": list})
            });
            let error = loaded.unwrap_err();
            assert!(
                error.starts_with(&format!("listen.{section}")),
                "{list}: {error}"
            );
        }
    }
}

#[test]
fn error_for_a_malformed_ipv6_range_shows_the_standard_form() {
    let fixture = Fixture::new();
    for range in ["1:2:3:4::5:6:7:8/128", "64:ff9b::10.01.0.0/112"] {
        let loaded = load(&fixture, |config| {
            config["listen"]["proxyProtocol"] = json!({"trustedProxies": [range]})
        });

        let error = loaded.unwrap_err();
        assert!(error.contains("trustedProxies[0]"), "{error}");
        assert!(error.contains("in standard form"), "{error}");
    }
}
