//! Runs the jobs in `docs/ci.md`: on mocks of GitHub and GitLab, and as a CronJob of another
//! cluster. Stolen tokens, other organizations and forks are rejected.

use std::sync::OnceLock;

use gatepass_api::Code;
use harness::client::machine::{CommandOutput, Machine, kubeconfig};
use harness::idp::ci_platform::{CiPlatform, REQUEST_TOKEN};
use harness::issuer::exchange::{IssuerResponse, ManualLogin, Request};
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::cluster::base64;
use harness::net::load_balancer::LoadBalancer;
use harness::system::clock::unix_time;
use harness::system::markdown::code_blocks;
use harness::system::paths::root;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("pipelines");

/// The issuer URL in the documentation, which is also the client ID.
const EXAMPLE_URL: &str = "https://gatepass.example.com";

/// The first YAML block in `docs/ci.md` that contains `keyword`.
pub(super) fn documented_yaml(keyword: &str) -> String {
    let mut blocks = code_blocks("docs/ci.md", "yaml").into_iter();
    blocks.find(|block| block.contains(keyword)).expect(keyword)
}

pub(super) fn parse_yaml(text: &str) -> Value {
    serde_saphyr::from_str(text).expect("valid YAML")
}

/// Overwrites the top-level fields of `object` with those of `changes`.
pub(super) fn merge(mut object: Value, changes: &Value) -> Value {
    for (name, value) in changes.as_object().expect("an object") {
        object[name] = value.clone();
    }
    object
}

/// The claims of a job that GitHub runs after a push to the protected branch `main`.
pub(super) fn github_claims() -> Value {
    json!({
        "sub": "repo:example/shop:ref:refs/heads/main",
        "repository": "example/shop",
        "repository_owner": "example",
        "repository_id": "74",
        "repository_owner_id": "65",
        "repository_visibility": "private",
        "ref": "refs/heads/main",
        "ref_type": "branch",
        "ref_protected": "true",
        "event_name": "push",
        "head_ref": "",
        "base_ref": "",
        "actor": "octocat",
        "workflow": "deploy",
        "run_id": "1",
        "run_attempt": "1",
        "runner_environment": "github-hosted",
        "job_workflow_ref": "example/shop/.github/workflows/deploy.yaml@refs/heads/main",
    })
}

/// The claims of the equivalent GitLab job.
pub(super) fn gitlab_claims() -> Value {
    json!({
        "sub": "project_path:example/shop:ref_type:branch:ref:main",
        "project_path": "example/shop",
        "project_id": "20",
        "namespace_path": "example",
        "namespace_id": "72",
        "ref": "main",
        "ref_path": "refs/heads/main",
        "ref_type": "branch",
        "ref_protected": "true",
        "pipeline_source": "push",
        "user_login": "alice",
        "user_email": "alice@example.com",
        "job_id": "302",
        // The job has run for half an hour.
        "iat": unix_time() - 1800,
        "nbf": unix_time() - 1805,
        "exp": unix_time() + 1800,
    })
}

/// A service account token from `east`, the other cluster in the documentation. The target cluster
/// plays that role, to avoid starting a second one.
fn service_account_token(name: &str, audience: &str) -> String {
    let args = [
        "--namespace=jobs",
        "create",
        "token",
        name,
        "--audience",
        audience,
    ];
    DIRS.shared_cluster().admin_ok(&args)
}

/// An issuer for interactive users that also trusts the documented CI platforms.
struct Fixture {
    github: CiPlatform,
    gitlab: CiPlatform,
    issuer: Issuer,
}

