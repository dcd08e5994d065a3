//! Error messages for unusable claims, and parity of claim mappings between the issuer and the API
//! server.

use gatepass_api::Code;
use harness::client::machine::groups;
use harness::idp::ci_platform::CiPlatform;
use harness::issuer::IssuerSetup;
use harness::issuer::exchange::ManualLogin;
use harness::system::clock::unix_time;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::idp::pipelines::{documented_yaml, github_claims, gitlab_claims, merge, parse_yaml};

static DIRS: TestDirs = TestDirs::new("claims");

#[test]
fn rejects_system_group_but_drops_invalid_group() {
    let world = World::new(&DIRS, "groups");
    world
        .idp
        .set_user("alice", &json!({"groups": ["dev", "system:masters"]}));
    let refused = world
        .machine("alice")
        .get_credential(&world.issuer)
        .expect_refused(&["forbidden_name", "next:"]);
    assert!(refused.stdout.is_empty(), "{refused:?}");
    assert_eq!(world.issuer.issued_count(), 0);

    world
        .idp
        .set_user("bob", &json!({"groups": ["dev", "Platform Team "]}));
    let run = world
        .machine("bob")
        .get_credential(&world.issuer)
        .expect_ok();
    let warning = "your group \"Platform Team \" is ignored";
    assert!(run.stderr.contains(warning), "{run:?}");
    assert_eq!(world.issuer.audit()[1]["groups"], json!(["dev"]));
}

#[test]
fn reports_missing_username_claim() {
    let world = World::new(&DIRS, "no-username");
    let change = json!({"authorization_code": {"preferred_username": null}});
    world.idp.set(&json!({"tamper": change}));
    let messages = [
        "the cluster does not accept the ID token's claims",
        "no claim `preferred_username`, which is mapped to the username: configure the identity \
         provider to include it in ID tokens",
        "next: send this message to your platform team",
    ];
    world
        .machine("alice")
        .get_credential(&world.issuer)
        .expect_refused(&messages);
}

// Parity with the API server's JWT authenticator.

