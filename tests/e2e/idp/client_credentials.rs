//! The manual's steps for a job that has only a client ID and secret, at a real Keycloak.

use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::idp::Keycloak;
use harness::issuer::IssuerSetup;
use harness::system::process::install_script;
use harness::system::test_dirs::TestDirs;
use serde_json::json;

use super::pipelines::{documented_yaml, parse_yaml};
use crate::assertions::assert_contains;
use crate::deploy::manual::block_with;

static DIRS: TestDirs = TestDirs::new("client_credentials");

const PAGE: &str = "docs/ci.md";
const EXAMPLE_REALM: &str = "https://idp.example.com/realms/REALM";
/// Has characters that a form must encode.
const SECRET: &str = "s3cret+&=%";

/// Runs a script as CI systems do.
fn run(runner: &Machine, script: &str) -> CommandOutput {
    let mut shell = runner.command("sh");
    runner.run(shell.args(["-ec", script]).env("CI", "true"))
}

#[test]
#[ignore = "tools: needs Keycloak"]
fn documented_job_logs_in_beside_the_users() {
    let dir = DIRS.dir("keycloak");
    let keycloak = Keycloak::start(&dir.join("idp"), &["kc-colleague"]);
    let account_id = keycloak.add_service_account("jenkins", SECRET);

    let values = documented_yaml("SERVICE-ACCOUNT-ID")
        .replace(EXAMPLE_REALM, &keycloak.issuer)
        .replace("SERVICE-ACCOUNT-ID", &account_id);
    let mut providers = parse_yaml(&values)["config"]["authentication"]["jwt"].take();
    providers[0]["issuer"]["certificateAuthority"] = json!(keycloak.ca);
    let setup = IssuerSetup::init(&dir.join("issuer"), "client-credentials", &keycloak);
    setup.enable_gateway();
    setup.edit(|config| config["authentication"]["jwt"] = providers);
    let cluster = DIRS.shared_cluster();
    let issuer = setup.for_cluster(cluster).serve();
    // The role `edit` is empty, because this cluster has no controller that aggregates it.
    let grant = block_with(PAGE, "rolebinding jenkins").replace("=edit", "=cluster-admin");
    cluster.admin_ok(&grant.split(' ').skip(1).collect::<Vec<_>>());

    let mut runner = Machine::without_idp(&dir.join("runner"), None, None);
    let script_file = runner.dir.join("bin/job-token");
    let script = block_with(PAGE, "client_credentials").replace(EXAMPLE_REALM, &keycloak.issuer);
    install_script(&script_file, &script);
    let settings = documented_yaml("job-token").replace(
        "/usr/local/bin/job-token",
        &script_file.display().to_string(),
    );
    runner.configure(|config| *config = parse_yaml(&settings));
    runner.set_env("CURL_CA_BUNDLE", &keycloak.ca_file.display().to_string());
    runner.set_env("CLIENT_SECRET", SECRET);

    let setup_command = issuer.setup_command();
    let job = format!("{setup_command} --yes\nkubectl auth whoami\nkubectl get pods");
    let output = run(&runner, &job).expect_ok();
    assert_contains(&output.stdout, "service-account-jenkins");

    // Users still log in with their own client.
    let user = Machine::without_desktop(&dir.join("user"), "kc-colleague", &keycloak, None);
    user.trust_issuer(&issuer);
    user.write_kubeconfig(&kubeconfig(vec![issuer.gateway_entry("here")]));
    assert_eq!(user.whoami()["username"], "kc-colleague");

    // Each command gets a new token, so it needs the secret.
    run(&runner, "CLIENT_SECRET=wrong kubectl get pods").expect_refused(&["idTokenCommand failed"]);

    // The rule refuses a user's token from the job's client, which would be bound to no key.
    let password_grant = "password&username=kc-colleague&password=kc-colleague-pw";
    install_script(
        &script_file,
        &script.replace("client_credentials", password_grant),
    );
    run(&runner, "kubectl get pods").expect_refused(&["only the job's service account"]);
}
