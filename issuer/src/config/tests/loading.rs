//! Documents that load, their defaults, and how YAML is read.

use super::*;

#[test]
fn loads_init_output() {
    let fixture = Fixture::new();
    let configuration = fixture.read(&fixture.yaml).unwrap();
    assert_eq!(configuration.listen.address.to_string(), "127.0.0.1:8443");
    assert_eq!(
        configuration.listen.health_address.to_string(),
        "127.0.0.1:8081"
    );
    assert_eq!(configuration.audit.file.to_str(), Some("-"));
    let config = RuntimeConfig::new(&configuration, NOW).unwrap();
    assert_eq!(config.cluster.url, "https://localhost:8443");
    let idp = &config.cluster.authenticators[0].idp;
    assert_eq!(idp.issuer, "https://idp.test");
    assert_eq!(idp.max_token_age, Duration::from_secs(600));
    assert_eq!(
        config.cluster.lifetimes.certificate,
        Duration::from_secs(600)
    );
}

#[test]
fn loads_saved_forms_of_every_file() {
    let fixture = Fixture::new();
    let config = fixture.dir.path().join("issuer.yaml");
    let trust =
        || RuntimeConfig::load(&config, NOW).map(|config| config.cluster.trust.ca_keys.clone());
    let expected = trust().unwrap();

    let paths = std::fs::read_dir(&fixture.dir)
        .unwrap()
        .map(|entry| entry.unwrap().path());
    let mut files_by_form = std::collections::BTreeMap::<_, Vec<_>>::new();
    for path in paths.filter(|path| path.is_file()) {
        for (form, bytes) in
            gatepass_text::saved_forms::of(&std::fs::read_to_string(&path).unwrap())
        {
            files_by_form
                .entry(form)
                .or_default()
                .push((path.clone(), bytes));
        }
    }

    for (form, files) in files_by_form {
        for (path, bytes) in files {
            std::fs::write(path, bytes).unwrap();
        }
        assert_eq!(trust().expect(form), expected, "{form}");
        assert!(Configuration::read_without_files(&config).is_ok(), "{form}");
        Configuration::read_authenticators(&config).expect(form);
    }
}

#[test]
fn loads_first_release_configs() {
    let fixture = Fixture::new();
    let first_release_yaml = include_str!("first.yaml");
    for (old, new) in [
        ("", ""),
        ("minVersion: \"1.3\"", "minVersion: \"1.2\""),
        // Entra ID gets special treatment, which must not reject an existing configuration.
        (
            "url: \"https://idp.test\"",
            "url: https://login.microsoftonline.com/0a1b/v2.0",
        ),
        // These invisible characters are not allowed in claims, but existing configurations may
        // contain them.
        ("name: \"demo\"", "name: \"demo \u{fe0f}\""),
        ("prefix: \"idp:\"", "prefix: \"idp\u{34f}:\""),
    ] {
        assert!(first_release_yaml.contains(old), "{old}");
        let loaded = fixture.parse(&first_release_yaml.replacen(old, new, 1));
        assert!(loaded.is_ok(), "{new}: {:?}", loaded.err());
    }
}

#[test]
fn optional_sections_have_defaults() {
    let fixture = Fixture::new();
    let start = fixture.yaml.rfind("  clients:\n").unwrap();
    let end = fixture.yaml.find("# Signs client").unwrap();
    let mut yaml = fixture.yaml.clone();
    yaml.replace_range(start..end, "\n");
    let start = yaml.find("certificate:\n  ttl").unwrap();
    let end = yaml.find("# Revocations deny access").unwrap();
    yaml.replace_range(start..end, "");
    let config = fixture.parse(&yaml).unwrap();
    let client = &config.cluster.authenticators[0].idp.clients[0];
    assert_eq!(client.id, "gatepass");
    assert_eq!(
        config.cluster.lifetimes.session,
        Duration::from_secs(12 * 3600)
    );
    assert!(config.cluster.lifetimes.cap_at_token_expiry);
}

#[test]
fn webhooks_are_optional() {
    let fixture = Fixture::new();
    let start = fixture.yaml.find("webhooks:").unwrap();
    let end = fixture.yaml.find("# `jwt` is in the format").unwrap();
    let mut yaml = fixture.yaml.clone();
    yaml.replace_range(start..end, "");
    assert!(fixture.parse(&yaml).unwrap().webhooks.is_none());
}

#[test]
fn treats_empty_section_as_absent() {
    let fixture = Fixture::new();
    let with_empty_section = fixture.yaml.replace("  maxAge: 12h", "  # maxAge: 12h");
    assert_ne!(with_empty_section, fixture.yaml);

    let config = fixture.parse(&with_empty_section);
    assert_eq!(
        config.unwrap().cluster.lifetimes.session,
        Duration::from_hours(12)
    );
}

