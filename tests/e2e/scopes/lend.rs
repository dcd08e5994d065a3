//! Delegation with `lend`: a program can read with the user's permissions but can do nothing else,
//! even if the user is an administrator.

use std::fs;
use std::io::{BufRead as _, BufReader, Lines, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Stdio};

use harness::client::machine::Machine;
use harness::net::http::Http;
use harness::system::paths::{helm4, node_modules, program};
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::system::timing::assert_no_long_delay;
use harness::world::World;
use serde_json::{Value, json};

use crate::clients::k9s::K9s;

static DIRS: TestDirs = TestDirs::new("lend");

/// Starts a gateway whose certificates are valid for `ttl`, and logs in Alice, who has
/// `cluster-admin`.
fn gateway_and_admin(name: &'static str, ttl: &str) -> (World, Machine) {
    let world = World::with_setup(&DIRS, name, |setup| {
        setup.enable_gateway();
        setup.edit(|config| config["certificate"] = json!({"ttl": ttl}));
    });
    let group = format!("lenders-{name}");
    world.idp.set_user("alice", &json!({"groups": [group]}));
    let binding = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": "ClusterRoleBinding",
        "metadata": {"name": group},
        "roleRef": {
            "apiGroup": "rbac.authorization.k8s.io",
            "kind": "ClusterRole",
            "name": "cluster-admin",
        },
        "subjects": [{"kind": "Group", "apiGroup": "rbac.authorization.k8s.io", "name": group}],
    });
    world.cluster.apply(&binding);
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    (world, alice)
}

/// The credential directory of a program started by `lend`.
struct CredentialDir {
    /// A copy of the directory.
    copy: PathBuf,
    /// The original directory.
    original: PathBuf,
    token: String,
    http: Http,
}

impl CredentialDir {
    fn read(copy: &Path, world: &World) -> Self {
        let read_file =
            |name: &str| fs::read_to_string(copy.join(name)).expect("a credential file");
        Self {
            copy: copy.to_owned(),
            original: read_file("original").trim().into(),
            token: read_file("token"),
            http: Http::with_client_cert(
                &world.issuer.serving_ca,
                &read_file("tls.crt"),
                &read_file("tls.key"),
            ),
        }
    }

    /// Sends a request, and returns the response's status and body.
    fn request(
        &self,
        url: &str,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
    ) -> (u16, String) {
        let authorization = format!("Bearer {}", self.token);
        let mut all_headers = vec![
            ("authorization", authorization.as_str()),
            ("content-type", "application/json"),
        ];
        all_headers.extend(headers);
        let response = self
            .http
            .send(
                method,
                &format!("{url}{path}"),
                &all_headers,
                b"{}".to_vec(),
            )
            .expect("a response");
        (
            response.status,
            String::from_utf8_lossy(&response.body).into_owned(),
        )
    }
}

/// Runs a program under `lend`, passes its credential directory to `inspect`, and then lets the
/// program exit.
fn with_delegation<T>(
    world: &World,
    alice: &Machine,
    options: &[&str],
    inspect: impl FnOnce(&CredentialDir) -> T,
) -> T {
    let (copy, exit_file) = (world.dir.join("copy"), world.dir.join("end"));
    for stale_path in [&copy, &exit_file] {
        let _ = fs::remove_dir_all(stale_path);
        let _ = fs::remove_file(stale_path);
    }
    let script = format!(
        "cp -r \"$(dirname \"$KUBECONFIG\")\" {copy}.new && dirname \"$KUBECONFIG\" \
         >{copy}.new/original && mv {copy}.new {copy} && until [ -e {exit_file} ]; do sleep 0.05; \
         done",
        copy = copy.display(),
        exit_file = exit_file.display()
    );
    /// Lets the program exit, even if the test panics.
    struct ExitGuard<'a>(&'a Path);
    impl Drop for ExitGuard<'_> {
        fn drop(&mut self) {
            fs::write(self.0, "").expect("the test directory is writable");
        }
    }
    std::thread::scope(|scope| {
        let _exit_guard = ExitGuard(&exit_file);
        let program = scope.spawn(|| {
            let command = [&["lend", "--read"], options, &["--", "sh", "-c", &script]].concat();
            alice.gatepass(&command).expect_ok();
        });
        let credentials = until("the program has copied its credential directory", || {
            assert!(!program.is_finished(), "the program exited early");
            copy.exists().then(|| CredentialDir::read(&copy, world))
        });
        inspect(&credentials)
    })
}

