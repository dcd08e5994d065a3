use std::cell::RefCell;
use std::fs;
use std::iter::once;

use gatepass_api::CertificateResponse;
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::exec_credential::ExecCredential;
use gatepass_client::keys::CredentialKey;
use gatepass_client::os::clock::{Clock as _, SystemClock};
use gatepass_client::testing::fixtures::issuer_response;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::*;
use crate::cli::parse_get_credential;
use crate::scoped::credential_dir::TOKEN_FILE;

const PROD: &str = "https://prod.test";
const OTHER: &str = "https://other.test";
const TOKEN: &str = "scoped-token";
const WITH_PATH: &str = "KUBE_CONFIG_PATH=DIR/prod";
const WITH_LIST: &str = "KUBE_CONFIG_PATHS=DIR/prod";
/// The arguments of the manual's `exec` block, and of the user's own entry.
const USUAL_ARGS: &str = "get-credential --issuer https://prod.test --gateway";

/// A kubeconfig with this current context, and the context `other` for another cluster.
fn user_kubeconfig(context: &str, server: &str) -> String {
    let extensions = json!([{"name": EXTENSION, "extension": {"issuer": server}}]);
    json!({
        "current-context": context,
        "contexts": [
            {"name": context, "context": {"cluster": "main"}},
            {"name": "other", "context": {"cluster": "other", "user": "other"}},
        ],
        "clusters": [
            {"name": "main", "cluster": {"server": server, "extensions": extensions}},
            {"name": "other", "cluster": {"server": OTHER, "certificate-authority": "ca.crt"}},
        ],
        "users": [
            {"name": "other", "user": {
                "token": "other-token",
                "tokenFile": "",
                "client-certificate": "/tls.crt",
                "client-key": "keys/tls.key",
            }},
            {"name": "script", "user": {"exec": {"command": "bin/login"}}},
            {"name": "cloud", "user": {"exec": {"command": "aws"}}},
        ],
    })
    .to_string()
}

/// What a program gets from `lend` or `sudo` in the context `prod`.
struct Scoped {
    home: TempDir,
    dir: CredentialDir,
    original_env: Environment,
    env: Environment,
    messages: String,
}

impl Scoped {
    /// `DIR` in the assignments stands for a directory of kubeconfigs.
    fn new(kind: AccessKind, assignments: &str) -> Self {
        let home = tempfile::tempdir().unwrap();
        for (name, text) in [
            ("prod", user_kubeconfig("prod", PROD)),
            ("admin", user_kubeconfig("admin", PROD)),
            ("namesake", user_kubeconfig("prod", OTHER)),
            ("broken", "{".into()),
        ] {
            fs::write(home.path().join(name), text).unwrap();
        }

        let original_env = Environment::new(assignments.split(' ').map(|assignment| {
            let (name, value) = assignment.split_once('=').unwrap();
            let value = value.replace("DIR/", &format!("{}/", home.path().display()));
            (name.into(), value.into())
        }));

        // kubectl's name for the cluster means another cluster in Terraform's files.
        let config = Config::parse(&user_kubeconfig("prod", PROD)).unwrap();
        let source = Context {
            cluster_name: "other".into(),
            ..config.context(None).unwrap().clone()
        };
        let spec = KubeconfigSpec {
            kind,
            source: &source,
            cluster: &source.exec_cluster().unwrap(),
            name: "scoped",
            namespace: None,
            is_for_container: false,
        };

        let runtime_dir = Environment::new([("XDG_RUNTIME_DIR".into(), home.path().into())]);
        let dir = CredentialDir::new(&runtime_dir).unwrap();
        let response = CertificateResponse {
            pass: Some(TOKEN.into()),
            ..issuer_response("alice")
        };
        dir.write_all(&spec, &CredentialKey::generate().unwrap(), &response)
            .unwrap();

        let messages = RefCell::new(String::new());
        let say = |message: &str| messages.borrow_mut().push_str(message);
        let redirect = Redirect {
            dir: &dir,
            spec: &spec,
            issuer: PROD,
            profile: "default",
        };
        let variables = redirect.prepare(&original_env, say).unwrap();
        let variables = variables
            .iter()
            .map(|(name, value)| (*name, value.to_str().unwrap()));

        Self {
            home,
            dir,
            env: original_env.with(variables),
            original_env,
            messages: messages.into_inner(),
        }
    }

    fn redirected_variables(&self) -> Vec<&str> {
        let mut names = vec![PATH_VARIABLE, LIST_VARIABLE];
        names.retain(|name| self.env.var(name) != self.original_env.var(name));
        names
    }

