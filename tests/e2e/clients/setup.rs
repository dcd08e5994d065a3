//! First-time setup with `setup`, and how `doctor` diagnoses kubectl's access problems.

use std::fs;
use std::process::Command;

use data_encoding::BASE64;
use harness::client::machine::{CommandOutput, Context, Machine};
use harness::kubernetes::cluster::Cluster;
use harness::system::markdown::code_blocks;
use harness::system::netns::require_namespaces;
use harness::system::paths::binary;
use harness::system::process::{install_script, send_signal, until};
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use crate::assertions::assert_contains;

static DIRS: TestDirs = TestDirs::new("setup");

#[test]
fn one_setup_command_makes_kubectl_work() {
    let world = World::with_setup(&DIRS, "one-command", |issuer| {
        issuer.advertise_cluster(DIRS.shared_cluster())
    });
    let alice = Machine::new(&world.dir.join("alice"), "alice", &world.idp);
    // The identity provider has a private CA, which the issuer advertises.
    alice.configure(|config| config["identityProviders"] = json!([]));
    // Compute the CA hash with the command from kubeadm's documentation.
    let script = "openssl x509 -pubkey -noout -in \"$0\" | openssl pkey -pubin -outform der | \
        sha256sum | cut -d' ' -f1";
    let mut shell = alice.command("sh");
    shell
        .args(["-c", script])
        .arg(world.issuer.serving_ca_file());
    let hash = alice.run(&mut shell).expect_ok().stdout;
    let hash_flag = format!("--ca-hash=sha256:{}", hash.trim());

    let setup_args = ["gatepass", "setup", &world.issuer.url, "--yes"];
    alice.kubectl(&setup_args).expect_refused(&["--ca-hash"]);
    // Simulate a container image without public CAs.
    let mut without_cas = alice.command("kubectl");
    without_cas
        .args(setup_args)
        .env("SSL_CERT_FILE", "/dev/null");
    alice
        .run(&mut without_cas)
        .expect_refused(&["install the package ca-certificates"]);
    // Simulate a container with a bind-mounted kubeconfig, which cannot be replaced by renaming
    // another file.
    require_namespaces();
    let mut container = alice.command("unshare");
    container.args(["--user", "--map-root-user", "--mount", "sh", "-euc"]);
    let mount_script = "echo 'current-context: \"\"' >outside; touch \"$KUBECONFIG\"; mount --bind \
        outside \"$KUBECONFIG\"; exec kubectl \"$@\"";
    alice
        .run(
            container
                .args([mount_script, "sh"])
                .args(setup_args)
                .arg(&hash_flag),
        )
        .expect_ok();
    fs::rename(alice.dir.join("home/outside"), alice.dir.join("kubeconfig"))
        .expect("the test owns the files");
    assert_eq!(alice.whoami()["username"], "alice");
    assert_eq!(alice.opened_urls().len(), 1, "exactly one login");
}

#[test]
fn shared_kubeconfig_works_after_one_prompt() {
    let world = World::with_setup(&DIRS, "shared-kubeconfig", |issuer| {
        issuer.advertise_cluster(DIRS.shared_cluster());
        issuer.edit(|config| {
            config["cluster"]["download"] = "https://wiki.example.com/gatepass".into()
        });
    });
    let mut print_kubeconfig = Command::new(binary("gatepass-issuer"));
    print_kubeconfig
        .args(["kubeconfig", "--config"])
        .arg(world.issuer.dir().join("issuer.yaml"));
    let alice = Machine::new(&world.dir.join("alice"), "alice", &world.idp);
    let kubeconfig = alice.run(&mut print_kubeconfig).expect_ok().stdout;
    assert!(!kubeconfig.contains("null"), "{kubeconfig}");
    fs::write(alice.dir.join("kubeconfig"), kubeconfig).expect("the test directory is writable");

    let mut kubectl = alice.command("kubectl");
    kubectl.args(["auth", "whoami"]);
    let result =
        Terminal::start(&kubectl).answer_prompts(&[("Trust this issuer?", Input::Line("yes"))]);
    assert!(result.expect_ok().output.contains("alice"));
    assert_eq!(alice.opened_urls().len(), 1);

    alice
        .run(kubectl.env("PATH", "/usr/bin:/bin"))
        .expect_refused(&[
            "kubectl-gatepass not found",
            "https://wiki.example.com/gatepass",
        ]);
}

