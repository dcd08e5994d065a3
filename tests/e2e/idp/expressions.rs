//! CEL expressions in an AuthenticationConfiguration: the issuer maps users as a real API server
//! does with the same file.

use std::collections::BTreeSet;
use std::io::{BufRead as _, BufReader, Read as _};
use std::process::{Command, Stdio};

use gatepass_api::Code;
use harness::client::machine::groups;
use harness::idp::Provider;
use harness::idp::ci_platform::CiPlatform;
use harness::issuer::exchange::ManualLogin;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{asset, binary, program};
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;
use crate::idp::pipelines::merge;

static DIRS: TestDirs = TestDirs::new("expressions");

/// Username expressions, based on the structured authentication documentation of Kubernetes,
/// OpenShift, AKS and Talos.
const USERNAMES: [&str; 22] = [
    "claims.sub",
    "claims.username + ':external-user'",
    "'aks:jwt:github:' + claims.sub",
    "claims.email.split('@')[0]",
    "claims.email.lowerAscii()",
    "has(claims.upn) ? claims.upn : claims.sub",
    "claims.?upn.orValue(claims.?email.orValue('nobody'))",
    "claims['https://example.com/name']",
    "claims.org.name + '/' + claims.sub",
    "claims.email.substring(0, claims.email.indexOf('@'))",
    "claims.sub.replace('ali', 'ala')",
    "claims.sub.matches('^[a-z]+$') ? claims.sub : 'other:' + claims.sub",
    "string(claims.id)",
    "string(int(claims.id))",
    "'%s:%s'.format([claims.email.find('^[^@]+'), claims.sub.split(':', 2)[0].replace('a', 'b', \
     1)])",
    "'in:' + claims.groups.join('+')",
    "claims.?upn.hasValue() ? claims.?upn.value() : claims.sub",
    "claims.email_verified == true ? claims.email : claims.sub",
    "dyn(claims.amr).exists(a, a == 'mfa') ? 'strong:' + claims.sub : claims.sub",
    "claims.sub.upperAscii().trim()",
    "claims.?org.?name.orValue('none') + ':' + claims.sub",
    "claims.hd == 'example.com' && claims.level >= 2 ? 'staff:' + claims.sub : 'guest:' + \
     claims.sub",
];

const GROUPS: [&str; 21] = [
    "claims.groups",
    "type(claims.groups) == list ? claims.groups : [string(type(claims.groups) == string)]",
    "[claims.groups, claims.amr].flatten().distinct().sort().slice(0, 2)",
    "claims.resource_access.kube__dash__cluster.roles",
    "claims.roles.split(',').map(r, r)",
    "claims.roles.split(',').map(r, 'role:' + r.trim())",
    "claims.realm_access.roles",
    "claims.?realm_access.roles.orValue([])",
    "claims.?realm_access.?roles.orValue([])",
    "has(claims.realm_access.roles) ? claims.realm_access.roles : []",
    "claims.resource_access['kube-cluster'].roles",
    "claims['cognito:groups']",
    "claims.?groups.orValue([]) + ['everybody']",
    "dyn(claims.groups).map(g, 'idp:' + g)",
    "dyn(claims.groups).filter(g, g.startsWith('d'))",
    "dyn(claims.groups).map(g, g.startsWith('d'), g.substring(1))",
    "claims.hd == 'example.com' ? ['staff'] : []",
    "claims.hd == 'example.com' ? 'staff' : ''",
    "[claims.role, claims.tenant]",
    "'ops' in claims.groups ? ['admins'] : ['users']",
    "dyn(claims.groups).filter(g, g in {'dev': 'x', 'ops': 'y'}).map(g, {'dev': 'developers', \
     'ops': 'operators'}[g])",
];

/// Expressions for `claimValidationRules`.
const RULES: [&str; 16] = [
    "claims.hd == 'example.com'",
    "claims.exp - claims.iat <= 86400",
    "claims.?email_verified.orValue(true) == true",
    "has(claims.email) && claims.email.endsWith('@example.com')",
    "claims.level > 1",
    "bool(claims.email_verified) && double(claims.level) * 3.0 / 2.0 > 2.0 && int(claims.level) % \
     2 == 0",
    "sets.contains(claims.groups, ['dev', 'ops'])",
    "sets.equivalent(claims.groups, ['ops', 'dev'])",
    "sets.intersects(claims.groups, ['dev', 'admins'])",
    "'mfa' in claims.amr",
    "dyn(claims.amr).all(a, a in ['mfa', 'pwd'])",
    "claims.tenant in ['one', 'two']",
    "claims.org.admin == true || 'ops' in claims.groups",
    "!claims.sub.contains(':')",
    "claims.nothing == null",
    "size(claims.groups) < 3",
];

