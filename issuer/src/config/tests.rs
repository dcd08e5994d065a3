mod expiry;
mod proxies;

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use gatepass_core::timestamp::Timestamp;
use serde_json::Value;

use super::*;
use crate::commands::init;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

struct Fixture {
    dir: tempfile::TempDir,
    yaml: String,
}

impl Fixture {
    fn new() -> Self {
        Self::created_at(NOW)
    }

    fn created_at(now: Timestamp) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let arguments = [
            "gatepass-issuer",
            "init",
            "--dir",
            path,
            "--idp",
            "https://idp.test",
            "--client-id",
            "gatepass",
            "--username-claim",
            "preferred_username",
            "--username-prefix",
            "idp:",
            "--groups-claim",
            "groups",
        ];
        let crate::cli::Command::Init(options) =
            <crate::cli::Cli as clap::Parser>::parse_from(arguments).command
        else {
            panic!()
        };
        init::init(&options, now).unwrap();
        let yaml = std::fs::read_to_string(dir.path().join("issuer.yaml")).unwrap();
        Self { dir, yaml }
    }

    fn read(&self, yaml: &str) -> Result<Configuration, String> {
        let file = self.dir.path().join("issuer.yaml");
        std::fs::write(&file, yaml).unwrap();
        Configuration::read(&file).map_err(|error| error.problem.to_string())
    }

    fn parse(&self, yaml: &str) -> Result<RuntimeConfig, String> {
        self.parse_at(yaml, NOW)
    }

    fn parse_at(&self, yaml: &str, now: Timestamp) -> Result<RuntimeConfig, String> {
        RuntimeConfig::new(&self.read(yaml)?, now).map_err(|error| error.problem.to_string())
    }

    /// The key that is reported as invalid after replacing `old` with `new`.
    #[track_caller]
    fn invalid_key(&self, old: &str, new: &str) -> String {
        assert!(self.yaml.contains(old), "{old:?} is not in the file");
        let file = self.dir.path().join("issuer.yaml");
        std::fs::write(&file, self.yaml.replacen(old, new, 1)).unwrap();
        RuntimeConfig::load(&file, NOW)
            .unwrap_err()
            .problem
            .key
            .unwrap()
    }

    /// The error message after replacing `old` with `new`.
    #[track_caller]
    fn problem(&self, old: &str, new: &str) -> String {
        assert!(self.yaml.contains(old), "{old:?} is not in the file");
        self.parse(&self.yaml.replacen(old, new, 1)).unwrap_err()
    }
}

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
    let first_release_yaml = include_str!("tests/first.yaml");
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
            r#"listen.address: invalid value: string "localhost:8443", expected an IP address and port such as 127.0.0.1:8443 or [::]:8443"#,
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
            r#"certificate.ttl: invalid value: string "2h", expected a duration such as 90s, 10m or 1h30m, from 1m to 1h"#,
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
            r#"certificate.ttl: invalid value: string "59s", expected a duration such as 90s, 10m or 1h30m, from 1m to 1h"#,
        ),
        (
            "capAtTokenExpiry: true",
            "capAtTokenExpiry: sure",
            r#"certificate.capAtTokenExpiry: invalid type: string "sure", expected a boolean"#,
        ),
        (
            "maxAge: 12h",
            "maxAge: 0s",
            r#"session.maxAge: invalid value: string "0s", expected a duration such as 90s, 10m or 1h30m, from 5m to 720h"#,
        ),
        (
            "maxTokenAge: 10m",
            "maxTokenAge: 25h",
            r#"authentication.jwt[0].maxTokenAge: invalid value: string "25h", expected a duration such as 90s, 10m or 1h30m, from 1m to 24h"#,
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn explains_unusable_key_files() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "key: ca.key",
            "key: serving-ca.key",
            "signer.file: the key does not match the certificate",
        ),
        (
            "certificate: ca.crt",
            "certificate: marker.key",
            "signer.file: the certificate is not a PEM-encoded X.509 certificate or chain",
        ),
        (
            "{certificate: ca.crt, key: ca.key}",
            "{certificate: serving-ca.crt, key: serving-ca.key}",
            "signer.file: the certificate cannot sign client certificates: it needs CA:TRUE, and \
             any key usage extensions must allow keyCertSign and clientAuth",
        ),
        (
            "[marker.key]",
            "[ca.crt]",
            "marker.keys: the file is world-accessible: run `chmod o=` on it",
        ),
        (
            "[marker.key]",
            "[ca.key]",
            "marker.keys: must list one or more files, each with one line of base64 that encodes \
             at least 32 bytes: `openssl rand -base64 32` generates one",
        ),
        (
            "[marker.key]",
            "[marker.key, none]",
            "marker.keys: the file cannot be read: No such file or directory (os error 2)",
        ),
        (
            "[marker.key]",
            "[]",
            "marker.keys: must list one or more files, each with one line of base64 that encodes \
             at least 32 bytes: `openssl rand -base64 32` generates one",
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn explains_invalid_audit_section() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "file: \"-\"",
            "path: \"-\"",
            "audit.path: unknown field `path`, expected one of `file`, `expected`, `allowed`",
        ),
        ("  file: \"-\"", "", "missing field `audit`"),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn explains_invalid_provider_values() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "binding: required",
            "scopes: [email]",
            "authentication.jwt[0].clients[0].scopes: must include `openid`, because the identity \
             provider issues no ID token without that scope",
        ),
        (
            "clientId: \"gatepass\"",
            "clientId: other",
            r#"authentication.jwt[0].clients[0].clientId: "other" is not one of the audiences: gatepass. Add it to `issuer.audiences`"#,
        ),
        (
            "binding: required",
            "redirectPort: 0",
            "authentication.jwt[0].clients[0].redirectPort: invalid value: integer `0`, expected a \
             port from 1 to 65535",
        ),
        (
            "audiences: [\"gatepass\"]",
            "audiences: [gatepass, gatepass]",
            "authentication.jwt[0].issuer.audiences: must be a list of one or more unique, \
             non-empty strings",
        ),
        (
            "claim: \"groups\"",
            "claim: \"\"",
            r#"authentication.jwt[0].claimMappings.groups.claim: invalid value: string "", expected the name of a top-level claim"#,
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
}

