//! Runs the offboarding job in `docs/fleets.md` against a fleet.

use std::fs;

use harness::client::machine::Machine;
use harness::fleet::{fleet_entry, write_fleet};
use harness::idp::Idp;
use harness::idp::ci_platform::CiPlatform;
use harness::issuer::IssuerSetup;
use harness::kubernetes::cluster::Cluster;
use harness::system::markdown::code_blocks;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use crate::fleet::allow_revoking;

static DIRS: TestDirs = TestDirs::new("offboarding");
const CLUSTERS: usize = 3;

fn documented(keyword: &str) -> String {
    let mut blocks = code_blocks("docs/fleets.md", "yaml").into_iter();
    blocks
        .find(|block| block.contains(keyword))
        .expect("the page has the block")
}

/// Runs the job's script steps for `leaver`. Returns whether all succeeded, their standard error,
/// and the uploaded receipt.
fn run_job(runner: &Machine, github: &CiPlatform, leaver: &str) -> (bool, String, Value) {
    let workflow: Value = serde_saphyr::from_str(&documented("runs-on")).expect("valid YAML");
    let steps = workflow["jobs"]["offboard"]["steps"]
        .as_array()
        .expect("a list");
    let mut is_ok = true;
    let mut stderr = String::new();
    for step in steps.iter().filter(|step| step["run"].is_string()) {
        if is_ok || step["if"] == "always()" {
            let mut shell = runner.command("bash");
            shell.args(["-e", "-c", step["run"].as_str().expect("a script")]);
            let output = runner.run(
                shell
                    .envs(github.variables())
                    .env("CI", "true")
                    .env("LEAVER", leaver),
            );
            is_ok &= output.ok;
            stderr += &output.stderr;
        }
    }
    let upload = steps.last().expect("a step")["with"]["path"].as_str();
    let receipt = fs::read(runner.dir.join("home").join(upload.expect("a path")));
    let receipt = serde_json::from_slice(&receipt.expect("the job wrote a receipt"));
    (is_ok, stderr, receipt.expect("JSON"))
}

#[test]
#[ignore = "tools: needs three control planes"]
fn documented_job_offboards_a_user_in_a_fleet() {
    let dir = DIRS.dir("fleet");
    let idp = Idp::start(&dir.join("idp"));
    let github = CiPlatform::start(&dir.join("github"));
    github.set_job_claims(&json!({
        "sub": "repo:example/offboarding:ref:refs/heads/main",
        "repository": "example/offboarding",
        "repository_owner": "example",
        "ref": "refs/heads/main",
        "event_name": "workflow_dispatch",
    }));
    let start_site = |number: usize| {
        let name = format!("c{number:02}");
        let cluster = Cluster::start(&dir.join(&name).join("cluster"));
        let setup =
            IssuerSetup::init(&dir.join(&name).join("issuer"), &name, &idp).for_cluster(&cluster);
        setup.enable_gateway();
        let trust = documented("claimValidationRules")
            .replace("https://gatepass.example.com", &setup.url())
            .replace(
                "https://token.actions.githubusercontent.com",
                &github.provider.issuer,
            );
        let mut trust: Value = serde_saphyr::from_str(&trust).expect("valid YAML");
        trust[0]["issuer"]["certificateAuthority"] = json!(github.provider.ca);
        setup.edit(|config| {
            let providers = config["authentication"]["jwt"]
                .as_array_mut()
                .expect("a list");
            if number == 1 {
                providers[0]["claimMappings"]["username"]["prefix"] = "oidc:".into();
            }
            providers.push(trust[0].take());
        });
        allow_revoking(&cluster, "github:example/offboarding");
        (setup.serve(), cluster)
    };
    let sites: Vec<_> = (0..CLUSTERS).map(start_site).collect();
    let entries: Vec<_> = sites
        .iter()
        .map(|(issuer, _)| fleet_entry(issuer, &[]))
        .collect();

    // Alice has used two clusters, and one of them calls her `oidc:alice`.
    let alice = Machine::without_desktop(&dir.join("alice"), "alice", &idp, None);
    write_fleet(&alice, &entries);
    alice
        .gatepass(&["setup", "--fleet=fleet.yaml", "--yes"])
        .expect_ok();
    let request = |context| alice.kubectl(&["--context", context, "get", "--raw=/version"]);
    request("c00").expect_ok();
    request("c01").expect_ok();

    let runner = Machine::without_idp(&dir.join("runner"), None, None);
    let platform =
        json!({"issuer": github.provider.issuer, "certificateAuthority": github.provider.ca_file});
    runner.configure(|config| *config = json!({"identityProviders": [platform]}));
    write_fleet(&runner, &entries);
    let (is_ok, stderr, receipt) = run_job(&runner, &github, "alice");
    assert!(!is_ok && receipt["complete"] == false, "{stderr}");
    assert_eq!(receipt["clusters"][1]["outcome"], "probably-missed");

    let next = receipt["clusters"][1]["next"].as_str().expect("a hint");
    let (_, command) = next.split_once("run: ").expect("a command");
    let mut shell = runner.command("bash");
    runner
        .run(shell.args(["-c", command]).envs(github.variables()))
        .expect_ok();
    let (is_ok, stderr, receipt) = run_job(&runner, &github, "alice");
    assert!(is_ok && receipt["complete"] == true, "{stderr}");
    assert_eq!(
        receipt["clusters"].as_array().expect("a list").len(),
        CLUSTERS
    );
    assert!(!stderr.contains("WARNING"), "{stderr}");
    request("c00").expect_refused(&["revoked"]);
    request("c01").expect_refused(&["revoked"]);

    // No login can have this name in the cluster whose names have a prefix.
    let (is_ok, _, receipt) = run_job(&runner, &github, "alcie");
    assert!(
        !is_ok && receipt["clusters"][1]["outcome"] == "probably-missed",
        "{receipt}"
    );

    let (is_ok, stderr, receipt) = run_job(&runner, &github, "oidc:alcie");
    assert!(
        !is_ok && receipt["clusters"][0]["outcome"] == "not-seen",
        "{receipt}"
    );
    assert_eq!(stderr.matches("WARNING").count(), 1, "{stderr}");
}