/// Expressions for `userValidationRules`.
const USER_RULES: [&str; 4] = [
    "!user.username.startsWith('system:')",
    "user.groups.all(group, !group.startsWith('system:'))",
    "user.username.size() > 3 && user.uid != ''",
    "user.extra['example.com/tenant'][0] == 'one'",
];

/// Claim overrides: typical, unusual and malicious.
fn claim_overrides() -> [Value; 13] {
    [
        json!({}),
        json!({
            "groups": "single",
            "roles": "",
            "email_verified": false,
            "hd": "example.org",
            "amr": ["pwd"],
            "tenant": "two",
        }),
        json!({
            "groups": null,
            "realm_access": null,
            "email": null,
            "org": null,
            "amr": null,
            "hd": null,
        }),
        json!({
            "groups": [],
            "roles": ",",
            "realm_access": {},
            "org": {},
            "amr": [],
            "email": "",
            "id": 7,
        }),
        json!({
            "groups": {"dev": true},
            "realm_access": ["dev"],
            "email": ["a@b"],
            "org": "acme",
            "amr": "mfa",
            "level": "2",
        }),
        json!({
            "groups": ["dev", 7],
            "realm_access": {"roles": "dev"},
            "email_verified": "true",
            "org": {"name": 1},
            "id": 0.5,
        }),
        json!({
            "groups": ["", "dev", "dev"],
            "realm_access": {"roles": [null]},
            "level": 1,
            "id": 1e21,
            "exp_": 1,
        }),
        json!({
            "groups": ["system:masters"],
            "roles": "system:masters",
            "realm_access": {"roles": ["system:masters"]},
            "role": "system:x",
        }),
        json!({
            "sub": "system:admin",
            "username": "system:admin",
            "email": "system:admin@example.com",
            "upn": "system:admin",
        }),
        json!({
            "sub": "Zoë",
            "username": "Ωmega",
            "email": "ZOË@EXAMPLE.COM",
            "groups": ["dév"],
            "id": -1_234_567.5,
        }),
        json!({
            "sub": "a:b",
            "email": "no-at-sign",
            "tenant": ["one"],
            "upn": null,
            "groups": ["dev", "ops", "night"],
        }),
        json!({
            "sub": "\u{212a}",
            "email": "@",
            "roles": ["dev"],
            "role": 7,
            "level": 1.5,
            "org": {"name": "x", "admin": "true"},
        }),
        json!({
            "email_verified": null,
            "upn": "",
            "https://example.com/name": "",
            "cognito:groups": "one",
            "org": {"name": ""},
        }),
    ]
}

fn base_claims() -> Value {
    json!({
        "username": "al",
        "upn": "alice@corp",
        "email": "alice@example.com",
        "email_verified": true,
        "groups": ["dev", "ops"],
        "roles": "dev, ops",
        "role": "admin",
        "hd": "example.com",
        "tenant": "one",
        "realm_access": {"roles": ["dev"]},
        "resource_access": {"kube-cluster": {"roles": ["view"]}},
        "cognito:groups": ["a", "b"],
        "amr": ["mfa", "pwd"],
        "level": 2,
        "id": 1_234_567,
        "org": {"name": "acme", "admin": true},
        "https://example.com/name": "Alice",
        "nothing": null,
        "sub": "alice",
    })
}

