//! The page "Migrating from kubelogin": with its values, Gatepass admits the same accounts as a
//! real API server with OIDC, and gives them the same usernames and groups.

mod guide;

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::process::Command;

use guide::Flags;
use harness::client::machine::{Machine, groups, kubeconfig};
use harness::idp::Idp;
use harness::issuer::exchange::ManualLogin;
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::Cluster;
use harness::system::clock::unix_time;
use harness::system::example::Example;
use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, control_plane};
use harness::system::process::{combined_output, until};
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use super::values::Rendered;
use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("migration");

const OLD_CLIENT_ID: &str = "kubelogin";
/// Above this number of groups, the provider sends a reference that, like Entra ID's, the API
/// server cannot resolve.
const GROUP_LIMIT: usize = 2;

/// Each account, with the claims in which it differs from an employee. Null removes a claim.
fn accounts() -> [(&'static str, Value); 8] {
    [
        ("employee", json!({})),
        ("outsider", json!({"hd": "partner.example"})),
        ("unverified", json!({"email_verified": false})),
        ("no-domain", json!({"hd": null})),
        (
            "no-name",
            json!({"email": null, "preferred_username": null}),
        ),
        ("no-groups", json!({"groups": null})),
        ("reserved", json!({"preferred_username": "system:admin"})),
        ("distributed", json!({})),
    ]
}

/// What happens to an account, unless both admit it with the same identity.
#[derive(Clone, Copy, Debug)]
enum Outcome {
    /// Both refuse the account, and Gatepass gives this reason.
    Refused(&'static str),
    /// A documented difference: only the API server admits the account.
    ReservedName,
}

use Outcome::{Refused, ReservedName};

#[derive(Debug, PartialEq)]
struct Identity {
    username: String,
    groups: BTreeSet<String>,
}

impl Identity {
    fn new(user: &Value) -> Self {
        let mut groups = groups(user);
        groups.retain(|group| *group != "system:authenticated");

        Self {
            username: user["username"].as_str().expect("a username").to_owned(),
            groups: groups.into_iter().map(str::to_owned).collect(),
        }
    }
}

/// An API server with OIDC, and a gateway in front of it.
struct Migration {
    issuer: Issuer,
    cluster: Cluster,
    idp: Idp,
    /// The values of kubelogin's `--oidc-extra-scope`.
    extra_scopes: &'static [&'static str],
    dir: PathBuf,
}

impl Migration {
    fn from_flags(
        name: &'static str,
        options: &[(&str, &str)],
        extra_scopes: &'static [&'static str],
    ) -> Self {
        let dir = DIRS.dir(name);
        let idp = Idp::start(&dir.join("idp"));

        let mut flags = Flags::from([
            ("--oidc-issuer-url", idp.issuer.as_str()),
            ("--oidc-client-id", OLD_CLIENT_ID),
            ("--oidc-ca-file", idp.ca_file.to_str().expect("UTF-8")),
        ]);
        flags.extend(options.iter().copied());
        let arguments: Vec<_> = flags
            .iter()
            .flat_map(|(flag, value)| [*flag, *value])
            .collect();
        let cluster = Cluster::start_with(&dir.join("cluster"), &arguments);

        let values = guide::values_for_flags(&idp, &flags, extra_scopes);
        Self::install(dir, idp, cluster, &values, extra_scopes)
    }

    /// Pastes the API server's entry.
    fn from_entry(
        name: &'static str,
        mut entry: Value,
        extra_scopes: &'static [&'static str],
    ) -> Self {
        let dir = DIRS.dir(name);
        let idp = Idp::start(&dir.join("idp"));

        entry["issuer"] = json!({
            "url": idp.issuer,
            "audiences": [OLD_CLIENT_ID],
            "certificateAuthority": idp.ca,
        });
        let cluster = DIRS
            .shared_cluster()
            .another_with_jwt_auth(&dir.join("cluster"), &json!([entry]));

        let values = guide::values_for_entry(entry, extra_scopes);
        Self::install(dir, idp, cluster, &values, extra_scopes)
    }

    fn install(
        dir: PathBuf,
        idp: Idp,
        cluster: Cluster,
        values: &Value,
        extra_scopes: &'static [&'static str],
    ) -> Self {
        create_accounts(&idp);

        let authentication = Rendered::new(values).config()["authentication"].take();
        let setup = IssuerSetup::init(&dir.join("issuer"), "migration", &idp);
        setup.enable_gateway();
        setup.edit(|config| config["authentication"] = authentication);

        Self {
            issuer: setup.for_cluster(&cluster).serve(),
            cluster,
            idp,
            extra_scopes,
            dir,
        }
    }

    /// Logs in with kubelogin's client and scopes.
    fn old_id_token(&self, account: &str) -> String {
        let scopes = [self.extra_scopes, &["openid"]].concat();
        ManualLogin::with_client(&self.idp, account, unix_time(), OLD_CLIENT_ID, &scopes).id_token
    }

    /// Logs in with kubectl and the plugin. Also returns their messages.
    fn new_identity(&self, account: &str) -> (Option<Identity>, String) {
        let machine = Machine::without_desktop(&self.dir.join(account), account, &self.idp, None);
        machine.trust_issuer(&self.issuer);
        machine.write_kubeconfig(&kubeconfig(vec![self.issuer.gateway_entry("here")]));

        let run = machine.kubectl(&["auth", "whoami", "-o", "json"]);

        let identity = run
            .ok
            .then(|| Identity::new(&run.json()["status"]["userInfo"]));
        (identity, run.stderr)
    }

    /// Asserts that both admit each account with the same identity, apart from these exceptions.
    fn compare(&self, exceptions: &[(&str, Outcome)]) {
        let token = self.old_id_token("employee");
        until("the API server has fetched the provider's keys", || {
            self.cluster.authenticate_token(&token)
        });

        let mut mismatches = Vec::new();
        for (account, _) in accounts() {
            let user = self.cluster.authenticate_token(&self.old_id_token(account));
            let before = user.as_ref().map(Identity::new);
            let (after, messages) = self.new_identity(account);

            let exception = exceptions.iter().find(|(name, _)| *name == account);
            let expected = exception.map(|(_, outcome)| *outcome);
            let is_expected = match (expected, &before, &after) {
                (None, Some(before), Some(after)) => before == after,
                (Some(Refused(reason)), None, None) => messages.contains(reason),
                (Some(ReservedName), Some(_), None) => messages.contains("reserved prefix"),
                _ => false,
            };
            if !is_expected {
                mismatches.push(format!(
                    "{account}: API server: {before:?}; Gatepass: {after:?}\n{messages}"
                ));
            }
        }

        assert!(mismatches.is_empty(), "{}", mismatches.join("\n"));
    }

    /// Runs `whois` on the guide's claims of an outsider.
    fn assert_documented_outsider_is_refused(&self) {
        let example = Example::find(guide::PAGE, "whois");
        let claims = example.command.split('\'').nth(1).expect("quoted claims");
        let claims_file = self.dir.join("claims.json");
        fs::write(&claims_file, claims).expect("the test directory is writable");

        let output = Command::new(binary("gatepass-issuer"))
            .args(["whois", "--config"])
            .args([self.issuer.dir().join("issuer.yaml"), claims_file])
            .checked_output();

        assert!(!output.status.success());
        example.assert_output(&combined_output(&output));
    }
}