impl Fixture {
    fn new() -> Self {
        let dir = DIRS.dir("fixture");
        let [users, github, gitlab] =
            ["users", "github", "gitlab"].map(|name| CiPlatform::start(&dir.join(name)));
        let east = DIRS.shared_cluster();
        let setup = IssuerSetup::init(&dir.join("issuer"), "pipelines", &users.provider);
        let mut jwt = documented_yaml("claimValidationRules").replace(EXAMPLE_URL, &setup.url());
        for (url, platform) in [
            (
                "https://token.actions.githubusercontent.com",
                &github.provider.issuer,
            ),
            ("https://gitlab.com", &gitlab.provider.issuer),
            ("https://east.example.com", &east.url),
        ] {
            jwt = jwt.replace(url, platform);
        }
        let mut jwt = parse_yaml(&jwt).as_array().expect("a list").clone();
        jwt[0]["issuer"]["certificateAuthority"] = json!(github.provider.ca);
        jwt[1]["issuer"]["certificateAuthority"] = json!(gitlab.provider.ca);
        jwt[2]["issuer"]["certificateAuthority"] = json!(east.ca);
        let discovery = "create clusterrolebinding discovery \
            --clusterrole=system:service-account-issuer-discovery --group=system:unauthenticated";
        east.admin_ok(&discovery.split_ascii_whitespace().collect::<Vec<_>>());
        east.admin_ok(&["create", "namespace", "jobs"]);
        for name in ["report", "other"] {
            east.admin_ok(&["--namespace=jobs", "create", "serviceaccount", name]);
        }
        setup.edit(|config| {
            let providers = config["authentication"]["jwt"].as_array_mut();
            providers
                .expect("`init` wrote a list of providers")
                .append(&mut jwt);
        });
        setup.advertise_cluster(DIRS.shared_cluster());
        DIRS.shared_cluster().trust_client_ca(&setup.client_ca());
        for group in ["github:example", "gitlab:example"] {
            DIRS.shared_cluster().allow_list_pods(group);
        }
        let issuer = setup.for_cluster(DIRS.shared_cluster()).serve();
        Self {
            github,
            gitlab,
            issuer,
        }
    }

    /// A fresh CI runner without a desktop.
    fn runner(&self, name: &str) -> Machine {
        let machine = Machine::without_idp(&self.issuer.dir().with_file_name(name), None, None);
        let platforms = [&self.github, &self.gitlab].map(|platform| &platform.provider);
        let platforms =
            platforms.map(|idp| json!({"issuer": idp.issuer, "certificateAuthority": idp.ca_file}));
        machine.configure(|config| *config = json!({"identityProviders": platforms}));
        machine
    }

    /// Replaces the example setup command in a job's script with this issuer's.
    fn adapt_script(&self, lines: &str) -> String {
        let example = format!("kubectl gatepass setup {EXAMPLE_URL} --ca-hash sha256:4f5c…");
        assert!(lines.contains(&example), "{lines}");
        lines.replace(&example, &self.issuer.setup_command())
    }

    /// Requests a certificate with this token and the key of `session`, whether or not the token is
    /// bound to that key.
    fn send(&self, token: String, session: fakes::ClientSession) -> IssuerResponse {
        let login = ManualLogin {
            keys: session,
            id_token: token,
            access_token: String::new(),
        };
        let request: Request = login.request(&self.issuer);
        request.send(&login.keys.key, &self.issuer)
    }

    /// Sends a GitHub token together with the key that it is bound to.
    fn send_bound(&self, claims: &Value) -> IssuerResponse {
        let session = new_session();
        self.send(
            self.github.token(&self.bound_audience(&session), claims),
            session,
        )
    }

    fn bound_audience(&self, session: &fakes::ClientSession) -> String {
        format!("{}/{}", self.issuer.url, session.nonce())
    }

    /// Whether the audit log has a record for `username` with this value of `bound`.
    fn has_issued(&self, username: &str, bound: bool) -> bool {
        let mut records = self.issuer.audit().into_iter();
        records.any(|record| record["username"] == username && record["bound"] == bound)
    }
}

fn fixture() -> &'static Fixture {
    static FIXTURE: OnceLock<Fixture> = OnceLock::new();
    FIXTURE.get_or_init(Fixture::new)
}

fn new_session() -> fakes::ClientSession {
    fakes::ClientSession::new(unix_time().unsigned_abs())
}

/// Runs a script as CI systems do.
fn run(runner: &Machine, script: &str, variables: &[(&str, String)]) -> CommandOutput {
    let mut shell = runner.command("bash");
    shell.args(["-e", "-c", script]).env("CI", "true");
    runner.run(shell.envs(variables.iter().map(|(name, value)| (name, value))))
}

const WHOAMI: &str = "kubectl auth whoami -o jsonpath='{.status.userInfo.username}'";