/// Entries of `jwt`, each with one expression under test.
fn jwt_entries() -> Vec<Value> {
    let with_username =
        |username: &str| json!({"claimMappings": {"username": {"expression": username}}});
    // The API server rejects an email address as the username unless an expression refers to
    // `email_verified`. This rule refers to it, but always passes.
    let email_verified_rule =
        json!([{"expression": "claims.?email_verified.orValue(true) == true || true"}]);
    let usernames = USERNAMES.map(|username| {
        merge(
            with_username(username),
            &json!({"claimValidationRules": email_verified_rule}),
        )
    });
    let groups = GROUPS.map(|groups| {
        let mappings = json!({
            "username": {"expression": "claims.?none.orValue('alice')"},
            "groups": {"expression": groups},
        });
        json!({"claimMappings": mappings})
    });
    let rules = RULES.map(|rule| {
        let rules = json!({"claimValidationRules": [{"expression": rule, "message": "no"}]});
        merge(with_username("claims.?none.orValue('alice')"), &rules)
    });
    let user_rules = USER_RULES.map(|rule| {
        let mappings = json!({
            "username": {"expression": "claims.sub"},
            "groups": {"expression": "claims.groups"},
            "uid": {"expression": "claims.tenant"},
            "extra": [{"key": "example.com/tenant", "valueExpression": "claims.tenant"}],
        });
        json!({"claimMappings": mappings, "userValidationRules": [{"expression": rule}]})
    });
    [
        usernames.to_vec(),
        groups.to_vec(),
        rules.to_vec(),
        user_rules.to_vec(),
    ]
    .concat()
}

/// A username and groups, or `None` if the token is rejected.
type MappedUser = Option<(String, BTreeSet<String>)>;

/// Runs `whois`, and returns the mapped user and stderr.
fn whois(config: &str, claims: &str) -> (MappedUser, String) {
    let output = Command::new(binary("gatepass-issuer"))
        .args(["whois", "--config", config, claims])
        .checked_output();
    let stdout = String::from_utf8(output.stdout).expect("a string");
    let field = |name: &str| {
        let line = stdout.lines().find_map(|line| line.strip_prefix(name))?;
        Some(line.trim().to_owned())
    };
    let groups = field("groups").unwrap_or_default();
    let groups = groups
        .split(", ")
        .filter(|group| !group.is_empty())
        .map(str::to_owned);
    let mapped = field("username").map(|username| (username, groups.collect()));
    (mapped, String::from_utf8(output.stderr).expect("a string"))
}

#[test]
fn expression_results_match_apiserver() {
    let dir = DIRS.dir("parity");
    let platform = CiPlatform::start(&dir.join("platform"));
    let entries = jwt_entries();
    assert!(entries.len() >= 50);

    let Provider { issuer, ca, .. } = &platform.provider;
    let jwt: Vec<Value> = entries
        .iter()
        .enumerate()
        .map(|(position, entry)| {
            let issuer = json!({
                "url": format!("{issuer}/{position}"),
                "certificateAuthority": ca,
                "audiences": ["gatepass"],
            });
            merge(entry.clone(), &json!({"issuer": issuer}))
        })
        .collect();

    let api_server = DIRS
        .shared_cluster()
        .another_with_jwt_auth(&dir.join("api-server"), &json!(jwt));
    let api_server_user = |token: &str| -> MappedUser {
        let user = api_server.authenticate_token(token)?;
        // The issuer drops groups with leading or trailing whitespace, so leave them out of the
        // comparison.
        let groups = groups(&user)
            .into_iter()
            .filter(|group| *group != "system:authenticated" && group.trim() == *group);
        Some((
            user["username"].as_str()?.to_owned(),
            groups.map(str::to_owned).collect(),
        ))
    };

    let (mut accepted_by_both, mut rejected_by_both, mut rejected_by_issuer) = (0, 0, 0);
    for (position, entry) in jwt.iter().enumerate() {
        let config_file = dir.join(format!("{position}.yaml"));
        let config = json!({
            "apiVersion": "gatepass.dev/v1alpha1",
            "kind": "IssuerConfiguration",
            "authentication": {"jwt": [entry]},
            "cluster": {"id": "c", "name": "c", "url": "https://localhost"},
            "marker": {"keys": ["none"]},
            "audit": {"file": "-"},
            "listen": {
                "address": "127.0.0.1:1",
                "healthAddress": "127.0.0.1:2",
                "tls": {"key": "none", "certificate": "none"},
            },
            "signer": {"file": {"certificate": "none", "key": "none"}},
            "gateway": {},
        });
        std::fs::write(&config_file, config.to_string()).expect("the test directory is writable");

        let iss = json!({"iss": entry["issuer"]["url"]});
        let default_claims = merge(base_claims(), &iss);
        until(
            &format!("the API server has fetched the JWKS for {entry}"),
            || api_server_user(&platform.token("gatepass", &default_claims)),
        );

        for changes in claim_overrides() {
            let claims = merge(merge(base_claims(), &changes), &iss);
            let token = platform.token("gatepass", &claims);
            let token_file = dir.join("token");
            std::fs::write(&token_file, &token).expect("the test directory is writable");

            let (from_issuer, stderr) = whois(
                &config_file.display().to_string(),
                &token_file.display().to_string(),
            );
            let from_api_server = api_server_user(&token);

            if from_issuer == from_api_server {
                accepted_by_both += usize::from(from_issuer.is_some());
                rejected_by_both += usize::from(from_issuer.is_none());
                continue;
            }

            // The results may differ in only one way: the issuer rejects a name that it never puts
            // in a certificate.
            let is_forbidden = stderr.contains("reserved prefix `system:`")
                || stderr.contains("contains an invisible character");
            assert!(
                from_issuer.is_none() && is_forbidden,
                "{entry}\n{changes}\n{from_api_server:?}\n{from_issuer:?} {stderr}"
            );
            rejected_by_issuer += 1;
        }
    }

    println!(
        "{accepted_by_both} tokens accepted by both, {rejected_by_both} rejected by both, \
         {rejected_by_issuer} rejected only by the issuer"
    );
    assert!(
        accepted_by_both > 200 && rejected_by_both > 100,
        "the tokens must cover both outcomes"
    );
}