#[test]
fn delegated_kubectl_reads_only_within_scope() {
    let (world, alice) = gateway_and_admin("reads", "10m");
    world.cluster.apply(&json!({
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": "greeting", "namespace": "default"},
    }));
    let run_delegated = |script: &str| {
        alice.gatepass(&["lend", "--read", "-n", "default", "--", "sh", "-c", script])
    };

    let output = run_delegated("kubectl get configmaps && kubectl auth whoami -o json").expect_ok();
    assert!(
        output.stderr.contains(
            "sh has read-only access as you in namespace default on cluster reads until "
        ),
        "{output:?}"
    );
    assert!(
        output.stdout.contains("greeting") && output.stdout.contains("\"alice\""),
        "{output:?}"
    );

    // The kubeconfig's paths must be absolute, because `kubernetes-mcp-server` resolves relative
    // paths against its working directory.
    let files = run_delegated(
        r#"cd / && cat $(grep -Eo '/[^"]*/(tls[.]crt|tls[.]key|token)' "$KUBECONFIG")"#,
    )
    .expect_ok();
    assert!(files.stdout.contains("PRIVATE KEY"), "{files:?}");

    // The gateway refuses Secrets, other namespaces, changes and impersonation.
    for (command, expected) in [
        (
            "kubectl get secrets",
            "this access was lent to sh, read-only in namespace default: it cannot read Secrets, \
             open shells or make changes",
        ),
        (
            "kubectl get configmaps -n kube-system",
            "this access was lent to sh",
        ),
        (
            "kubectl delete configmap greeting",
            "this access was lent to sh",
        ),
        (
            "kubectl get configmaps --as=bob",
            "this access was lent to sh",
        ),
    ] {
        run_delegated(command).expect_refused(&[expected]);
    }

    // `can-i` answers for the delegated access, not for Alice's own.
    for (action, expected) in [
        ("get pods", "yes"),
        ("list pods -n kube-system", "no"),
        ("get secrets", "no"),
        ("create pods", "no"),
        ("get pods --subresource=exec", "no"),
    ] {
        let output = run_delegated(&format!("kubectl auth can-i {action}; true")).expect_ok();
        assert_eq!(
            output.stdout.trim().split(" - ").next(),
            Some(expected),
            "{action}: {output:?}"
        );
    }
    let output = run_delegated("kubectl auth can-i --list").expect_ok();
    assert!(
        output.stderr.contains("listed permissions do not apply"),
        "{output:?}"
    );

    // The audit log names both Alice and the program.
    let records = world.issuer.audit();
    assert!(
        records
            .iter()
            .any(|record| record["lentTo"] == "sh" && record["username"] == "alice"),
        "{records:?}"
    );
}

/// All resources and subresources that the API server serves, each with sample URL paths in which
/// the object is named `x`.
fn all_resources(world: &World) -> Vec<(String, Vec<String>)> {
    let get = |path: &str| -> Value {
        serde_json::from_str(&world.cluster.admin_ok(&["get", "--raw", path])).expect("JSON")
    };
    let mut versions = vec!["/api/v1".to_owned()];
    for group in get("/apis")["groups"].as_array().expect("a list") {
        let group_versions = group["versions"].as_array().expect("a list").iter();
        versions.extend(group_versions.map(|version| {
            format!(
                "/apis/{}",
                version["groupVersion"].as_str().expect("a name")
            )
        }));
    }
    let mut resources = Vec::new();
    for version in versions {
        for resource in get(&version)["resources"].as_array().expect("a list") {
            let name = resource["name"].as_str().expect("a name");
            let suffixes = if name.contains('/') {
                vec![name.replace('/', "/x/")]
            } else {
                vec![name.to_owned(), format!("{name}/x")]
            };
            let prefixes = ["", "/namespaces/default", "/namespaces/kube-system"];
            let prefixes = &prefixes[..if resource["namespaced"] == true { 3 } else { 1 }];
            let paths = prefixes.iter().flat_map(|prefix| {
                suffixes
                    .iter()
                    .map(move |suffix| format!("{prefix}/{suffix}"))
            });
            resources.push((
                name.to_owned(),
                paths.map(|path| format!("{version}{path}")).collect(),
            ));
        }
    }
    resources
}