#[test]
fn documented_github_job_works() {
    let fixture = fixture();
    fixture.github.set_job_claims(&github_claims());
    let workflow = parse_yaml(&documented_yaml("runs-on"));
    let steps = &workflow["jobs"]["deploy"]["steps"];
    let script = steps[1]["run"].as_str();
    let script = fixture.adapt_script(script.expect("a script"));
    assert_eq!(workflow["permissions"]["id-token"], "write");
    let mut runner = fixture.runner("github-job");
    let variables = fixture.github.variables();

    // The first step gives the later ones a kubeconfig in the job's temporary directory.
    let temp_dir = runner.dir.join("temp").display().to_string();
    let first_step = steps[0]["run"].as_str().expect("a script");
    let files = [
        ("RUNNER_TEMP", temp_dir.clone()),
        ("GITHUB_ENV", "env".into()),
    ];
    let exported = run(&runner, &format!("{first_step}\ncat env"), &files).expect_ok();
    let (name, value) = exported.stdout.trim().split_once('=').expect("a variable");
    assert_eq!(name, "KUBECONFIG");
    assert!(value.starts_with(&temp_dir), "{value}");
    runner.set_env(name, value);

    // Without `permissions`, GitHub sets no variables.
    run(&runner, &script, &[]).expect_refused(&["this job has no ID token", "id-token: write"]);

    let output = run(&runner, &script, &variables).expect_ok();
    assert_contains(&output.stdout, "github:example/shop");
    assert_contains(&output.stderr, "No resources found");
    assert!(fixture.has_issued("github:example/shop", true));

    // Later steps of the job print no messages from the plugin.
    let whoami = run(&runner, WHOAMI, &variables).expect_ok();
    assert_eq!(
        (whoami.stdout.as_str(), whoami.stderr.as_str()),
        ("github:example/shop", "")
    );

    let explicit_login = run(&runner, "kubectl gatepass login", &variables).expect_ok();
    assert_contains(&explicit_login.stderr, "renews automatically");

    // Even the most verbose log contains no token.
    runner.configure(|config| config["log"] = "trace".into());
    let trace = run(&runner, "kubectl get pods -v=10", &variables)
        .expect_ok()
        .stderr;
    assert_contains(&trace, "received a response from the issuer");
    // Every JWT starts with `eyJ`.
    assert!(
        !trace.contains(REQUEST_TOKEN) && !trace.contains("eyJ"),
        "{trace}"
    );
}

#[test]
fn documented_gitlab_job_works_with_unbound_token() {
    let fixture = fixture();
    let job = parse_yaml(&documented_yaml("id_tokens"))["deploy"].clone();
    let lines: Vec<_> = job["script"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|line| line.as_str().expect("a line"))
        .collect();
    let script = fixture.adapt_script(&lines.join("\n"));
    let (name, token) = job["id_tokens"]
        .as_object()
        .expect("tokens")
        .iter()
        .next()
        .expect("the job declares an ID token");
    assert_eq!(token["aud"], EXAMPLE_URL);
    let token = fixture.gitlab.token(&fixture.issuer.url, &gitlab_claims());

    // An earlier job on this runner has left its own cluster as the current context.
    let runner = fixture.runner("gitlab-job");
    let earlier = kubeconfig(vec![json!({"name": "staging", "cluster": {}})]);
    runner.write_kubeconfig(&earlier);

    let temp_dir = runner.dir.display().to_string();
    let output = run(&runner, &script, &[(name, token), ("TMPDIR", temp_dir)]).expect_ok();
    assert_eq!(runner.read_kubeconfig(), earlier);
    assert!(
        output.stdout.contains("gitlab:example/shop"),
        "{}",
        output.stdout
    );
    assert!(fixture.has_issued("gitlab:example/shop", false));
}

#[test]
fn documented_cronjob_works_only_for_its_account() {
    let fixture = fixture();
    let pod = parse_yaml(&documented_yaml("serviceAccountName"));
    let (container, volume) = (&pod["containers"][0], &pod["volumes"][0]);
    let token = &volume["projected"]["sources"][0]["serviceAccountToken"];
    assert_eq!(token["audience"], EXAMPLE_URL);
    let text = |value: &Value| value.as_str().expect("a string").to_owned();
    let mount = text(&container["volumeMounts"][0]["mountPath"]);
    let path = format!("{mount}/{}", text(&token["path"]));
    let variable = json!({"name": "GATEPASS_ID_TOKEN_FILE", "value": path});
    assert_eq!(container["env"][1], variable);

    let script = fixture.adapt_script(&text(&container["command"][2]));
    let runner = fixture.runner("cronjob");
    let file = runner.dir.join("token");
    let run_job = |name: &str| {
        std::fs::write(&file, service_account_token(name, &fixture.issuer.url))
            .expect("the file is writable");
        let variables = [("GATEPASS_ID_TOKEN_FILE", file.display().to_string())];
        run(&runner, &script, &variables)
    };
    let output = run_job("report").expect_ok();
    let name = "east:system:serviceaccount:jobs:report";
    assert!(output.stdout.contains(name), "{}", output.stdout);
    assert!(fixture.has_issued(name, false));
    run_job("other").expect_refused(&["claim_rule_failed", "`sub`"]);
}