    fn paths(&self) -> Vec<PathBuf> {
        let paths = paths_in(PATH_VARIABLE, &self.env);
        paths.or(paths_in(LIST_VARIABLE, &self.env)).unwrap()
    }

    /// The first file that exists.
    fn generated_file(&self) -> Value {
        let text = self.paths().iter().find_map(|path| fs::read(path).ok());
        serde_json::from_slice(&text.unwrap()).unwrap()
    }

    /// The request of the generated user entry.
    fn entry(&self, server: Option<&str>) -> Request {
        let exec = &self.generated_file()["users"][0]["user"]["exec"];
        let args: Vec<String> = serde_json::from_value(exec["args"].clone()).unwrap();

        Request {
            args: args.into_iter().map(OsString::from).collect(),
            ..self.client_go("", server)
        }
    }

    /// A provider's request that also has the variables of the generated entry.
    fn merged(&self, args: &str, server: Option<&str>) -> Request {
        let variables = &self.generated_file()["users"][0]["user"]["exec"]["env"];

        let mut request = self.provider(args, server);
        for variable in variables.as_array().unwrap() {
            let [name, value] = ["name", "value"].map(|key| variable[key].as_str().unwrap());
            request = request.with(name, value);
        }
        request
    }

    fn provider(&self, args: &str, server: Option<&str>) -> Request {
        self.client_go(args, server)
            .with("TF_PLUGIN_MAGIC_COOKIE", "cookie")
    }

    fn client_go(&self, args: &str, server: Option<&str>) -> Request {
        let header = r#""kind":"ExecCredential","apiVersion":"client.authentication.k8s.io/v1""#;
        let spec = json!({"cluster": server.map(|server| json!({"server": server}))});
        let info = format!("{{{header},\"spec\":{spec}}}\n");

        let request = Request {
            args: args.split(' ').map(OsString::from).collect(),
            env: self.env.clone(),
        };
        request.with("KUBERNETES_EXEC_INFO", &info)
    }
}

/// One run of `get-credential`.
struct Request {
    args: Vec<OsString>,
    env: Environment,
}

impl Request {
    fn with(mut self, name: &str, value: &str) -> Self {
        self.env = self.env.with(once((name, value)));
        self
    }

    fn run(&self) -> Result<Option<ExecCredential>, String> {
        let command = parse_get_credential(&self.args).unwrap();
        let response = scoped_credential(&command, &self.env, &SystemClock);
        let response = response.map_err(|error| error.to_string())?;
        Ok(response.map(|(_, credential)| credential))
    }

    fn token(&self) -> Option<String> {
        self.run().unwrap()?.token
    }

    #[track_caller]
    fn assert_refused(&self, cause: &str) {
        let error = self.run().map(drop).unwrap_err();
        assert!(error.contains(cause), "{error}");
    }
}

fn lend(assignments: &str) -> Scoped {
    Scoped::new(AccessKind::Delegation, assignments)
}

fn sudo(assignments: &str) -> Scoped {
    Scoped::new(AccessKind::Role, assignments)
}

#[track_caller]
fn assert_unchanged(assignments: &str, cause: &str) {
    let scoped = sudo(assignments);
    let messages = &scoped.messages;
    assert!(scoped.redirected_variables().is_empty(), "{messages}");
    assert!(messages.contains(cause), "{messages}");
}

#[test]
fn redirects_variable_that_selects_the_same_context() {
    for (assignments, name) in [
        (WITH_PATH, PATH_VARIABLE),
        ("KUBE_CONFIG_PATH=DIR/prod KUBE_CTX=prod", PATH_VARIABLE),
        (
            "KUBE_CONFIG_PATHS=DIR/no:DIR/prod:DIR/admin:",
            LIST_VARIABLE,
        ),
    ] {
        let scoped = sudo(assignments);
        assert_eq!(scoped.redirected_variables(), [name]);
        assert!(scoped.messages.starts_with(name), "{}", scoped.messages);
    }
}

#[test]
fn ignores_unset_variables() {
    let scoped = sudo("KUBE_CONFIG_PATH=");
    assert!(scoped.redirected_variables().is_empty());
    assert_eq!(scoped.messages, "");
}

#[test]
fn keeps_another_context() {
    assert_unchanged("KUBE_CONFIG_PATH=DIR/admin", "context is admin");
    assert_unchanged("KUBE_CONFIG_PATHS=DIR/admin:DIR/prod", "context is admin");
}