/// Adds a resource that holds credentials although it is not a Secret.
fn install_rancher_tokens(world: &World) {
    let name = "tokens.management.cattle.io";
    let version = json!({
        "name": "v3",
        "served": true,
        "storage": true,
        "schema": {"openAPIV3Schema": {"type": "object"}},
    });
    world.cluster.apply(&json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": {"name": name},
        "spec": {
            "group": "management.cattle.io",
            "scope": "Cluster",
            "names": {"kind": "Token", "plural": "tokens"},
            "versions": [version],
        },
    }));
    until("the API server lists the resource", || {
        all_resources(world)
            .iter()
            .any(|(name, _)| name == "tokens")
    });
}

/// Allows a group to read these resources, in one namespace or in all.
fn grant_read(world: &World, group: &str, resources: &[&str], namespace: Option<&str>) {
    let rbac = "rbac.authorization.k8s.io/v1";
    let rule =
        json!({"apiGroups": ["*"], "resources": resources, "verbs": ["get", "list", "watch"]});
    world.cluster.apply(&json!({
        "apiVersion": rbac,
        "kind": "ClusterRole",
        "metadata": {"name": group},
        "rules": [rule],
    }));
    world.cluster.apply(&json!({
        "apiVersion": rbac,
        "kind": namespace.map_or("ClusterRoleBinding", |_| "RoleBinding"),
        "metadata": {"name": group, "namespace": namespace},
        "roleRef": {"kind": "ClusterRole", "name": group},
        "subjects": [{"kind": "Group", "name": group}],
    }));
}

#[test]
#[ignore = "tools: needs Helm"]
fn helm_error_explains_that_secrets_are_denied() {
    let (_world, alice) = gateway_and_admin("helm", "10m");
    let helm = helm4().display().to_string();
    alice
        .gatepass(&["lend", "--read", "-n", "default", "--", &helm, "list"])
        .expect_refused(&["it cannot read Secrets, open shells or make changes"]);
}

/// The test expresses the delegation's scope as an RBAC role and uses the API server as the
/// reference. The gateway must allow a request exactly when RBAC allows it for both that role and
/// the delegating user.
#[test]
fn delegation_matches_rbac_intersection() {
    let (world, alice) = gateway_and_admin("rbac", "10m");
    install_rancher_tokens(&world);

    let all_resources = all_resources(&world);
    let names = all_resources.iter().map(|(name, _)| name.as_str());
    let mut scope: Vec<_> = names
        .filter(|name| !name.contains('/') && !["secrets", "tokens"].contains(name))
        .collect();
    scope.extend(["*/log", "*/status", "*/scale"]);

    grant_read(&world, "scope-all", &scope, None);
    grant_read(&world, "scope-default", &scope, Some("default"));
    grant_read(
        &world,
        "few",
        &["pods", "pods/exec", "secrets", "nodes"],
        None,
    );

    world.idp.set_user("bob", &json!({"groups": ["few"]}));
    let bob = world.machine_via_gateway("bob");
    bob.kubectl(&["get", "secrets"]).expect_ok();

    for (delegator, groups, options, min_allowed) in [
        (&alice, ["scope-all", "lenders-rbac"], &[][..], 250),
        (
            &alice,
            ["scope-default", "lenders-rbac"],
            &["-n", "default"],
            70,
        ),
        (&bob, ["scope-default", "few"], &["-n", "default"], 2),
    ] {
        let reference_clients = groups.map(|group| {
            let identity = world.cluster.issue_certificate(group, &[group]);
            Http::with_client_cert(&world.cluster.ca, &identity.certificate, &identity.key)
        });
        let is_allowed = |method: &str, path: &str| {
            let url = format!("{}{path}", world.cluster.url);
            reference_clients.iter().all(|client| {
                client
                    .send(method, &url, &[], Vec::new())
                    .expect("a response")
                    .status
                    != 403
            })
        };
        with_delegation(&world, delegator, options, |credentials| {
            let (mut tried, mut allowed) = (0, 0);
            for path in all_resources.iter().flat_map(|(_, paths)| paths) {
                // Skip a POST to a path such as `selfsubjectreviews/x`. RBAC allows it, but no such
                // endpoint exists.
                let methods = ["GET", "POST", "PUT", "PATCH", "DELETE"].into_iter();
                for method in
                    methods.filter(|method| !(*method == "POST" && path.ends_with("reviews/x")))
                {
                    // A dry run changes nothing if the gateway wrongly forwards the request.
                    let path = format!("{path}?dryRun=All&limit=1");
                    let (status, body) = credentials.request(&world.issuer.url, method, &path, &[]);
                    assert_eq!(
                        status != 403,
                        is_allowed(method, &path),
                        "{groups:?} {method} {path}: {body}"
                    );
                    (tried, allowed) = (tried + 1, allowed + usize::from(status != 403));
                }
            }
            // Generated clients percent-encode names, and end discovery paths with a slash.
            let object_paths = all_resources.iter().flat_map(|(_, paths)| paths);
            // Skip namespace names. The gateway compares them with the scope, and a valid one never
            // needs percent-encoding.
            let object_paths =
                object_paths.filter(|path| path.contains("/x") && !path.contains("/namespaces/x"));
            let encoded_paths = object_paths.map(|path| path.replace("/x", "/%78%3Ay"));
            let discovery_paths = [
                "/version/",
                "/api/",
                "/api/v1/",
                "/apis/",
                "/apis/apps/",
                "/apis/apps/v1/",
            ];
            for path in encoded_paths.chain(discovery_paths.map(str::to_owned)) {
                let (status, body) = credentials.request(&world.issuer.url, "GET", &path, &[]);
                assert_eq!(
                    status != 403,
                    is_allowed("GET", &path),
                    "{groups:?} {path}: {body}"
                );
            }
            println!("{groups:?}: {allowed} of {tried} requests were allowed");
            assert!(allowed >= min_allowed, "{allowed}");
        });
    }
}