/// How the API server and the issuer map a token.
enum Outcome {
    /// Both return this username and these groups.
    Same(&'static str, &'static [&'static str]),
    /// Both reject the token. The issuer returns this code.
    BothReject(Code),
    /// The issuer drops groups with unsupported names and keeps the listed groups.
    FewerGroups(&'static [&'static str]),
    /// Only the issuer rejects the token, with this code.
    OnlyIssuerRejects(Code),
}

/// Entries of `authentication.jwt`, one per identity provider.
fn jwt_entries() -> [(&'static str, Value); 6] {
    let sub = json!({"claim": "sub", "prefix": "plain:"});
    let documented_entries = parse_yaml(&documented_yaml("claimValidationRules"));
    // Copy only these two fields from the documented entry, because its other fields are specific
    // to the issuer.
    let documented_entry = |index: usize| {
        let entry = &documented_entries[index];
        json!({
            "claimMappings": entry["claimMappings"],
            "claimValidationRules": entry["claimValidationRules"],
        })
    };
    [
        (
            "plain",
            json!({"claimMappings": {
                "username": sub,
                "groups": {"claim": "groups", "prefix": "g:"},
            }}),
        ),
        (
            "email",
            json!({"claimMappings": {"username": {"claim": "email", "prefix": ""}}}),
        ),
        (
            "rules",
            json!({
                "claimMappings": {"username": {"claim": "repository", "prefix": "ci:"}},
                "claimValidationRules": [
                    {"claim": "owner", "requiredValue": "example"},
                    {"claim": "protected", "requiredValue": "true"},
                ],
            }),
        ),
        (
            "empty",
            json!({
                "claimMappings": {"username": {"claim": "sub", "prefix": "empty:"}},
                "claimValidationRules": [{"claim": "environment"}],
            }),
        ),
        ("github", documented_entry(0)),
        ("gitlab", documented_entry(1)),
    ]
}

/// Test cases: the entry's name, claim overrides, and the expected result.
fn cases() -> Vec<(&'static str, Value, Outcome)> {
    use Outcome::{BothReject, FewerGroups, OnlyIssuerRejects, Same};
    let rule_failed = || BothReject(Code::ClaimRuleFailed);
    let now = unix_time();
    let gitlab_job = merge(gitlab_claims(), &json!({"iat": now}));
    vec![
        ("plain", json!({}), Same("plain:job", &[])),
        (
            "plain",
            json!({"groups": ["a", "b"]}),
            Same("plain:job", &["g:a", "g:b"]),
        ),
        ("plain", json!({"groups": "a"}), Same("plain:job", &["g:a"])),
        ("plain", json!({"groups": null}), Same("plain:job", &[])),
        ("plain", json!({"groups": []}), Same("plain:job", &[])),
        ("plain", json!({"groups": ["a", 7]}), rule_failed()),
        ("plain", json!({"groups": {"a": true}}), rule_failed()),
        (
            "plain",
            json!({"groups": ["a", "", "b "]}),
            FewerGroups(&["g:a"]),
        ),
        (
            "plain",
            json!({"aud": ["gatepass"]}),
            Same("plain:job", &[]),
        ),
        ("plain", json!({"aud": "second"}), Same("plain:job", &[])),
        (
            "plain",
            json!({"aud": "other"}),
            BothReject(Code::WrongAudience),
        ),
        ("plain", json!({"aud": []}), BothReject(Code::WrongAudience)),
        (
            "plain",
            json!({"aud": ["other", "gatepass"]}),
            OnlyIssuerRejects(Code::WrongParty),
        ),
        (
            "plain",
            json!({"aud": ["other", "gatepass"], "azp": "gatepass"}),
            Same("plain:job", &[]),
        ),
        (
            "plain",
            json!({"exp": now - 60}),
            BothReject(Code::TokenExpired),
        ),
        (
            "plain",
            json!({"nbf": now + 300}),
            BothReject(Code::TokenNotYetValid),
        ),
        (
            "plain",
            json!({"iat": now - 900}),
            OnlyIssuerRejects(Code::TokenNotFresh),
        ),
        (
            "email",
            json!({"email": "a@example.com"}),
            Same("a@example.com", &[]),
        ),
        (
            "email",
            json!({"email": "a@example.com", "email_verified": true}),
            Same("a@example.com", &[]),
        ),
        (
            "email",
            json!({"email": "a@example.com", "email_verified": false}),
            rule_failed(),
        ),
        (
            "email",
            json!({"email": "a@example.com", "email_verified": "true"}),
            rule_failed(),
        ),
        ("email", json!({}), rule_failed()),
        ("email", json!({"email": 7}), rule_failed()),
        (
            "email",
            json!({"email": "ci:example/shop"}),
            OnlyIssuerRejects(Code::ForbiddenName),
        ),
        ("rules", json!({}), Same("ci:example/shop", &[])),
        ("rules", json!({"owner": "stranger"}), rule_failed()),
        ("rules", json!({"owner": "Example"}), rule_failed()),
        ("rules", json!({"owner": null}), rule_failed()),
        ("rules", json!({"owner": ["example"]}), rule_failed()),
        ("rules", json!({"protected": true}), rule_failed()),
        ("rules", json!({"protected": "false"}), rule_failed()),
        ("empty", json!({}), rule_failed()),
        ("empty", json!({"environment": ""}), Same("empty:job", &[])),
        (
            "empty",
            json!({"environment": null}),
            Same("empty:job", &[]),
        ),
        ("empty", json!({"environment": "production"}), rule_failed()),
        ("empty", json!({"environment": false}), rule_failed()),
        (
            "github",
            github_claims(),
            Same("github:example/shop", &["github:example"]),
        ),
        (
            "github",
            merge(github_claims(), &json!({"event_name": "pull_request"})),
            rule_failed(),
        ),
        (
            "gitlab",
            gitlab_job.clone(),
            Same("gitlab:example/shop", &["gitlab:example"]),
        ),
        (
            "gitlab",
            merge(gitlab_job, &json!({"ref_protected": "false"})),
            rule_failed(),
        ),
    ]
}

#[test]
fn claim_mappings_match_apiserver() {
    let dir = DIRS.dir("parity");
    let platforms =
        jwt_entries().map(|(name, entry)| (name, CiPlatform::start(&dir.join(name)), entry));
    let jwt: Vec<Value> = platforms
        .iter()
        .map(|(_, platform, entry)| {
            let idp = &platform.provider;
            let mut entry = entry.clone();
            entry["issuer"] = json!({
                "url": idp.issuer,
                "certificateAuthority": idp.ca,
                "audiences": ["gatepass", "second"],
                "audienceMatchPolicy": "MatchAny",
            });
            entry
        })
        .collect();

    let api_server = DIRS
        .shared_cluster()
        .another_with_jwt_auth(&dir.join("api-server"), &json!(jwt));

    let (_, first_platform, _) = &platforms[0];
    let setup = IssuerSetup::init(&dir.join("issuer"), "parity", &first_platform.provider);
    setup.edit(|config| config["authentication"]["jwt"] = json!(jwt));
    let issuer = setup.for_cluster(DIRS.shared_cluster()).serve();

    for (_, platform, _) in &platforms {
        let claims = json!({
            "email": "a",
            "repository": "a",
            "owner": "example",
            "protected": "true",
            "environment": "",
        });
        let claims = merge(merge(gitlab_claims(), &github_claims()), &claims);
        until("the API server has fetched the JWKS", || {
            api_server.authenticate_token(&platform.token("gatepass", &claims))
        });
    }

    for (entry_name, changes, expected) in cases() {
        let (_, platform, _) = platforms
            .iter()
            .find(|(name, ..)| *name == entry_name)
            .expect("the case names an entry");
        let keys = fakes::ClientSession::new(unix_time().unsigned_abs());
        let mut claims = json!({"nonce": keys.nonce()});
        if entry_name == "rules" {
            claims = json!({
                "nonce": keys.nonce(),
                "repository": "example/shop",
                "owner": "example",
                "protected": "true",
            });
        }
        let claims = merge(claims, &changes);
        let id_token = platform.token("gatepass", &claims);

        let from_api_server = api_server.authenticate_token(&id_token);
        let login = ManualLogin {
            keys,
            id_token,
            access_token: String::new(),
        };
        let from_issuer = login.request(&issuer).send(&login.keys.key, &issuer);

        match expected {
            Outcome::Same(username, expected) => {
                let from_api_server = from_api_server.unwrap_or_else(|| {
                    panic!("{entry_name} {changes}: the API server rejected the token")
                });
                let issued = from_issuer.expect_issued();
                assert_eq!(
                    (&from_api_server["username"], &issued["username"]),
                    (&json!(username), &json!(username)),
                    "{changes}"
                );
                let mapped_groups = groups(&from_api_server)
                    .into_iter()
                    .filter(|group| *group != "system:authenticated");
                assert_eq!(mapped_groups.collect::<Vec<_>>(), expected, "{changes}");
                assert_eq!(issued["groups"], json!(expected), "{changes}");
            }
            Outcome::FewerGroups(expected) => {
                let from_api_server = from_api_server.unwrap_or_else(|| {
                    panic!("{entry_name} {changes}: the API server rejected the token")
                });
                assert!(
                    groups(&from_api_server).len() > expected.len() + 1,
                    "{from_api_server}"
                );
                assert_eq!(
                    from_issuer.expect_issued()["groups"],
                    json!(expected),
                    "{changes}"
                );
            }
            Outcome::BothReject(code) => {
                assert_eq!(from_api_server, None, "{entry_name} {changes}");
                from_issuer.expect_refused(&code);
            }
            Outcome::OnlyIssuerRejects(code) => {
                assert!(
                    from_api_server.is_some(),
                    "{entry_name} {changes}: the API server also rejected the token"
                );
                from_issuer.expect_refused(&code);
            }
        }
    }
}