#[test]
fn rejects_reserved_login_parameters() {
    let fixture = Fixture::new();
    for name in [
        "nonce",
        "state",
        "redirect_uri",
        "request",
        "scope",
        "client_id",
    ] {
        let problem = fixture.problem("binding: required", &format!("parameters: {{{name}: x}}"));
        let expected =
            "`access_type`, `acr_values`, `claims`, `max_age`, `prompt`, `resource`, `ui_locales`";
        assert_eq!(
            problem,
            format!(
                "authentication.jwt[0].clients[0].parameters: unknown field `{name}`, expected one \
                 of {expected}"
            )
        );
    }
    let problem = fixture.problem("binding: required", "parameters: {prompt: consent none}");
    assert!(
        problem.contains("`prompt` must not contain `none`"),
        "{problem}"
    );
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
            r#"authentication.jwt[0].issuer.certificateAuthority: invalid value: string "-----BEGIN…, expected inline PEM certificates"#,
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
fn parses_day_as_24_hours() {
    let fixture = Fixture::new();
    let config = fixture.parse(&fixture.yaml.replace("maxAge: 12h", "maxAge: 1d 1h"));
    assert_eq!(
        config.unwrap().cluster.lifetimes.session,
        Duration::from_hours(25)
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
fn missing_file_error_omits_secret_path() {
    let fixture = Fixture::new();
    let not_found = "cannot be read: No such file or directory (os error 2)";
    let path = fixture.dir.path().join("none.crt");
    assert_eq!(
        fixture.problem("serving-ca.crt", "none.crt"),
        format!("listen.tls.authority: {} {not_found}", path.display())
    );
    let problem = fixture.problem("[marker.key]", "[c2VjcmV0]");
    assert_eq!(problem, format!("marker.keys: the file {not_found}"));
}

/// Validates a value against a JSON schema. Supports only the keywords below.
fn matches_schema(root: &Value, schema: &Value, value: &Value) -> bool {
    let Some(schema) = schema.as_object() else {
        return schema == &Value::Bool(true);
    };
    let matches_any = |schemas: &Value| {
        schemas
            .as_array()
            .unwrap()
            .iter()
            .any(|schema| matches_schema(root, schema, value))
    };
    let has_type = |name: &Value| match name.as_str().unwrap() {
        "object" => value.is_object(),
        "array" => value.is_array(),
        "string" => value.is_string(),
        "integer" => value.is_u64(),
        "boolean" => value.is_boolean(),
        "null" => value.is_null(),
        other => panic!("{other}"),
    };
    schema.iter().all(|(keyword, rule)| match keyword.as_str() {
        "$schema" | "$defs" | "title" | "description" | "default" | "format" | "minimum" => true,
        "$ref" => matches_schema(
            root,
            root.pointer(&rule.as_str().unwrap()[1..]).unwrap(),
            value,
        ),
        "type" => rule
            .as_array()
            .map_or_else(|| has_type(rule), |types| types.iter().any(has_type)),
        "enum" => rule.as_array().unwrap().contains(value),
        "const" => rule == value,
        "anyOf" | "oneOf" => matches_any(rule),
        "items" => value
            .as_array()
            .is_none_or(|items| items.iter().all(|item| matches_schema(root, rule, item))),
        "required" => rule
            .as_array()
            .unwrap()
            .iter()
            .all(|key| !value[key.as_str().unwrap()].is_null()),
        "properties" => value.as_object().is_none_or(|members| {
            let is_allowed = |(key, value): (&String, &Value)| {
                rule.get(key)
                    .is_none_or(|rule| matches_schema(root, rule, value))
            };
            members.iter().all(is_allowed)
        }),
        "additionalProperties" => {
            assert_eq!(rule, &Value::Bool(false));
            let properties = schema["properties"].as_object().unwrap();
            value
                .as_object()
                .is_none_or(|members| members.keys().all(|key| properties.contains_key(key)))
        }
        other => panic!("{other}"),
    })
}

#[test]
fn treats_empty_section_as_absent() {
    let fixture = Fixture::new();
    let config = fixture.parse(&fixture.yaml.replace("  maxAge: 12h", "  # maxAge: 12h"));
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
fn other_empty_keys_keep_their_defaults() {
    let text = include_str!("tests/first.yaml");
    let with_empty_key = text.replace("maxAge: 12h", "maxAge:");
    assert_ne!(with_empty_key, text);
    Configuration::parse_without_files(&with_empty_key).unwrap();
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

/// Editors and other tools validate configurations against this schema.
#[test]
fn shipped_schema_matches_types() {
    let schema = schemars::schema_for!(Configuration).to_value();
    let fixture = Fixture::new();
    for (old, new, is_valid) in [
        ("", "", true),
        ("ttl: 10m", "ttl: 10", false),
        ("  name: ", "  nmae: ", false),
        ("mode: best-effort", "mode: lax", false),
        ("flows: [browser]", "flows: browser", false),
    ] {
        let value = serde_saphyr::from_str(&fixture.yaml.replacen(old, new, 1)).unwrap();
        assert_eq!(matches_schema(&schema, &schema, &value), is_valid, "{new}");
    }
    let schema = format!("{schema:#}\n");
    let schema_path = concat!(env!("CARGO_MANIFEST_DIR"), "/config.schema.json");
    if std::fs::read_to_string(schema_path).unwrap_or_default() != schema {
        std::fs::write(schema_path, schema).unwrap();
        panic!(
            "issuer/config.schema.json was out of date and has been regenerated: review it and \
             commit it"
        );
    }
}

#[test]
fn rejects_reserved_prefixes() {
    let fixture = Fixture::new();
    for prefix in [
        "system:",
        "system:node:",
        "gatepass:x",
        "break-glass:",
        "kubeadm:",
        " x",
        "x\\u202e",
    ] {
        assert_eq!(
            fixture.invalid_key("prefix: \"idp:\"", &format!("prefix: \"{prefix}\"")),
            "authentication.jwt[0].claimMappings.username.prefix"
        );
    }
    let problem = fixture.problem(", prefix: \"idp:\"", "");
    assert!(
        problem.starts_with("authentication.jwt[0].claimMappings.username: missing field `prefix`"),
        "{problem}"
    );
}

fn with_second_provider(
    fixture: &Fixture,
    url: &str,
    prefix: &str,
) -> Result<RuntimeConfig, String> {
    let provider = format!(
        "  - issuer: {{url: {url}, audiences: [gatepass]}}\n    claimMappings:\n      username: \
         {{claim: sub, prefix: \"{prefix}\"}}\n\n\
         # Signs client"
    );
    fixture.parse(&fixture.yaml.replacen("\n# Signs client", &provider, 1))
}

#[test]
fn requires_distinct_username_prefixes() {
    let fixture = Fixture::new();
    for prefix in ["other:", "", "idp:x"] {
        let config = with_second_provider(&fixture, "https://other.test", prefix).unwrap();
        assert_eq!(config.cluster.authenticators.len(), 2);
    }
    let problem = with_second_provider(&fixture, "https://other.test", "idp:").unwrap_err();
    assert!(
        problem.starts_with("authentication.jwt[1].claimMappings.username.prefix: "),
        "{problem}"
    );
}

#[test]
fn shared_group_prefix_needs_mutual_opt_in() {
    let fixture = Fixture::new();
    let prefix_conflict = |first_opt_in: &str, second_opt_in: &str, prefix: &str| {
        let provider = format!(
            "  - issuer: {{url: https://other.test, audiences: [gatepass]}}\n    \
             claimMappings:\n      username: {{claim: sub, prefix: \"other:\"}}\n      groups: \
             {{claim: groups, prefix: \"{prefix}\"}}\n\
             {second_opt_in}\n# Signs client"
        );
        let yaml = fixture.yaml.replacen("\n# Signs client", &provider, 1);
        let yaml = yaml.replacen(
            "    claimMappings:",
            &format!("{first_opt_in}    claimMappings:"),
            1,
        );
        fixture.parse(&yaml).unwrap();
        fixture.read(&yaml).unwrap().group_prefix_conflict()
    };
    const SHARED_GROUPS: &str = "    sharedGroups: true\n";
    assert_eq!(prefix_conflict("", "", "other:"), None);
    assert_eq!(prefix_conflict(SHARED_GROUPS, SHARED_GROUPS, ""), None);
    for (first_opt_in, second_opt_in) in [("", ""), (SHARED_GROUPS, ""), ("", SHARED_GROUPS)] {
        let problem = prefix_conflict(first_opt_in, second_opt_in, "")
            .unwrap()
            .to_string();
        assert!(
            problem.starts_with(
                "authentication.jwt[1].claimMappings.groups.prefix: \"\" is already used by jwt[0]"
            ),
            "{problem}"
        );
    }
}

#[test]
fn workload_flow_requires_validation_rule() {
    let fixture = Fixture::new();
    let workload_yaml = fixture
        .yaml
        .replace("flows: [browser]", "flows: [workload]");
    let problem = fixture.parse(&workload_yaml).unwrap_err();
    assert!(
        problem.starts_with(
            "authentication.jwt[0].claimValidationRules: client \"gatepass\" has the flow \
             `workload`, so at least one rule"
        ),
        "{problem}"
    );
    let with_rules = |rules: &str| {
        let rules = format!("  claimValidationRules: [{rules}]\n    claimMappings:");
        fixture.parse(&workload_yaml.replace("  claimMappings:", &rules))
    };
    let rule = "{claim: owner, requiredValue: example}";
    assert!(with_rules(rule).is_ok());
    let problem = with_rules(&format!("{rule}, {rule}")).unwrap_err();
    assert!(
        problem.starts_with(
            "authentication.jwt[0].claimValidationRules[1].claim: \"owner\" is listed twice"
        ),
        "{problem}"
    );
    let problem = with_rules("{claim: protected, requiredValue: true}").unwrap_err();
    assert!(
        problem.starts_with("authentication.jwt[0].claimValidationRules[0].requiredValue: "),
        "{problem}"
    );
}

#[test]
fn rejects_workload_settings_on_user_clients() {
    let fixture = Fixture::new();
    let problem = fixture.problem("flows: [browser]", "flows: [browser, workload]");
    assert!(
        problem.contains("clients[0].flows: `workload` cannot be combined"),
        "{problem}"
    );
    let problem = fixture.problem("binding: required", "binding: off");
    assert!(
        problem.contains("clients[0].binding: `off` is for clients with"),
        "{problem}"
    );
}

#[test]
fn rejects_duplicate_provider_or_client() {
    let fixture = Fixture::new();
    let problem = with_second_provider(&fixture, "https://idp.test", "other:").unwrap_err();
    assert!(
        problem.starts_with("authentication.jwt[1].issuer.url: duplicate of jwt[0]"),
        "{problem}"
    );
    let problem = fixture.problem(
        "binding: required",
        "binding: required\n    - clientId: gatepass",
    );
    assert_eq!(
        problem,
        "authentication.jwt[0].clients[1].clientId: \"gatepass\" is listed twice"
    );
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

#[test]
fn rejects_expired_certificates() {
    let fixture = Fixture::new();
    let years_from_now = |n: i64| NOW.add_seconds(n * 365 * 24 * 3600);
    let older_fixture = Fixture::created_at(years_from_now(-5));
    for name in ["serving-ca.crt", "serving-ca.key"] {
        std::fs::copy(
            older_fixture.dir.path().join(name),
            fixture.dir.path().join(name),
        )
        .unwrap();
    }
    for (now, expected) in [
        (
            years_from_now(6),
            "listen.tls.certificate: the certificate expired at ",
        ),
        (
            years_from_now(11),
            "signer.file: the certificate has expired",
        ),
    ] {
        let problem = fixture.parse_at(&fixture.yaml, now).unwrap_err();
        assert!(problem.starts_with(expected), "{problem}");
    }
}

#[test]
fn rejects_world_readable_secrets() {
    use std::os::unix::fs::PermissionsExt;
    let fixture = Fixture::new();
    for name in ["ca.key", "marker.key", "serving-ca.key", "webhooks.key"] {
        let path = fixture.dir.path().join(name);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o604)).unwrap();
        let problem = fixture.parse(&fixture.yaml).unwrap_err();
        assert!(problem.contains("is world-accessible"), "{problem}");
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o640)).unwrap();
        fixture.parse(&fixture.yaml).unwrap();
    }
}

#[test]
fn validates_webhook_tls_settings() {
    let fixture = Fixture::new();
    for (old, new, expected) in [
        (
            "ca: webhook-ca.crt",
            "ca: ca.crt",
            "webhooks.clients.ca: this CA also signs user certificates: use a separate CA for API \
             servers",
        ),
        (
            "ca: webhook-ca.crt",
            "ca: marker.key",
            "webhooks.clients.ca: invalid certificate: expected at least one PEM-encoded X.509 \
             certificate",
        ),
        (
            "names: [kube-apiserver]",
            "names: []",
            "webhooks.clients.names: must be a list of one or more unique, non-empty strings",
        ),
    ] {
        assert_eq!(fixture.problem(old, new), expected);
    }
    assert_eq!(
        fixture.invalid_key("key: webhooks.key", "key: ca.key"),
        "webhooks.tls"
    );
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
fn rejects_unknown_revocation_mode() {
    let fixture = Fixture::new();
    assert_eq!(
        fixture.problem("mode: best-effort", "mode: lax"),
        "revocation.mode: unknown variant `lax`, expected `best-effort` or `strict`"
    );
}

#[test]
fn validates_revocation_kubeconfig() {
    let fixture = Fixture::new();
    let placeholder = "  # kubeconfig: FILE";
    assert_eq!(
        fixture.read(&fixture.yaml).unwrap().revocation.kubeconfig,
        None
    );
    let write_file = |name: &str, text: &str, mode| {
        let file = fixture.dir.path().join(name);
        std::fs::write(&file, text).unwrap();
        std::fs::set_permissions(&file, std::fs::Permissions::from_mode(mode)).unwrap();
        file
    };
    let file = write_file(
        "api.kubeconfig",
        "apiVersion: v1\nkind: Config\nclusters: []\n",
        0o640,
    );
    let yaml = "  kubeconfig: api.kubeconfig #";
    let configuration = fixture
        .read(&fixture.yaml.replacen(placeholder, yaml, 1))
        .unwrap();
    assert_eq!(configuration.revocation.kubeconfig.unwrap().path, file);
    write_file("secret.txt", "a: [secret", 0o640);
    write_file(
        "open.kubeconfig",
        "apiVersion: v1\nkind: Config\nclusters: []\n",
        0o644,
    );
    for (new, expected) in [
        (
            "  kubeconfig: none #",
            "revocation.kubeconfig: the file cannot be read: No such file or directory (os error \
             2)",
        ),
        (
            "  kubeconfig: secret.txt #",
            "revocation.kubeconfig: not a valid kubeconfig",
        ),
        (
            "  kubeconfig: open.kubeconfig #",
            "revocation.kubeconfig: the file is world-accessible: run `chmod o=` on it",
        ),
        (
            "  directory: revocations #",
            "revocation.directory: unknown field `directory`, expected `mode` or `kubeconfig`",
        ),
    ] {
        assert_eq!(fixture.problem(placeholder, new), expected);
    }
}

#[test]
fn validates_detection_rules() {
    let fixture = Fixture::new();
    let with_appended = |extra_yaml: &str| format!("{}{extra_yaml}", fixture.yaml);
    let problem = |extra_yaml: &str| fixture.parse(&with_appended(extra_yaml)).unwrap_err();
    let unset = ["audit.expected.usernames", "audit.expected.groups"];
    assert_eq!(
        fixture.parse(&fixture.yaml).unwrap().rules.unset_keys(),
        unset
    );

    // The settings that `init` suggests, uncommented.
    let suggested_yaml = fixture
        .yaml
        .replace("  # expected:", "  expected:")
        .replace("  #   usernames:", "    usernames:")
        .replace("  #   groups:", "    groups:");
    assert_eq!(
        fixture.parse(&suggested_yaml).unwrap().rules.unset_keys(),
        [""; 0]
    );
    assert!(suggested_yaml.contains(r#"usernames: ["idp:.*"]"#));

    for (extra_yaml, expected) in [
        (
            "  expected: {usernames: [\"(\"]}\n",
            "audit.expected.usernames: \"(\": ",
        ),
        (
            "  expected: {groups: [sre, \"a)|(b\"]}\n",
            "audit.expected.groups: \"a)|(b\": ",
        ),
        (
            "  expected: {names: []}\n",
            "audit.expected.names: unknown field `names`, expected `usernames` or `groups`",
        ),
        (
            "  allowed:\n  - {groups: [sre]}\n",
            "audit.allowed[0]: missing field `username`",
        ),
        (
            "  allowed:\n  - {username: x, groups: [\"[\"]}\n",
            "audit.allowed[0].groups: \"[\": ",
        ),
    ] {
        let problem = problem(extra_yaml);
        assert!(problem.starts_with(expected), "{problem}");
    }
    fixture
        .parse(&with_appended(
            "  allowed:\n  - {username: kube-admin}\n  - {username: x.*, groups: \
             [\"system:masters\"]}\n",
        ))
        .unwrap();
}