#[test]
fn keeps_another_server() {
    assert_unchanged("KUBE_CONFIG_PATH=DIR/namesake", "https://other.test");
}

#[test]
fn keeps_overridden_context() {
    assert_unchanged("KUBE_CONFIG_PATH=DIR/prod KUBE_CTX=admin", "KUBE_CTX");
    assert_unchanged("KUBE_CONFIG_PATH=DIR/prod KUBE_HOST=other", "KUBE_HOST");
}

#[test]
fn keeps_kubeconfig_that_cannot_be_checked() {
    assert_unchanged("KUBE_CONFIG_PATH=prod", "relative path");
    assert_unchanged("KUBE_CONFIG_PATH=/dev/null", "regular files");
    assert_unchanged("KUBE_CONFIG_PATH=DIR/broken", "cannot read");
    assert_unchanged("KUBE_CONFIG_PATH=DIR/missing", "no current context");
}

#[test]
fn both_context_names_run_the_plugin_without_a_static_credential() {
    let scoped = sudo(WITH_PATH);
    let config = Config::read_files(scoped.paths()).unwrap();

    for name in ["prod", "scoped"] {
        let user = &config.context(Some(name)).unwrap().user;
        assert_eq!(std::env::current_exe().unwrap(), user.exec.command);
        assert!(user.exec.provide_cluster_info);
        assert_eq!(
            [&user.token, &user.token_file, &user.client_certificate],
            [&None; 3]
        );
    }
}

#[test]
fn cluster_keeps_its_name_and_settings() {
    let scoped = lend(WITH_LIST);

    let config = Config::read_files(scoped.paths()).unwrap();

    let context = config.context(None).unwrap();
    assert_eq!(context.cluster_name, "main");
    assert_eq!(context.cluster.setting("issuer"), Some(PROD));
}

#[test]
fn other_context_keeps_its_server_and_credential() {
    for scoped in [sudo(WITH_PATH), sudo(WITH_LIST)] {
        let config = Config::read_files(scoped.paths()).unwrap();

        let other = config.context(Some("other")).unwrap();
        assert_eq!(other.cluster.server(), OTHER);
        assert_eq!(other.user.token.as_deref(), Some("other-token"));
    }
}

#[test]
fn copies_no_credential_for_lend_or_for_a_list() {
    for scoped in [lend(WITH_PATH), lend(WITH_LIST), sudo(WITH_LIST)] {
        assert!(!scoped.generated_file().to_string().contains("other-token"));
    }
}

#[test]
fn copied_entries_refer_to_the_same_files() {
    let scoped = sudo(WITH_PATH);
    let config = scoped.generated_file();
    let in_home = |name| json!(scoped.home.path().join(name));

    for (pointer, expected) in [
        (
            "/clusters/1/cluster/certificate-authority",
            in_home("ca.crt"),
        ),
        ("/users/1/user/client-key", in_home("keys/tls.key")),
        ("/users/1/user/client-certificate", json!("/tls.crt")),
        ("/users/1/user/tokenFile", json!("")),
        ("/users/2/user/exec/command", in_home("bin/login")),
        ("/users/3/user/exec/command", json!("aws")),
    ] {
        assert_eq!(config.pointer(pointer), Some(&expected), "{pointer}");
    }
}

#[test]
fn ignores_a_later_change_of_context() {
    for scoped in [sudo(WITH_PATH), lend(WITH_LIST)] {
        let changed = user_kubeconfig("staging", OTHER);
        fs::write(scoped.home.path().join("prod"), changed).unwrap();

        let config = Config::read_files(scoped.paths()).unwrap();

        assert_eq!(config.context(None).unwrap().cluster.server(), PROD);
    }
}

#[test]
fn entry_gets_the_credential_only_for_the_selected_server() {
    let scoped = sudo(WITH_PATH);

    for server in [PROD, "https://prod.test:443/"] {
        assert_eq!(scoped.entry(Some(server)).token().unwrap(), TOKEN);
    }
    for server in [Some(OTHER), Some("https://prod.test:6443"), None] {
        assert_eq!(scoped.entry(server).token(), None, "{server:?}");
    }
}

#[test]
fn entry_serves_a_library_that_does_not_report_its_server() {
    let without_cluster = r#"{"apiVersion": "client.authentication.k8s.io/v1", "spec": {}}"#;

    for scoped in [sudo(WITH_PATH), lend(WITH_PATH)] {
        for info in ["", without_cluster] {
            let request = scoped.entry(None).with("KUBERNETES_EXEC_INFO", info);
            assert_eq!(request.token().unwrap(), TOKEN);
        }
    }
}