#[test]
fn reads_id_token_from_file_or_command() {
    let fixture = fixture();
    let runner = fixture.runner("other-platforms");
    runner.trust_issuer(&fixture.issuer);
    runner.write_kubeconfig(&json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "c",
        "clusters": [{
            "name": "c",
            "cluster": {
                "server": DIRS.shared_cluster().url,
                "certificate-authority-data": base64(&DIRS.shared_cluster().ca),
            },
        }],
        "users": [{"name": "u", "user": {"exec": Machine::exec_stanza()}}],
        "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
    }));
    let issuer_variable = ("GATEPASS_ISSUER", fixture.issuer.url.clone());
    let file = runner.dir.join("token");
    std::fs::write(
        &file,
        fixture.gitlab.token(&fixture.issuer.url, &gitlab_claims()) + "\n",
    )
    .expect("the file is writable");
    let variables = [
        issuer_variable.clone(),
        ("GATEPASS_ID_TOKEN_FILE", file.display().to_string()),
    ];
    assert_eq!(
        run(&runner, WHOAMI, &variables).expect_ok().stdout,
        "gitlab:example/shop"
    );

    let east = DIRS.shared_cluster();
    runner.configure(|config| {
        let kubeconfig = east.admin_kubeconfig();
        config["idTokenCommand"] = json!([
            "kubectl",
            "--kubeconfig",
            kubeconfig,
            "--namespace=jobs",
            "create",
            "token",
            "report",
            "--audience",
            "{audience}"
        ]);
        config["issuers"][0]["identityProvider"] = json!(east.url);
    });
    let output = run(&runner, WHOAMI, &[issuer_variable]).expect_ok();
    let name = "east:system:serviceaccount:jobs:report";
    assert_eq!((output.stdout.as_str(), output.stderr.as_str()), (name, ""));
    assert!(fixture.has_issued(name, true));
}

#[test]
fn runner_caches_no_credential_between_jobs() {
    let fixture = fixture();
    let runner = fixture.runner("shared-runner");
    // `keepJobCredential` applies only in pods, so it must have no effect on this runner.
    runner.configure(|config| config["keepJobCredential"] = true.into());
    let job_variables = |project: &str| {
        let claims = merge(gitlab_claims(), &json!({"project_path": project}));
        let token = fixture.gitlab.token(&fixture.issuer.url, &claims);
        [("GATEPASS_ID_TOKEN", token)]
    };
    let (first_job, second_job) = (job_variables("example/one"), job_variables("example/two"));
    let setup = format!("{} --yes", fixture.issuer.setup_command());
    run(&runner, &setup, &first_job).expect_ok();
    for (variables, name) in [(&first_job, "one"), (&second_job, "two")] {
        let name = format!("gitlab:example/{name}");
        assert_eq!(run(&runner, WHOAMI, variables).expect_ok().stdout, name);
    }
    run(&runner, WHOAMI, &[]).expect_refused(&["this job has no ID token"]);
}

#[test]
fn github_token_must_be_bound_to_the_key() {
    let fixture = fixture();
    let issued = fixture.send_bound(&github_claims());
    assert_eq!(issued.expect_issued()["bound"], true);
    let token = fixture
        .github
        .token(&fixture.bound_audience(&new_session()), &github_claims());
    fixture
        .send(token, new_session())
        .expect_refused(&Code::BindingMismatch);
    let token = fixture.github.token(&fixture.issuer.url, &github_claims());
    fixture
        .send(token, new_session())
        .expect_refused(&Code::BindingMissing);
    // Even where unbound tokens are accepted, a token bound to another key is rejected.
    let token = fixture
        .gitlab
        .token(&fixture.bound_audience(&new_session()), &gitlab_claims());
    fixture
        .send(token, new_session())
        .expect_refused(&Code::BindingMismatch);
}