#[test]
fn rejects_attempts_to_escape_scope() {
    let (world, alice) = gateway_and_admin("escape", "10m");
    with_delegation(&world, &alice, &[], |credentials| {
        let assert_refused = |response: (u16, String), path: &str| {
            assert!(
                response.0 == 403 && response.1.contains("this access was lent to sh"),
                "{path}: {response:?}"
            );
        };
        let upgrade_headers = [
            ("connection", "upgrade"),
            ("upgrade", "websocket"),
            ("sec-websocket-version", "13"),
            ("sec-websocket-key", "AAAAAAAAAAAAAAAAAAAAAA=="),
        ];
        for path in all_resources(&world).iter().flat_map(|(_, paths)| paths) {
            assert_refused(
                credentials.request(&world.issuer.url, "GET", path, &upgrade_headers),
                path,
            );
            let (parent, last_segment) = path.rsplit_once('/').expect("a path");
            for encoded in ["%2F", "%2f", "//", "/x%2F..%2F"]
                .map(|slash| format!("{parent}{slash}{last_segment}"))
            {
                assert_refused(
                    credentials.request(&world.issuer.url, "GET", &encoded, &[]),
                    &encoded,
                );
            }
        }
        for (path, headers) in [
            ("/api/v1/namespaces/default%2Fsecrets", &[][..]),
            ("/api/v1/namespaces/default//secrets", &[]),
            ("/api/v1/namespaces/default/%73ecrets", &[]),
            ("/api/v1/namespaces/default/secrets/", &[]),
            ("/api/v1/namespaces/default/pods/x%2Fexec", &[]),
            ("/api/v1/namespaces/default/pods/x%252Fexec", &[]),
            ("/api/v1%2Fsecrets/", &[]),
            ("/api/v1/watch/secrets", &[]),
            ("/api/v1/nodes/x/proxy/pods", &[]),
            (
                "/api/v1/namespaces/default/pods/x/exec?command=sh",
                &upgrade_headers,
            ),
            ("/api/v1/namespaces/default/pods?watch=1", &upgrade_headers),
            ("/api/v1/pods", &[("impersonate-user", "bob")]),
            ("/logs/", &[]),
            ("/metrics", &[]),
        ] {
            assert_refused(
                credentials.request(&world.issuer.url, "GET", path, headers),
                path,
            );
        }
    });
}

