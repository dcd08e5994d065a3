//! The values of single settings, and the errors for invalid ones.

use super::*;

#[test]
fn explains_invalid_top_level_and_listener_values() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "apiVersion: gatepass.dev/v1alpha1",
            "apiVersion: v1",
            "apiVersion: unknown variant `v1`, expected `gatepass.dev/v1alpha1`",
        ),
        (
            "kind: IssuerConfiguration",
            "kind: Pod",
            "kind: unknown variant `Pod`, expected `IssuerConfiguration`",
        ),
        (
            "  name: \"demo\"",
            "  name: 7",
            "cluster.name: YAML reads this value as a number; put it in quotes",
        ),
        (
            "127.0.0.1:8443",
            "localhost:8443",
            "listen.address: invalid value: string \"localhost:8443\", expected an IP address and \
             port such as 127.0.0.1:8443 or [::]:8443",
        ),
        (
            "minVersion: \"1.3\"",
            "minVersion: \"1.1\"",
            "listen.tls.minVersion: unknown variant `1.1`, expected `1.2` or `1.3`",
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn explains_invalid_lifetimes() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "ttl: 10m",
            "ttl: 2h",
            "certificate.ttl: invalid value: string \"2h\", expected a duration such as 90s, 10m \
             or 1h30m, from 1m to 1h",
        ),
        (
            "ttl: 10m",
            "ttl: 600",
            "certificate.ttl: invalid type: integer `600`, expected a duration such as 90s, 10m or \
             1h30m, from 1m to 1h",
        ),
        (
            "ttl: 10m",
            "ttl: 59s",
            "certificate.ttl: invalid value: string \"59s\", expected a duration such as 90s, 10m \
             or 1h30m, from 1m to 1h",
        ),
        (
            "capAtTokenExpiry: true",
            "capAtTokenExpiry: sure",
            r#"certificate.capAtTokenExpiry: invalid type: string "sure", expected a boolean"#,
        ),
        (
            "maxAge: 12h",
            "maxAge: 0s",
            "session.maxAge: invalid value: string \"0s\", expected a duration such as 90s, 10m or \
             1h30m, from 5m to 720h",
        ),
        (
            "maxTokenAge: 10m",
            "maxTokenAge: 25h",
            "authentication.jwt[0].maxTokenAge: invalid value: string \"25h\", expected a duration \
             such as 90s, 10m or 1h30m, from 1m to 24h",
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn parses_day_as_24_hours() {
    let fixture = Fixture::new();
    let config = fixture.parse(&fixture.yaml.replace("maxAge: 12h", "maxAge: 1d 1h"));
    assert_eq!(
        config.unwrap().cluster.lifetimes.session,
        Duration::from_hours(25)
    );
}

#[test]
fn rejects_invalid_urls() {
    let fixture = Fixture::new();
    for url in [
        "http://localhost:8443",
        "https://h/p",
        "https://u@h",
        "https://h?q",
        "h",
        "",
    ] {
        let problem = fixture.problem(
            "url: \"https://localhost:8443\"",
            &format!("url: \"{url}\""),
        );
        assert!(
            problem.starts_with(&format!(
                "cluster.url: invalid value: string \"{url}\", expected an https URL"
            )),
            "{problem}"
        );
    }
    for url in [
        "http://idp.test",
        "https://idp.test?x",
        "https://idp.test#x",
        "https://u:p@idp.test",
        "idp.test",
        "",
    ] {
        let problem = fixture.problem("url: \"https://idp.test\"", &format!("url: \"{url}\""));
        assert!(
            problem.starts_with(&format!(
                "authentication.jwt[0].issuer.url: invalid value: string \"{url}\", expected the \
                 provider's https URL"
            )),
            "{problem}"
        );
    }
}

#[test]
fn normalizes_cluster_url() {
    let fixture = Fixture::new();
    for (input, expected) in [
        (
            "https://Gatepass.Example.com:443/",
            "https://gatepass.example.com",
        ),
        ("HTTPS://localhost:8443", "https://localhost:8443"),
        ("https://bücher.example", "https://xn--bcher-kva.example"),
    ] {
        let yaml = fixture.yaml.replacen("https://localhost:8443", input, 1);
        assert_eq!(
            fixture.parse(&yaml).unwrap().cluster.url,
            expected,
            "{input}"
        );
    }
}

#[test]
fn rejects_unknown_revocation_mode() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.problem("mode: best-effort", "mode: lax"),
        "revocation.mode: unknown variant `lax`, expected `best-effort` or `strict`"
    );
}

#[test]
fn rejects_unsupported_settings() {
    let fixture = Fixture::new();
    for (old, new, key) in [
        ("cluster:", "policy: {rules: []}\ncluster:", "policy"),
        (
            "  name: \"demo\"",
            "  name: demo\n  nmae: demo",
            "cluster.nmae",
        ),
        (
            "  jwt:",
            "  anonymous: {enabled: true}\n  jwt:",
            "authentication.anonymous",
        ),
        (
            "audiences:",
            "discoveryURL: https://x\n      audiences:",
            "authentication.jwt[0].issuer.discoveryURL",
        ),
        (
            "flows: [browser]",
            "flows: [browser, telepathy]",
            "authentication.jwt[0].clients[0].flows[1]",
        ),
        (
            "binding: required",
            "binding: on",
            "authentication.jwt[0].clients[0].binding",
        ),
        (
            "  file: {certificate: ca.crt",
            "  pkcs11: {}\n  file: {certificate: ca.crt",
            "signer.pkcs11",
        ),
    ] {
        assert_eq!(fixture.invalid_key(old, new), key);
    }
}

#[test]
fn redacts_values_in_errors() {
    let fixture = Fixture::new();
    let key = r#""-----BEGIN PRIVATE KEY-----\nc2VjcmV0""#;
    let idp = "\"https://idp.test\"";
    for (old, new, expected) in [
        (
            idp,
            format!("{idp}\n      certificateAuthority: {key}"),
            "authentication.jwt[0].issuer.certificateAuthority: invalid value: string \
             \"-----BEGIN…, expected inline PEM certificates",
        ),
        (
            "{certificate: ca.crt, key: ca.key}",
            key.to_owned(),
            r#"signer.file: invalid type: string "-----BEGIN…, expected a mapping"#,
        ),
    ] {
        assert_eq!(fixture.problem(old, &new), expected);
    }
    let problem = fixture.problem("serving-ca.crt", key);
    assert!(problem.ends_with("/-----BEGIN…"), "{problem}");
    let problem = fixture.parse("c2VjcmV0: b: c").unwrap_err();
    assert!(!problem.contains("c2VjcmV0"), "{problem}");
    let problem = fixture.problem("ttl: 10m", &format!("ttl: x{}", "é".repeat(99)));
    assert!(
        problem.contains(&format!("\"x{}\", expected", "é".repeat(59))),
        "{problem}"
    );
}