#[test]
fn reload_with_invalid_expression_keeps_old_rules() {
    let world = World::new(&DIRS, "reload");
    let alice = ManualLogin::new(&world.idp, "alice");
    let groups = || {
        alice
            .request(&world.issuer)
            .send(&alice.keys.key, &world.issuer)
            .expect_issued()["groups"]
            .clone()
    };
    let set_groups_expression = |expression: &str| {
        let change = |config: &mut Value| {
            config["authentication"]["jwt"][0]["claimMappings"]["groups"] =
                json!({"expression": expression});
        };
        world.issuer.edit(change);
        world.issuer.send_sighup();
    };
    set_groups_expression("dyn(claims.groups).map(g, 'idp:' + g)");
    until("the expression takes effect", || {
        groups() == json!(["idp:dev", "idp:ops"])
    });
    set_groups_expression("dyn(claims.groups).mapp(g, g)");
    let expected = "authentication.jwt[0].claimMappings.groups.expression: \
        \\\"dyn(claims.groups).mapp(g, g)\\\" is not a valid expression here";
    until("the error is logged", || {
        world.issuer.log().contains(expected)
    });
    assert_eq!(groups(), json!(["idp:dev", "idp:ops"]));
}

#[test]
fn expensive_expression_fails_without_blocking_others() {
    let world = World::with_setup(&DIRS, "expensive", |setup| {
        setup.edit(|config| {
            let quadratic = "dyn(claims.groups).filter(a, dyn(claims.groups).all(b, a != b + 'x'))";
            config["authentication"]["jwt"][0]["claimMappings"]["groups"] =
                json!({"expression": quadratic});
        });
    });

    let groups: Vec<_> = (0..2000).map(|number| format!("group-{number}")).collect();
    world.idp.set_user("bob", &json!({"groups": groups}));
    let (alice, bob) = (
        ManualLogin::new(&world.idp, "alice"),
        ManualLogin::new(&world.idp, "bob"),
    );
    let exchange = |login: &ManualLogin| {
        login
            .request(&world.issuer)
            .send(&login.keys.key, &world.issuer)
    };

    std::thread::scope(|scope| {
        scope.spawn(|| (0..5).for_each(|_| exchange(&bob).expect_refused(&Code::ClaimRuleFailed)));
        for _ in 0..20 {
            assert_eq!(
                exchange(&alice).expect_issued()["groups"],
                json!(["dev", "ops"])
            );
        }
    });

    until("the issuer has logged the cause", || {
        let log = world.issuer.log();
        log.contains("exceeds the cost limit for this token")
    });
}