#[test]
fn rejects_empty_security_settings() {
    let fixture = Fixture::new();
    let idp = "\"https://idp.test\"";
    for (old, new, key) in [
        (
            idp,
            format!("{idp}\n      certificateAuthority:"),
            "authentication.jwt[0].issuer.certificateAuthority: ",
        ),
        ("mode: best-effort", "mode:".into(), "revocation.mode: "),
        (
            "\ncluster:",
            "\ncluster:\n  apiServer: {url: 'https://api.test', certificateAuthority: }".into(),
            "cluster.apiServer.certificateAuthority: has no value",
        ),
    ] {
        let problem = fixture.problem(old, &new);
        assert!(problem.starts_with(key), "{problem}");
    }
}

#[test]
fn error_for_an_empty_ca_names_the_correction() {
    let fixture = Fixture::new();
    for (section, key) in [
        ("listen: {tls: {authority: }}", "listen.tls.authority"),
        (
            "listen: {terminatingProxy: {publicAuthority: }}",
            "listen.terminatingProxy.publicAuthority",
        ),
        (
            "cluster: {apiServer: {certificateAuthority: }}",
            "cluster.apiServer.certificateAuthority",
        ),
    ] {
        assert_eq!(
            fixture.parse(section).unwrap_err(),
            format!("{key}: has no value: set one, or remove the key to use the default")
        );
    }
}

#[test]
fn refuses_a_ca_file_that_mixes_encodings() {
    let fixture = Fixture::new();
    let path = fixture.dir.path().join("ca.crt");
    let ca = std::fs::read_to_string(&path).unwrap();
    let appended = ca.encode_utf16().flat_map(u16::to_le_bytes);
    std::fs::write(&path, ca.bytes().chain(appended).collect::<Vec<_>>()).unwrap();

    let error = fixture.parse(&fixture.yaml).unwrap_err();

    assert!(error.contains("ca.crt"), "{error}");
    assert!(
        error.contains("mixes encodings; save the file as UTF-8"),
        "{error}"
    );
}

#[test]
fn other_empty_keys_keep_their_defaults() {
    let text = include_str!("first.yaml");
    let with_empty_key = text.replace("maxAge: 12h", "maxAge:");
    assert_ne!(with_empty_key, text);

    let config = Fixture::new().parse(&with_empty_key).unwrap();
    assert_eq!(config.cluster.lifetimes.session, Duration::from_hours(12));
}

/// Helm's `toYaml` writes these strings without quotes.
#[test]
fn reads_strings_that_helm_leaves_unquoted() {
    let fixture = Fixture::new();
    for name in ["83e4721", "oN"] {
        let yaml = fixture
            .yaml
            .replacen("  name: ", &format!("  name: {name} # "), 1);
        assert_eq!(
            Configuration::parse_without_files(&yaml)
                .unwrap()
                .cluster
                .name,
            name
        );
    }
}

#[test]
fn suggests_quotes_only_where_they_help() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "name: \"demo\"",
            "name: on",
            "cluster.name: YAML reads this value as a boolean; put it in quotes",
        ),
        (
            "minVersion: \"1.3\"",
            "minVersion: 1.3",
            "listen.tls.minVersion: YAML reads this value as a number; put it in quotes",
        ),
        (
            "minVersion: \"1.3\"",
            "minVersion: 1.1",
            "unknown variant `1.1`, expected `1.2` or `1.3`",
        ),
        (
            "clientId: \"gatepass\"",
            "clientId: 284918237461",
            "clients[0].clientId: YAML reads this value as a number; put it in quotes",
        ),
        (
            "flows: [browser]",
            "parameters: {max_age: 600}",
            "parameters.max_age: YAML reads this value as a number; put it in quotes",
        ),
        (
            "flows: [browser]",
            "scopes: [openid, 7]",
            "scopes[1]: YAML reads this value as a number; put it in quotes",
        ),
        (
            "flows: [browser]",
            "flows: 7",
            "invalid type: integer `7`, expected a sequence",
        ),
    ] {
        let problem = fixture.problem(old, new);
        assert!(problem.ends_with(expected), "{problem}");
    }
}

#[test]
fn names_a_no_break_space() {
    let problem = Fixture::new().problem("flows: [browser]", "flows:\u{a0}[browser]");

    assert!(problem.contains("has a no-break space"), "{problem}");
}

#[test]
fn rejects_malformed_documents() {
    let fixture = Fixture::new();
    assert!(
        fixture
            .problem("kind: ", "kind: x\nkind: ")
            .contains("invalid YAML")
    );
    for text in ["", "[]", "x", "a: b: c"] {
        assert!(fixture.parse(text).is_err(), "{text}");
    }
}