#[test]
fn migration_from_kubelogin_keeps_old_context() {
    let world = World::new(&DIRS, "migration");
    let alice = Machine::new(&world.dir.join("alice"), "alice", &world.idp);
    fs::write(alice.dir.join("api.crt"), &world.cluster.ca)
        .expect("the test directory is writable");
    let original = json!({
        "apiVersion": "v1",
        "kind": "Config",
        "current-context": "old",
        "clusters": [{
            "name": "old",
            "cluster": {"server": world.cluster.url, "certificate-authority": "api.crt"},
        }],
        "contexts": [{"name": "old", "context": {"cluster": "old", "user": "oidc"}}],
        "users": [{"name": "oidc", "user": {"token": "kept"}}],
    });
    alice.write_kubeconfig(&original);

    let run_setup = || -> CommandOutput {
        let mut command = alice.command("kubectl");
        command
            .args([
                "gatepass",
                "setup",
                &world.issuer.url,
                "--from-kubelogin",
                "old",
                "--yes",
            ])
            .env("GATEPASS_ISSUER_CA", world.issuer.serving_ca_file());
        alice.run(&mut command).expect_ok()
    };
    run_setup();

    let kubectl_config = |args: &[&str]| {
        alice
            .kubectl(&[&["config"], args].concat())
            .expect_ok()
            .stdout
    };
    assert_eq!(kubectl_config(&["current-context"]).trim(), "old");

    // The new context logs in with Gatepass.
    let names = kubectl_config(&["get-contexts", "-o", "name"]);
    let new_context = names
        .lines()
        .find(|name| *name != "old")
        .expect("a second context");
    let user = alice.kubectl(&["--context", new_context, "auth", "whoami", "-o", "json"]);
    assert_eq!(
        user.expect_ok().json()["status"]["userInfo"]["username"],
        "alice"
    );

    // The old entries remain.
    let migrated: Value =
        serde_json::from_str(&kubectl_config(&["view", "--raw", "-o", "json"])).expect("JSON");
    for section in ["clusters", "contexts", "users"] {
        let mut entries = migrated[section].as_array().expect("a list").iter();
        let entry = entries.find(|entry| entry["name"] == original[section][0]["name"]);
        let entry = entry.expect("the old entry is preserved");
        if section != "clusters" {
            assert_eq!(*entry, original[section][0]);
        }
    }

    // Let kubectl rewrite the file in its own format before `setup` runs again.
    kubectl_config(&["use-context", new_context]);
    let read_kubeconfig =
        || fs::read_to_string(alice.dir.join("kubeconfig")).expect("the path exists");
    let previous_contents = read_kubeconfig();
    run_setup();
    assert_eq!(
        read_kubeconfig(),
        previous_contents,
        "a repeated `setup` must not change the kubeconfig"
    );
}

/// Runs `doctor`, and returns its check of the only context.
fn kubeconfig_check(user: &Machine) -> Value {
    let checks = user.gatepass(&["doctor", "-o", "json"]).json();
    let checks = checks.as_array().expect("a list").clone();
    let mut kubeconfig_checks = checks
        .into_iter()
        .filter(|check| check["check"] == "kubeconfig");

    let check = kubeconfig_checks.next().expect("a check for the context");
    assert_eq!(kubeconfig_checks.next(), None);
    check
}

#[track_caller]
fn assert_check(check: &Value, state: &str, expected: &str) {
    let has_text = check["says"]
        .as_str()
        .is_some_and(|text| text.contains(expected));
    assert!(check["state"] == state && has_text, "{check}");
}

#[test]
fn doctor_diagnoses_kubectl_failures() {
    let world = World::new(&DIRS, "doctor");
    // Other tests grant permissions to the usual users and groups in the shared cluster.
    world
        .idp
        .set_user("diagnosed-user", &json!({"groups": ["diagnosed"]}));
    let user = world.machine("diagnosed-user");

    // `doctor` starts no login.
    assert_check(&kubeconfig_check(&user), "warning", "you are not logged in");
    assert_eq!(user.opened_urls(), [] as [&str; 0]);

    // The user logs in, but has no permissions yet.
    user.whoami();
    assert_check(
        &kubeconfig_check(&user),
        "warning",
        "RBAC grants you no permissions",
    );

    world.cluster.allow_list_pods("diagnosed");
    until("the binding is in effect", || {
        user.kubectl(&["get", "pods"]).ok
    });
    assert_check(
        &kubeconfig_check(&user),
        "ok",
        "authenticates you as diagnosed-user",
    );

    // The API server cannot be reached.
    let mut kubeconfig = user.read_kubeconfig();
    kubeconfig["clusters"][0]["cluster"]["server"] = "https://localhost:1".into();
    user.write_kubeconfig(&kubeconfig);
    assert_check(&kubeconfig_check(&user), "failed", "refused");

    // The API server does not trust the issuer's CA.
    let other_cluster = Cluster::start(&world.dir.join("other-cluster"));
    user.write_contexts(&[Context {
        name: "there",
        cluster: &other_cluster,
        issuer: &world.issuer,
    }]);
    let check = kubeconfig_check(&user);
    assert_check(&check, "failed", "Unauthorized");
    let next_step = check["next"].as_str().expect("a next step");
    assert_contains(next_step, "trusts the issuer's CA");
}

/// A new user's machine, with a gateway to set up.
fn before_setup(name: &'static str) -> (World, Machine) {
    let world = World::behind_gateway(&DIRS, name);
    let alice = Machine::without_desktop(&world.dir.join("alice"), "alice", &world.idp, None);
    (world, alice)
}