fn create_accounts(idp: &Idp) {
    for (account, mut claims) in accounts() {
        let members = claims.as_object_mut().expect("an object");
        members.entry("hd").or_insert(json!("example.com"));
        members.entry("department").or_insert(json!("sales"));
        idp.set_user(
            account,
            &json!({"groups": ["dev", "ops"], "claims": claims}),
        );
    }

    idp.set(&json!({"groupLimit": GROUP_LIMIT}));
    idp.set_user(
        "distributed",
        &json!({"groups": ["dev", "ops", "suspended"]}),
    );
}

#[test]
#[ignore = "tools: needs Helm"]
fn default_flags_keep_identities() {
    let migration = Migration::from_flags("defaults", &[], &["profile", "groups"]);

    migration.compare(&[]);
}

#[test]
#[ignore = "tools: needs Helm"]
fn claim_flags_keep_identities() {
    let options = [
        ("--oidc-username-claim", "preferred_username"),
        ("--oidc-username-prefix", "-"),
        ("--oidc-groups-claim", "groups"),
        ("--oidc-groups-prefix", "oidc:"),
    ];
    let migration = Migration::from_flags("claims", &options, &["profile", "groups"]);

    migration.compare(&[
        ("no-name", Refused("no claim `preferred_username`")),
        ("reserved", ReservedName),
        ("distributed", Refused("too many values")),
    ]);
}