#[test]
fn copied_directory_works_only_at_gateway_until_exit() {
    let (world, alice) = gateway_and_admin("copied", "10m");
    let pods_path = "/api/v1/pods";

    let (credentials, exited_at) = with_delegation(&world, &alice, &[], |credentials| {
        assert_eq!(
            credentials
                .request(&world.issuer.url, "GET", pods_path, &[])
                .0,
            200
        );
        // A scoped gateway token is itself an X.509 certificate from a CA that the API server
        // trusts. It has a critical extension, so the API server rejects it. `tls.crt` is a
        // placeholder that identifies no user, and is rejected too.
        let token_pem = format!(
            "-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n",
            to_pem_base64(&credentials.token)
        );
        fs::write(credentials.copy.join("token.crt"), token_pem)
            .expect("the test directory is writable");
        for certificate in ["token.crt", "tls.crt"] {
            let config = json!({
                "apiVersion": "v1",
                "kind": "Config",
                "current-context": "x",
                "contexts": [{"name": "x", "context": {"cluster": "x", "user": "x"}}],
                "clusters": [{
                    "name": "x",
                    "cluster": {
                        "server": world.cluster.url,
                        "certificate-authority": world.cluster.ca_file(),
                    },
                }],
                "users": [{
                    "name": "x",
                    "user": {"client-certificate": certificate, "client-key": "tls.key"},
                }],
            });
            let file = credentials.copy.join("direct");
            fs::write(&file, config.to_string()).expect("the test directory is writable");
            let output = world.cluster.kubectl(&file, &["get", "pods"]);
            let error_output = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success()
                    && error_output.contains("Unauthorized")
                        | error_output.contains("logged in to the server"),
                "{certificate}: {error_output}"
            );
        }
        (
            CredentialDir::read(&credentials.copy, &world),
            std::time::Instant::now(),
        )
    });

    until("the delegation is revoked", || {
        credentials
            .request(&world.issuer.url, "GET", pods_path, &[])
            .0
            == 403
    });
    assert_no_long_delay("the copied credential is rejected", exited_at.elapsed());

    // The user's own access is unaffected.
    alice.kubectl(&["get", "pods"]).expect_ok();

    // A logout also revokes the delegation.
    with_delegation(&world, &alice, &[], |credentials| {
        assert_eq!(
            credentials
                .request(&world.issuer.url, "GET", pods_path, &[])
                .0,
            200
        );
        alice.gatepass(&["logout"]).expect_ok();
        until("the delegation is revoked", || {
            credentials
                .request(&world.issuer.url, "GET", pods_path, &[])
                .0
                == 403
        });
    });
}

/// Converts Base64url to the padded and wrapped Base64 of PEM.
fn to_pem_base64(url_safe: &str) -> String {
    let mut text = url_safe.replace('-', "+").replace('_', "/");
    text.push_str(&"=".repeat((4 - text.len() % 4) % 4));
    text.as_bytes()
        .chunks(64)
        .map(|line| String::from_utf8_lossy(line))
        .collect::<Vec<_>>()
        .join("\n")
}

/// `kubernetes-mcp-server`, driven as an agent would drive it. It exits when its stdin closes.
struct McpServer {
    child: Child,
    responses: Lines<BufReader<ChildStdout>>,
}

impl McpServer {
    fn start(machine: &Machine, kubeconfig: &Path) -> Self {
        let mut command = machine.command(&program("node").to_string_lossy());
        command
            .arg(node_modules().join("node_modules/.bin/kubernetes-mcp-server"))
            .env("KUBECONFIG", kubeconfig);
        let mut child = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(machine.background_log())
            .spawn()
            .expect("the program runs");
        let responses = BufReader::new(child.stdout.take().expect("a pipe")).lines();
        let mut server = Self { child, responses };
        let client = json!({
            "protocolVersion": "2025-06-18",
            "capabilities": {},
            "clientInfo": {"name": "agent", "version": "1"},
        });
        server.request("initialize", &client);
        server
    }