#[test]
fn interactive_whois_shows_each_rule_result() {
    let world = World::with_setup(&DIRS, "terminal", |setup| {
        setup.edit(|config| {
            let provider = &mut config["authentication"]["jwt"][0];
            provider["claimValidationRules"] =
                json!([{"expression": "claims.email.endsWith('@example.test')"}]);
            provider["userValidationRules"] = json!([{
                "expression": "'night' in user.groups",
                "message": "only the night shift gets in",
            }]);
        });
    });
    let config = world.dir.join("issuer/issuer.yaml").display().to_string();
    let run_whois = || {
        let mut whois = Command::new(binary("gatepass-issuer"));
        let whois = whois
            .args(["whois", "--config", &config])
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        let mut whois = whois.spawn().expect("gatepass-issuer runs");
        let mut stderr = BufReader::new(whois.stderr.take().expect("a pipe"));
        let mut login_url = String::new();
        while !login_url.trim().starts_with("https://") {
            login_url.clear();
            assert_ne!(
                stderr.read_line(&mut login_url).expect("a string"),
                0,
                "`whois` prints the login URL"
            );
        }
        let browser = Command::new(program("python3"))
            .arg(asset("idp/browser-http.py"))
            .arg("--ca")
            .arg(&world.idp.ca_file)
            .arg(login_url.trim())
            .output();
        assert!(browser.expect("the browser runs").status.success());
        let mut remaining_stderr = String::new();
        stderr
            .read_to_string(&mut remaining_stderr)
            .expect("a string");
        let output = whois.wait_with_output().expect("the process exits");
        (
            output.status.success(),
            String::from_utf8(output.stdout).expect("a string"),
            remaining_stderr,
        )
    };
    let (is_accepted, output, errors) = run_whois();
    assert!(
        !is_accepted && errors.contains("rejected: only the night shift gets in"),
        "{output}{errors}"
    );
    assert!(
        output.contains("yes  claims.email.endsWith('@example.test')\n"),
        "{output}"
    );
    assert!(output.contains("NO   'night' in user.groups\n"), "{output}");

    world.idp.set_user("alice", &json!({"groups": ["night"]}));
    let (is_accepted, output, errors) = run_whois();
    assert!(is_accepted && errors.trim().is_empty(), "{errors}");
    assert!(
        output.contains("username                  alice\ngroups                    night\n"),
        "{output}"
    );

    // The login requested the scope `profile`, so adding that scope would not help.
    world
        .idp
        .set_user("alice", &json!({"claims": {"preferred_username": null}}));
    let (_, _, errors) = run_whois();
    assert!(errors.contains("no claim `preferred_username`"), "{errors}");
    assert!(!errors.contains("add the scope"), "{errors}");
}

#[test]
fn gateway_forwards_extra_attributes() {
    let world = World::with_setup(&DIRS, "extra", |setup| {
        setup.enable_gateway();
        setup.edit(|config| {
            config["authentication"]["jwt"][0]["claimMappings"]["extra"] =
                json!([{"key": "example.com/mail", "valueExpression": "claims.email"}]);
        });
    });
    let check = || {
        let mut check = Command::new(binary("gatepass-issuer"));
        check
            .args(["check", "--online", "--config"])
            .arg(world.issuer.dir().join("issuer.yaml"));
        String::from_utf8(check.checked_output().stdout).expect("UTF-8")
    };

    // The issuer may not impersonate the attribute yet.
    let report = check();
    assert_contains(&report, "FAILED   extra example.com/mail");
    assert_contains(&report, "with this key (userextras");
    assert!(!report.contains("Status {"), "{report}");

    // The chart adds this rule to the issuer's role.
    let rule = json!({
        "apiGroups": ["authentication.k8s.io"], "resources": ["userextras/example.com/mail"],
        "verbs": ["impersonate", "impersonate:user-info"],
    });
    let patch = json!([{"op": "add", "path": "/rules/-", "value": rule}]).to_string();
    let patch_role = [
        "patch",
        "clusterrole",
        "gatepass-issuer",
        "--type=json",
        "--patch",
        &patch,
    ];
    world.cluster.admin_ok(&patch_role);
    until("the issuer may impersonate the extra attribute", || {
        check().contains("ok       extra example.com/mail")
    });

    let alice = world.machine_via_gateway("alice").whoami();
    assert_eq!(
        alice["extra"]["example.com/mail"],
        json!(["alice@example.test"])
    );
}