/// The Node.js client passes an entry's variables on to the entries that it runs later.
#[test]
fn users_own_entry_inherits_nothing_from_the_generated_one() {
    let scoped = sudo(WITH_PATH);
    let with_server = json!({
        "apiVersion": "client.authentication.k8s.io/v1",
        "spec": {"cluster": {"server": PROD}},
    });

    for info in ["", &with_server.to_string()] {
        let request = scoped.merged(USUAL_ARGS, None);
        assert_eq!(request.with("KUBERNETES_EXEC_INFO", info).token(), None);
    }
}

#[test]
fn merged_exec_block_gets_the_role_only_for_the_selected_server() {
    for scoped in [sudo(WITH_PATH), sudo(WITH_LIST)] {
        assert_eq!(
            scoped.merged(USUAL_ARGS, Some(PROD)).token().unwrap(),
            TOKEN
        );
        assert_eq!(scoped.merged(USUAL_ARGS, Some(OTHER)).token(), None);
    }
}

#[test]
fn generated_files_win_from_either_end_of_a_list() {
    let scoped = sudo(WITH_LIST);

    let mut reversed = scoped.paths();
    reversed.reverse();

    assert_eq!(reversed, scoped.paths());
}

#[test]
fn last_file_keeps_its_place_if_it_has_another_server() {
    let scoped = sudo("KUBE_CONFIG_PATHS=DIR/prod:DIR/namesake");

    assert!(scoped.paths().last().unwrap().ends_with("namesake"));
    assert!(scoped.messages.contains("providers 2.x will not use"));
    assert_eq!(scoped.entry(Some(PROD)).token().unwrap(), TOKEN);
}

#[test]
fn refuses_the_users_credential_to_a_job_that_detached_from_lend() {
    let scoped = lend(WITH_LIST);

    for request in [
        scoped.provider(USUAL_ARGS, Some(PROD)),
        scoped.provider("get-credential --issuer https://prod.test", None),
        scoped.entry(Some(OTHER)),
    ] {
        request.assert_refused("would get your full permissions");
    }
}

/// Once the directory is gone, Terraform has no file to fall back to.
#[test]
fn lend_passes_on_only_the_generated_file() {
    for scoped in [lend(WITH_PATH), lend(WITH_LIST)] {
        let [path] = &scoped.paths()[..] else {
            panic!("{:?}", scoped.paths());
        };
        assert!(path.starts_with(scoped.dir.path()));

        let config = Config::read_files(scoped.paths()).unwrap();
        assert!(config.context(Some("other")).is_err());
    }
}

#[test]
fn lend_withholds_a_kubeconfig_that_selects_something_else() {
    for assignments in [
        "KUBE_CONFIG_PATH=DIR/admin",
        "KUBE_CONFIG_PATHS=DIR/admin:DIR/prod",
        "KUBE_CONFIG_PATH=DIR/namesake",
        "KUBE_CONFIG_PATH=DIR/prod KUBE_CTX=other",
        "KUBE_CONFIG_PATH=prod",
    ] {
        let scoped = lend(assignments);
        assert!(scoped.messages.contains("is withheld"), "{assignments}");

        let config = Config::read_files(scoped.paths()).unwrap();
        let context = config.context(scoped.env.var("KUBE_CTX")).unwrap();
        assert!(context.cluster.server().contains("lend-withholds"));
        assert_eq!(config.contexts.len(), 1);
        let users = json!([{"name": "withheld", "user": {}}]);
        assert_eq!(scoped.generated_file()["users"], users);
    }
}

#[test]
fn withheld_kubeconfig_has_the_entries_that_variables_select() {
    let scoped = lend("KUBE_CONFIG_PATH=DIR/prod KUBE_CTX_CLUSTER=eks KUBE_CTX_AUTH_INFO=admin");

    let file = scoped.generated_file();
    assert_eq!(file["clusters"][0]["name"], "eks");
    assert_eq!(file["users"], json!([{"name": "admin", "user": {}}]));
}

#[test]
fn client_picks_up_a_renewed_token() {
    let scoped = lend(WITH_PATH);
    let request = scoped.entry(Some(PROD));
    let first = request.run().unwrap().unwrap();

    scoped.dir.write(TOKEN_FILE, "renewed").unwrap();

    assert!(first.expires <= SystemClock.now() + time::Duration::seconds(15));
    assert_eq!(request.token().unwrap(), "renewed");
}