/// The plugin's arguments in the command that the platform team hands out.
fn setup_arguments(world: &World) -> Vec<String> {
    let command = world.issuer.setup_command();
    let arguments = command.split(' ').skip_while(|word| *word != "setup");
    arguments.chain(["--yes"]).map(str::to_owned).collect()
}

#[test]
fn setup_warns_of_an_old_kubectl() {
    let (world, alice) = before_setup("old-kubectl");
    let mut setup = alice.command("kubectl-gatepass");
    setup.args(setup_arguments(&world)).env("PATH", &world.dir);

    for (version, is_too_old) in [("v1.21.14-eks-1", true), ("v1.22.0", false)] {
        let output = json!({"clientVersion": {"gitVersion": version}});
        install_script(
            &world.dir.join("kubectl"),
            &format!("#!/bin/sh\necho '{output}'\n"),
        );

        let messages = alice.run(&mut setup).expect_ok().stderr;

        assert_eq!(
            messages.contains("needs kubectl 1.22"),
            is_too_old,
            "{messages}"
        );
    }
}

#[test]
fn setup_removes_its_lock_after_a_signal() {
    let (world, alice) = before_setup("signal");
    let kubeconfig = alice.dir.join("piped");
    let lock = alice.dir.join("piped.lock");
    fs::write(&lock, "").expect("the test directory is writable");
    let mut setup = alice.command("kubectl-gatepass");
    setup
        .args(setup_arguments(&world))
        .env("KUBECONFIG", &kubeconfig)
        .stderr(alice.background_log());
    let mut setup = setup.spawn().expect("the plugin starts");

    // A pipe in place of the file stops `setup` at the comparison, where it holds the lock.
    let pins = alice.dir.join("state/gatepass/accepted.json");
    until("the issuer is trusted", || pins.exists());
    alice
        .run(alice.command("mkfifo").arg(&kubeconfig))
        .expect_ok();
    let pipe = fs::File::options()
        .read(true)
        .write(true)
        .open(&kubeconfig)
        .expect("the pipe opens");
    fs::remove_file(&lock).expect("the lock is still there");
    until("setup takes the lock", || lock.exists());

    assert!(send_signal("TERM", &setup.id().to_string()));
    fs::remove_file(&kubeconfig).expect("the pipe is still there");
    drop(pipe);
    setup.wait().expect("the plugin exits");

    assert!(!lock.exists());
}

#[test]
fn setup_recognizes_the_identity_providers_url() {
    let (world, alice) = before_setup("provider-url");
    let setup = || {
        let mut command = alice.command("kubectl-gatepass");
        command.args(["setup", &world.idp.issuer, "--yes"]);
        command
    };

    for command in [
        &mut setup(),
        setup().arg(format!("--ca-hash=sha256:{}", "0".repeat(64))),
        setup().env("SSL_CERT_FILE", &world.idp.ca_file),
    ] {
        alice
            .run(command)
            .expect_refused(&["it is an identity provider"]);
    }
}

#[test]
fn documented_kubeconfig_works_with_a_private_ca() {
    let (world, alice) = before_setup("readme");
    let printed = code_blocks("docs/reference/plugin.md", "yaml")
        .into_iter()
        .find(|block| block.contains("get-credential"))
        .expect("the plugin reference has a kubeconfig")
        .replace("https://gatepass.example.com", &world.issuer.url)
        .replace(
            "BASE64-CA",
            &BASE64.encode(world.issuer.serving_ca.as_bytes()),
        );

    let mut without_ca: Value = serde_saphyr::from_str(&printed).expect("the block is YAML");
    without_ca["clusters"][0]["cluster"]["extensions"].take();
    alice.write_kubeconfig(&without_ca);
    alice
        .kubectl(&["auth", "whoami"])
        .expect_refused(&["certificateAuthorityData"]);

    fs::write(alice.dir.join("kubeconfig"), printed).expect("the test directory is writable");
    let result = Terminal::start(alice.command("kubectl").args(["auth", "whoami"]))
        .answer_prompts(&[("Trust this issuer?", Input::Line("yes"))]);
    assert_contains(&result.expect_ok().output, "alice");
}

#[test]
fn doctor_names_the_command_that_forgets_a_removed_issuer() {
    let (mut world, alice) = before_setup("forget");
    alice
        .run(
            alice
                .command("kubectl-gatepass")
                .args(setup_arguments(&world)),
        )
        .expect_ok();
    assert_eq!(alice.whoami()["username"], "alice");
    world.issuer.shut_down();
    alice.write_kubeconfig(&json!({"apiVersion": "v1", "kind": "Config"}));
    let url = &world.issuer.url;

    let doctor = Terminal::start(alice.command("kubectl-gatepass").arg("doctor")).finish();
    assert_contains(
        &doctor.output,
        &format!(": kubectl gatepass logout {url} --forget; otherwise"),
    );
    alice.gatepass(&["logout", url, "--forget"]).expect_ok();

    for command in ["status", "doctor"] {
        let output = alice.gatepass(&[command]).stdout;
        assert!(!output.contains(url), "{output}");
    }
}