#[test]
#[ignore = "tools: needs Helm"]
fn all_flags_keep_identities_and_refusals() {
    // These are the flags of the guide's complete example.
    let options = [
        ("--oidc-username-claim", "email"),
        ("--oidc-username-prefix", "oidc:"),
        ("--oidc-groups-claim", "groups"),
        ("--oidc-groups-prefix", "oidc:"),
        ("--oidc-required-claim", "hd=example.com"),
        ("--oidc-signing-algs", "RS256,ES256"),
    ];
    let migration = Migration::from_flags("all", &options, &["email", "groups"]);

    migration.compare(&[
        ("outsider", Refused("the claim `hd`")),
        ("unverified", Refused("`email_verified`")),
        ("no-domain", Refused("the claim `hd`")),
        ("no-name", Refused("no claim `email`")),
        ("distributed", Refused("too many values")),
    ]);
    migration.assert_documented_outsider_is_refused();

    let idp = &migration.idp;
    let example = Rendered::new(&guide::complete_example(&idp.issuer, &idp.ca)).config();
    migration
        .issuer
        .edit(|config| assert_eq!(config["authentication"], example["authentication"]));
}

#[test]
#[ignore = "tools: needs Helm"]
fn pasted_configuration_keeps_identities_and_refusals() {
    // Each optional claim needs a scope that Gatepass does not request by default.
    let username = "claims.?department.orValue('none') + ':' + claims.preferred_username";
    let entry = json!({
        "claimMappings": {
            "username": {"expression": username},
            "groups": {"claim": "groups", "prefix": "oidc:"},
        },
        "claimValidationRules": [
            {"expression": "claims.?email_verified.orValue(true) == true", "message": "verify it"},
            {"expression": "claims.?hd.orValue('') != 'partner.example'", "message": "no partners"},
        ],
        "userValidationRules": [{"expression": "!('oidc:suspended' in user.groups)"}],
    });
    let migration = Migration::from_entry("pasted", entry, &["profile", "email", "groups", "org"]);

    migration.compare(&[
        ("outsider", Refused("no partners")),
        ("unverified", Refused("verify it")),
        ("no-name", Refused("no claim `preferred_username`")),
        ("distributed", Refused("too many values")),
    ]);
}

#[test]
fn example_values_follow_from_the_table_of_flags() {
    let idp = Idp::start(&DIRS.dir("example"));
    let (flags, shown) = guide::flags_example();
    let flags = flags.iter().filter_map(|flag| flag.split_once('='));

    let mut values = guide::values_for_flags(&idp, &flags.collect(), &[]);

    // The example has a public CA, and the scopes are a later step.
    let settings = values["idp"].as_object_mut().expect("a map");
    settings.retain(|key, _| key != "ca" && key != "scopes");
    assert_eq!(values, shown);
}

#[test]
fn manual_lists_the_tolerated_differences() {
    for difference in ["distributed claims", "reserved name"] {
        assert_contains(&guide::differences(), difference);
    }
}

#[test]
#[ignore = "node: needs the newest Kubernetes"]
fn guide_lists_every_oidc_flag_of_api_server() {
    let output = Command::new(control_plane("kube-apiserver"))
        .arg("--help")
        .output();
    let help = combined_output(&output.expect("kube-apiserver runs"));

    let flags: BTreeSet<_> = help
        .lines()
        .filter_map(|line| line.split_whitespace().next())
        .filter(|word| word.starts_with("--oidc-") && *word != "--oidc-*")
        .collect();

    let table = guide::table(guide::API_SERVER_TABLE);
    assert_eq!(flags, table.keys().map(String::as_str).collect());
}