#[test]
fn exec_block_gets_the_credential() {
    for scoped in [sudo(WITH_PATH), lend(WITH_LIST)] {
        let with_variables = scoped
            .provider("get-credential", None)
            .with("GATEPASS_ISSUER", PROD)
            .with("KUBECTL_GATEPASS_GATEWAY", "true");

        assert_eq!(scoped.provider(USUAL_ARGS, None).token().unwrap(), TOKEN);
        assert_eq!(with_variables.token().unwrap(), TOKEN);
    }
}

#[test]
fn exec_block_must_declare_the_gateway() {
    let args = "get-credential --issuer https://prod.test";
    assert_eq!(sudo(WITH_PATH).provider(args, None).token(), None);
}

#[test]
fn exec_block_must_have_the_same_issuer() {
    let args = "get-credential --issuer https://other.test --gateway";
    assert_eq!(sudo(WITH_PATH).provider(args, None).token(), None);
}

#[test]
fn exec_block_must_have_the_same_profile() {
    let args = format!("{USUAL_ARGS} --profile admin");
    assert_eq!(sudo(WITH_PATH).provider(&args, None).token(), None);
}

#[test]
fn exec_block_must_belong_to_a_provider() {
    assert_eq!(sudo(WITH_PATH).client_go(USUAL_ARGS, None).token(), None);
}

#[test]
fn library_that_a_provider_starts_is_not_an_exec_block() {
    let scoped = sudo(WITH_PATH);
    let python = r#"{"apiVersion": "client.authentication.k8s.io/v1", "spec": {}}"#;

    let request = scoped.provider(USUAL_ARGS, None);

    assert_eq!(request.with("KUBERNETES_EXEC_INFO", python).token(), None);
}

#[test]
fn users_own_entry_does_not_get_the_role() {
    for scoped in [sudo(WITH_PATH), sudo(WITH_LIST)] {
        assert_eq!(scoped.provider(USUAL_ARGS, Some(PROD)).token(), None);
    }
}

#[test]
fn refuses_terraform_after_the_access_has_ended() {
    let scoped = lend(WITH_LIST);
    let requests = [
        scoped.entry(Some(PROD)),
        scoped.provider(USUAL_ARGS, None),
        scoped.provider(USUAL_ARGS, Some(PROD)),
    ];

    drop(scoped);

    for request in requests {
        request.assert_refused("has ended");
    }
}

#[test]
fn own_kubeconfig_works_after_the_access_has_ended() {
    let kubectl = lend(WITH_LIST).client_go(USUAL_ARGS, Some(PROD));
    assert_eq!(kubectl.token(), None);

    let with_config_path = lend(WITH_PATH).provider(USUAL_ARGS, Some(PROD));
    assert_eq!(with_config_path.token(), None);

    for variable in [PATH_VARIABLE, LIST_VARIABLE] {
        let exec_block = lend(WITH_LIST).provider(USUAL_ARGS, None);
        assert_eq!(exec_block.with(variable, "/kubeconfig").token(), None);
    }
}

#[test]
fn lend_under_sudo_replaces_the_role() {
    let outer = sudo(WITH_PATH);

    let inner = lend(&format!("KUBE_CONFIG_PATH={}", outer.paths()[0].display()));
    inner.dir.write(TOKEN_FILE, "delegated").unwrap();

    assert_eq!(inner.entry(Some(PROD)).token().unwrap(), "delegated");
}

#[test]
fn refuses_the_role_under_a_lend_whose_program_names_the_outer_file() {
    let outer = sudo(WITH_PATH);
    let path = outer.env.var(PATH_VARIABLE).unwrap();

    let inner = lend(&format!("KUBE_CONFIG_PATH={path} KUBE_CTX=scoped"));

    let entry = Request {
        args: outer.entry(None).args,
        ..inner.client_go("", Some(PROD))
    };
    let exec_block = inner.provider(USUAL_ARGS, None).with(PATH_VARIABLE, path);
    for request in [entry, exec_block] {
        request.assert_refused("cannot use the role");
    }
}

#[test]
fn sudo_works_in_an_environment_that_lend_left_behind() {
    let scoped = sudo(&format!("{WITH_PATH} {DELEGATED_VARIABLE}=true"));
    assert_eq!(scoped.entry(Some(PROD)).token().unwrap(), TOKEN);
}