    fn request(&mut self, method: &str, params: &Value) -> String {
        let message = json!({"jsonrpc": "2.0", "id": 1, "method": method, "params": params});
        writeln!(self.child.stdin.as_mut().expect("a pipe"), "{message}")
            .expect("the process reads its stdin");
        let mut lines = self.responses.by_ref().map_while(Result::ok);
        lines
            .find(|line| line.contains(r#""id":1"#))
            .expect("a response")
    }

    #[track_caller]
    fn expect_response(&mut self, tool: &str, arguments: &Value, expected_text: &str) {
        let response = self.request("tools/call", &json!({"name": tool, "arguments": arguments}));
        assert!(response.contains(expected_text), "{tool}: {response}");
    }
}

#[test]
#[ignore = "tools: needs k9s and minutes of real time"]
fn delegated_clients_survive_token_renewal() {
    let (world, alice) = gateway_and_admin("renewed", "2m");
    for command in [
        "create namespace shop",
        "create -n shop serviceaccount default",
        "run -n shop till --image=none",
    ] {
        world
            .cluster
            .admin_ok(&command.split(' ').collect::<Vec<_>>());
    }
    with_delegation(&world, &alice, &["-n", "shop"], |first_credentials| {
        let kubeconfig = first_credentials.original.join("config");
        let (mut mcp, mut k9s) = (
            McpServer::start(&alice, &kubeconfig),
            K9s::with_kubeconfig(&alice, &kubeconfig),
        );
        k9s.wait_for_text(&["Context: lent", "pods(shop)", "till"]);
        mcp.expect_response("pods_list", &json!({}), "till");
        let denial = "this access was lent to sh, read-only in namespace shop";
        mcp.expect_response(
            "pods_list_in_namespace",
            &json!({"namespace": "default"}),
            denial,
        );
        mcp.expect_response("pods_delete", &json!({"name": "till"}), denial);
        mcp.expect_response(
            "resources_list",
            &json!({"apiVersion": "v1", "kind": "Secret"}),
            denial,
        );

        until("the first token has expired", || {
            first_credentials
                .request(&world.issuer.url, "GET", "/metrics", &[])
                .0
                == 401
        });
        world
            .cluster
            .admin_ok(&["create", "-n", "shop", "configmap", "prices"]);
        mcp.expect_response(
            "resources_list",
            &json!({"apiVersion": "v1", "kind": "ConfigMap"}),
            "prices",
        );
        k9s.type_command("configmaps");
        k9s.wait_for_text(&["configmaps(shop)", "prices"]);
        k9s.type_command("secrets");
        k9s.wait_for_text(&["access denied", "secrets"]);
    });
}

#[test]
fn job_cannot_lend_a_stored_session() {
    let world = World::behind_gateway(&DIRS, "job");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let lend = ["lend", "--read", "--", "true"];
    let refusal = ["delegates only a user's session", "GATEPASS_ID_TOKEN"];

    let mut job = alice.command("kubectl-gatepass");
    job.args(lend).env("GATEPASS_ID_TOKEN", "token");
    alice.run(&mut job).expect_refused(&refusal);

    alice.configure(|config| config["idTokenCommand"] = json!(["true"]));
    alice.gatepass(&lend).expect_refused(&["idTokenCommand"]);
}

#[test]
fn refuses_a_context_that_impersonates() {
    let world = World::behind_gateway(&DIRS, "impersonating");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let original = alice.read_kubeconfig();

    for (key, value) in [("as", json!("viewer")), ("as-groups", json!(["viewer"]))] {
        let mut config = original.clone();
        config["users"][0]["user"][key] = value;
        alice.write_kubeconfig(&config);

        alice
            .gatepass(&["lend", "--read", "--", "true"])
            .expect_refused(&["the context here impersonates viewer", "--context"]);
    }
}

#[test]
fn follows_the_browser_setting_only_without_a_terminal() {
    let world = World::behind_gateway(&DIRS, "browser-setting");
    let lend = ["lend", "--read", "--", "true"];
    let machine = |user, setting: Value| {
        let machine = world.machine_via_gateway(user);
        machine.configure(|config| config["browserWithoutTerminal"] = setting);
        machine
    };

    let alice = machine("alice", false.into());
    alice.gatepass(&lend).expect_refused(&["a login is needed"]);
    assert!(alice.opened_urls().is_empty());
    let at_terminal = alice.start("kubectl-gatepass", &lend);
    at_terminal.finish(&alice).expect_ok();

    machine("bob", Value::Null).gatepass(&lend).expect_ok();
}

#[test]
fn browser_setting_does_not_apply_to_requests() {
    let world = World::with_setup(&DIRS, "browser-for-requests", |setup| {
        setup.enable_gateway();
        setup.edit(|config| config["sudo"] = json!([{"role": "admin", "for": ["dev"]}]));
    });
    let alice = world.machine_via_gateway("alice");
    alice.configure(|config| config["browserWithoutTerminal"] = false.into());

    alice.gatepass(&["requests"]).expect_ok();
}