#[test]
fn rejects_untrusted_or_expired_job_tokens() {
    let fixture = fixture();

    let other_owner = json!({"repository": "stranger/shop", "repository_owner": "stranger"});
    let fork = json!({
        "event_name": "pull_request",
        "ref": "refs/pull/7/merge",
        "ref_protected": "false",
        "head_ref": "evil",
        "base_ref": "main",
        "sub": "repo:example/shop:pull_request",
    });
    // `pull_request_target` runs in the context of the protected branch.
    let fork_via_target = json!({"event_name": "pull_request_target"});
    for (changes, claim) in [
        (other_owner, "repository_owner"),
        (fork, "ref"),
        (fork_via_target, "event_name"),
    ] {
        let refused = fixture.send_bound(&merge(github_claims(), &changes));
        refused.expect_refused(&Code::ClaimRuleFailed);
        let detail = refused.body["detail"].as_str().expect("a detail");
        assert!(detail.contains(&format!("`{claim}`")), "{detail}");
        assert!(!detail.contains("stranger"), "{detail}");
    }

    // Another repository in the organization is accepted, but under its own username.
    let other_repository = fixture.send_bound(&merge(
        github_claims(),
        &json!({"repository": "example/other"}),
    ));
    assert_eq!(
        other_repository.expect_issued()["username"],
        "github:example/other"
    );

    let expired = json!({"iat": unix_time() - 400, "exp": unix_time() - 100});
    fixture
        .send_bound(&merge(github_claims(), &expired))
        .expect_refused(&Code::TokenExpired);

    for audience in [
        "https://github.com/example",
        "sts.amazonaws.com",
        "https://gatepass.example.com/x",
    ] {
        let token = fixture.github.token(audience, &github_claims());
        fixture
            .send(token, new_session())
            .expect_refused(&Code::WrongAudience);
    }
}

#[test]
fn rejected_job_does_not_leak_tokens() {
    let fixture = fixture();
    let runner = fixture.runner("refused");
    let setup = format!("{} --yes", fixture.issuer.setup_command());
    run(&runner, &setup, &fixture.github.variables()).expect_ok();
    let token = fixture.gitlab.token(
        &fixture.issuer.url,
        &merge(gitlab_claims(), &json!({"ref_protected": "false"})),
    );
    let refused = run(&runner, WHOAMI, &[("GATEPASS_ID_TOKEN", token.clone())]);
    let refused = refused.expect_refused(&[
        "claim_rule_failed",
        "`ref_protected`",
        "next: check the job's claims",
    ]);
    assert!(!refused.stderr.contains(&token));
    // The plugin must not send a token that is meant for another audience, because the issuer could
    // replay it there.
    let other_audience = fixture
        .gitlab
        .token("https://other.example.com", &gitlab_claims());
    run(&runner, WHOAMI, &[("GATEPASS_ID_TOKEN", other_audience)])
        .expect_refused(&["the audience (`aud`) of the job's token"]);
    let refused = run(&runner, WHOAMI, &[("GATEPASS_ID_TOKEN", "s3cr3t".into())]);
    assert!(!refused.expect_refused(&["JWT"]).stderr.contains("s3cr3t"));

    // A malicious kubeconfig must not redirect GitHub's request token to another host. The listener
    // only counts connections.
    let attacker = LoadBalancer::start(1);
    let mut kubeconfig = parse_yaml(
        &std::fs::read_to_string(runner.dir.join("kubeconfig"))
            .expect("`setup` wrote the kubeconfig"),
    );
    let url = format!(
        "https://127.0.0.1:{}/idtoken?api-version=2.0",
        attacker.port
    );
    kubeconfig["users"][0]["user"]["exec"]["env"] =
        json!([{"name": "ACTIONS_ID_TOKEN_REQUEST_URL", "value": url}]);
    runner.write_kubeconfig(&kubeconfig);
    run(&runner, WHOAMI, &fixture.github.variables())
        .expect_refused(&["ID tokens do not come from any provider"]);
    assert_eq!(attacker.connections(), 0);
}

#[test]
fn recipe_downloads_the_plugin_of_this_release() {
    let page = std::fs::read_to_string(root().join("docs/ci.md")).expect("docs/ci.md exists");
    let version = env!("CARGO_PKG_VERSION");

    assert_contains(&page, &format!("/releases/download/v{version}/"));
}
