//! `kubectl gatepass ssh`: Alice's local session provides credentials to her shell on a remote
//! host, through a real sshd. Needs root.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};

use harness::client::machine::{CommandOutput, Machine};
use harness::issuer::IssuerSetup;
use harness::net::lan::{Host, start_hosts};
use harness::system::clock::unix_time;
use harness::system::kernel_keyring;
use harness::system::leaks::{fragments, in_files, in_text};
use harness::system::paths::{binary, control_plane, faketime, program};
use harness::system::process::until;
use harness::system::terminal::{Input, Terminal};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};
use x509_parser::pem::parse_x509_pem;

use crate::assertions::unwrap_lines;
use crate::gateway::renewal::{allow_watches, require_renewal};

static DIRS: TestDirs = TestDirs::new("ssh");

/// Sets up the host with the binaries, SSH keys, and accounts for Alice and Mallory. The host
/// already has a private `/etc`.
const HOST_SETUP_SCRIPT: &str = r#"
account() {
  echo "$1:x:$2:$2::/home/$1:/bin/sh" >>/etc/passwd
  echo "$1:*:20000::::::" >>/etc/shadow
  install -d -m 0700 -o "$2" -g "$2" "/home/$1" "/home/$1/.kube"
  setpriv --reuid "$2" --clear-groups keyctl clear @u
}
for place in /usr/local/bin /run /home; do mount -t tmpfs none "$place"; done
mkdir /run/sshd
touch /usr/local/bin/kubectl /usr/local/bin/kubectl-gatepass
mount --bind "$0" /usr/local/bin/kubectl
mount --bind "$1" /usr/local/bin/kubectl-gatepass
account alice "$2"
account mallory "$(($2 + 1))"
install -m 0644 /etc/kubeconfig /home/alice/.kube/config
ssh-keygen -q -N '' -t ed25519 -f /etc/ssh/host
ssh-keygen -q -N '' -t ed25519 -f /etc/ssh/alice
mount -t tmpfs -o mode=1777 none /tmp
"#;

/// An SSH host without a network. ssh connects through a pipe, and only root can enter the host
/// from outside.
struct Bastion<'a> {
    host: Host,
    client: &'a Machine,
    config: PathBuf,
    /// Alice's UID on the host. Mallory has the next one.
    alice_uid: u32,
}

impl<'a> Bastion<'a> {
    /// Starts a host with these lines in its `sshd_config`. The SSH client forwards only the port
    /// of the kubeconfig's server.
    fn new(dir: &'static str, client: &'a Machine, sshd_config: &str) -> Self {
        // The kernel has one user keyring per UID, which all hosts share, so each host gets its own
        // UIDs.
        static NEXT_UID: AtomicU32 = AtomicU32::new(47_110);
        let alice_uid = NEXT_UID.fetch_add(2, Ordering::Relaxed);
        let [host] = start_hosts(&DIRS.dir(dir), ["bastion"]);
        let etc = host.dir.join("etc");
        let kubeconfig = client.read_kubeconfig();
        fs::write(etc.join("kubeconfig"), kubeconfig.to_string())
            .expect("the test directory is writable");
        fs::create_dir_all(etc.join("ssh")).expect("the test directory is writable");
        let base_config = "HostKey /etc/ssh/host\nAuthorizedKeysFile /etc/ssh/alice.pub\n\
            PasswordAuthentication no\n";
        fs::write(
            etc.join("ssh/sshd_config"),
            format!("{base_config}{sshd_config}\n"),
        )
        .expect("the test directory is writable");
        let mut setup = Command::new("sh");
        setup
            .args(["-euc", HOST_SETUP_SCRIPT])
            .arg(control_plane("kubectl"))
            .arg(binary("kubectl-gatepass"));
        client
            .run(&mut host.command(setup.arg(alice_uid.to_string())))
            .expect_ok();

        let mut sshd = Command::new("/usr/sbin/sshd");
        let sshd = host.command(sshd.arg("-i").current_dir("/"));
        let args = [sshd.get_program()].into_iter().chain(sshd.get_args());
        let args: Vec<_> = args.map(|arg| arg.to_str().expect("a string")).collect();
        let server = kubeconfig["clusters"][0]["cluster"]["server"]
            .as_str()
            .expect("a URL");
        let port = server.rsplit(':').next().expect("a port");
        let config = client.dir.join("ssh_config");
        let text = format!(
            "HostName bastion.example.com\n\
             User alice\nIdentityFile {}\n\
             UserKnownHostsFile {}\nStrictHostKeyChecking accept-new\n\
             RemoteForward 127.0.0.1:{port} 127.0.0.1:{port}\n\
             ProxyCommand {}\n",
            etc.join("ssh/alice").display(),
            client.dir.join("known_hosts").display(),
            args.join(" ")
        );
        fs::write(&config, text).expect("the test directory is writable");
        Self {
            host,
            client,
            config,
            alice_uid,
        }
    }

    /// The `kubectl gatepass ssh` command with these plugin options. Empty `args` start a shell.
    fn ssh(&self, options: &[&str], args: &[&str]) -> Command {
        let mut command = self.client.command("kubectl");
        command.args(["gatepass", "ssh"]).args(options);
        command
            .arg("-F")
            .arg(&self.config)
            .arg("bastion")
            .args(args);
        command
    }

    /// Connects for the first time, confirms the prompt, and returns a shell in which kubectl
    /// works.
    fn shell(&self) -> Terminal {
        let mut shell = Terminal::start(&self.ssh(&[], &[]));
        shell.wait_for("[yes/no]");
        shell.type_line("yes");
        shell.type_line(&format!("{WHOAMI}; echo"));
        shell.wait_for("I am alice");
        shell
    }

    /// Like `shell`, but disconnects again.
    fn connect_once(&self) {
        disconnect(self.shell());
    }

    /// Decrypts each entry of Alice's kernel keyring, with the key of the home that stored it.
    fn kernel_secrets(&self) -> Vec<String> {
        let script = "for key in $(keyctl rlist @u); do keyctl rdescribe $key; echo; \
            keyctl pipe $key | base64 -w 0; echo; done";
        let output = self.run_as(self.alice_uid, script).expect_ok().stdout;
        let fields: Vec<_> = output.split_whitespace().collect();

        let decrypt = |fields: &[&str]| {
            let (_, description) = fields[0].rsplit_once(';').expect("a description");
            let (name, _tag) = description.split_once('@').expect("a tag");
            let (_, state_dir) = name.rsplit_once(':').expect("a state directory");
            let payload = data_encoding::BASE64.decode(fields[1].as_bytes());

            let state_dir = self.host.path(state_dir);
            let secret =
                kernel_keyring::decrypt(description, &payload.expect("Base64"), &state_dir);
            String::from_utf8(secret).expect("JSON")
        };
        fields.chunks(2).map(decrypt).collect()
    }

    /// Runs a script on the host as the given UID, as root on that host could.
    fn run_as(&self, uid: u32, script: &str) -> CommandOutput {
        let uid = uid.to_string();
        let mut command = Command::new(program("setpriv"));
        command.args([
            "--reuid",
            &uid,
            "--regid",
            &uid,
            "--clear-groups",
            "env",
            "-i",
        ]);
        command.args([
            "PATH=/usr/local/bin:/usr/bin:/bin",
            "HOME=/tmp/attacker",
            "sh",
            "-c",
            script,
        ]);
        self.client
            .run(&mut self.host.command(command.current_dir("/")))
    }
}

fn disconnect(mut shell: Terminal) {
    shell.type_line("exit");
    shell.finish();
}

const WHOAMI: &str = "kubectl auth whoami -o 'jsonpath=I am {.status.userInfo.username}'";

/// Alice's client machine, logged in and with one certificate issued.
fn logged_in_client(world: &World) -> Machine {
    let alice = world.machine("alice");
    assert_eq!(alice.whoami()["username"], "alice");
    alice
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn reconnected_client_renews_watch_on_host() {
    let world = World::with_setup(&DIRS, "renews", require_renewal);
    world.idp.set_user("remote", &json!({}));
    allow_watches(&world.cluster, "remote");
    let user = world.machine_via_gateway("remote");
    user.whoami();
    // Only `ssh` can renew the delegation, which has its own session ID.
    let bastion = Bastion::new("renews-bastion", &user, "");
    let mut first = Terminal::start(&bastion.ssh(&["--read"], &[]));
    first.wait_for("[yes/no]");
    first.type_line("yes");
    first.type_line(&format!("{WHOAMI}; echo"));
    first.wait_for("I am remote");
    disconnect(first);
    // The host has cached the credential, so it asks the second connection for nothing.
    let mut watch =
        Terminal::start(&bastion.ssh(&["--read"], &["kubectl", "get", "configmaps", "--watch"]));
    until("the first token and its grace period have expired", || {
        let issued = world.issuer.audit().into_iter();
        let delegated =
            issued.filter(|record| record["lentTo"].is_string() && record["notAfter"].is_string());
        delegated.count() > 2
    });
    world
        .cluster
        .admin_ok(&["create", "configmap", "seen-on-host"]);
    watch.wait_for("seen-on-host");
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn host_gets_a_credential_while_the_clients_proxy_is_closed() {
    let world = World::behind_gateway(&DIRS, "closed-proxy");
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let bastion = Bastion::new("closed-proxy-bastion", &alice, "");

    let mut config = alice.read_kubeconfig();
    config["clusters"][0]["cluster"]["proxy-url"] = "http://127.0.0.1:1".into();
    alice.write_kubeconfig(&config);

    bastion.connect_once();
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn kubectl_on_a_host_works_without_a_login() {
    let world = World::new(&DIRS, "works");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("works-bastion", &alice, "");

    let script = format!("{WHOAMI} && {WHOAMI} && exit 7");
    let result = Terminal::start(&bastion.ssh(&[], &[&script]))
        .answer_prompts(&[("[yes/no]", Input::Line("yes"))]);
    assert_eq!(
        result.status.code(),
        Some(7),
        "the plugin exits with ssh's exit code:\n{}",
        result.output
    );
    assert!(
        result.output.contains("I am aliceI am alice"),
        "{}",
        result.output
    );
    assert!(
        unwrap_lines(&result.output).contains(
            "certificates issued to alice@bastion.example.com(bastion): 1 in cluster works;"
        ),
        "{}",
        result.output
    );
    assert_eq!(
        (alice.opened_urls().len(), world.idp.stats().logins()),
        (1, 1),
        "the only login is on the client"
    );
    assert_eq!(
        world.issuer.issued_count(),
        2,
        "one certificate for the client and one for the host"
    );

    let record = world.issuer.audit().pop().expect("an audit record");
    let log = fs::read_to_string(alice.dir.join("state/gatepass/ssh.log")).expect("ssh.log exists");
    let id = record["credentialId"].as_str().expect("a string");
    assert!(
        log.ends_with(&format!(
            " alice@bastion.example.com(bastion) works alice {id}\n"
        )),
        "{log}"
    );

    // The approval is saved, so this command succeeds although it has no terminal to prompt on.
    alice.run(&mut bastion.ssh(&[], &[WHOAMI])).expect_ok();
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn denied_cluster_stays_denied_until_asked_again() {
    let world = World::new(&DIRS, "refused");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("refused-bastion", &alice, "");
    let connect = |options: &[&str], response| {
        Terminal::start(&bastion.ssh(options, &[WHOAMI]))
            .answer_prompts(&[("[yes/no]", Input::Line(response))])
    };
    let result = connect(&[], "no");
    let denial = "you have not allowed this host to use the cluster of";
    assert!(
        unwrap_lines(&result.output).contains(denial)
            && result.output.contains("kubectl gatepass ssh --ask"),
        "{}",
        result.output
    );
    alice
        .run(&mut bastion.ssh(&[], &[WHOAMI]))
        .expect_refused(&[denial]);
    assert_eq!(
        world.issuer.issued_count(),
        1,
        "only the client has a certificate"
    );
    connect(&["--ask"], "yes").expect_ok();
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn remote_logout_deletes_certificate() {
    let world = World::new(&DIRS, "logout");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("logout-bastion", &alice, "");
    // The state that `setup` leaves on the host: a trusted issuer that the host has never logged in
    // to.
    let trusted_issuers = fs::read(alice.dir.join("state/gatepass/accepted.json"))
        .expect("the client has a trusted issuers file");
    let mut trusted_issuers: Value = serde_json::from_slice(&trusted_issuers).expect("JSON");
    trusted_issuers["issuers"][0]["shown"] = json!({});
    let state = "/home/alice/.local/state/gatepass";
    let setup =
        format!("umask 77; mkdir -p {state}; printf %s '{trusted_issuers}' >{state}/accepted.json");
    bastion.run_as(bastion.alice_uid, &setup).expect_ok();

    let script = format!("{WHOAMI} && kubectl-gatepass status && kubectl-gatepass logout");
    let result = Terminal::start(&bastion.ssh(&[], &[&script]))
        .answer_prompts(&[("[yes/no]", Input::Line("yes"))]);
    let output = result.expect_ok().output;
    assert!(output.contains("certificate    expires in"), "{output}");
    let remaining_keys = bastion
        .run_as(bastion.alice_uid, "keyctl rlist @u")
        .expect_ok();
    assert_eq!(remaining_keys.stdout.trim(), "");
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn confirm_requires_approval_on_the_client() {
    let world = World::new(&DIRS, "confirm");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("confirm-bastion", &alice, "");
    bastion.connect_once();
    bastion
        .run_as(bastion.alice_uid, "keyctl clear @u")
        .expect_ok();
    let run_with_askpass = |program| {
        let mut ssh = bastion.ssh(&["--confirm"], &[WHOAMI]);
        alice.run(ssh.env("SSH_ASKPASS", program))
    };
    run_with_askpass("false")
        .expect_refused(&["from your local machine: you declined the request"]);
    run_with_askpass("true").expect_ok();
    let other_profile_whoami = format!("GATEPASS_PROFILE=other {WHOAMI}");
    alice
        .run(&mut bastion.ssh(&[], &[&other_profile_whoami]))
        .expect_refused(&["with your profile other"]);
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn ended_session_opens_local_browser_once() {
    let world = World::new(&DIRS, "browser");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("browser-bastion", &alice, "");
    bastion.connect_once();

    alice.gatepass(&["logout"]).expect_ok();
    // Requests from a host open a browser only if none was opened in the last hour, so delete the
    // record of the last login.
    fs::remove_file(alice.dir.join("state/gatepass/attempts.json"))
        .expect("the login was recorded");
    bastion
        .run_as(bastion.alice_uid, "keyctl clear @u")
        .expect_ok();

    alice.run(&mut bastion.ssh(&[], &["kubectl __complete get pods ''"]));
    assert_eq!(
        alice.opened_urls().len(),
        1,
        "shell completion on the host must not open a browser"
    );

    let run = alice.run(&mut bastion.ssh(&[], &[WHOAMI])).expect_ok();
    assert!(
        run.stderr.contains("use the browser on your local machine"),
        "{}",
        run.stderr
    );

    alice.gatepass(&["logout"]).expect_ok();
    bastion
        .run_as(bastion.alice_uid, "keyctl clear @u")
        .expect_ok();
    let expected = [
        "from your local machine: a login is needed",
        "kubectl gatepass login",
    ];
    alice
        .run(&mut bastion.ssh(&[], &[WHOAMI]))
        .expect_refused(&expected);
    assert_eq!(alice.opened_urls().len(), 2);
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn ctrl_c_on_host_cancels_pending_request() {
    let world = World::new(&DIRS, "cancel");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("cancel-bastion", &alice, "");
    let mut shell = bastion.shell();
    bastion
        .run_as(bastion.alice_uid, "keyctl clear @u")
        .expect_ok();
    world.issuer.signal("STOP");
    // Run the plugin directly. With kubectl, the shell prompt would return even if the plugin kept
    // running.
    let get_credential = format!(
        "kubectl-gatepass get-credential --issuer {}",
        world.issuer.url
    );
    shell.type_line(&get_credential);
    shell.wait_for("waiting for your local machine");
    shell.press("\x03");
    shell.type_line("echo ended with $?");
    shell.wait_for("ended with 130");
    world.issuer.signal("CONT");
    shell.type_line(&format!("{WHOAMI}; echo"));
    shell.wait_for("I am alice");
    disconnect(shell);
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn remote_root_gains_no_lasting_access() {
    let world = World::new(&DIRS, "root");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("root-bastion", &alice, "");
    let shell = bastion.shell();
    let get_credential = format!(
        "kubectl-gatepass get-credential --issuer {}",
        world.issuer.url
    );
    // While Alice is connected, root can act as her and get a credential.
    bastion
        .run_as(bastion.alice_uid, &get_credential)
        .expect_ok();
    disconnect(shell);

    let issued_before = world.issuer.issued_count();
    bastion
        .run_as(
            bastion.alice_uid,
            &format!("HOME=/tmp/later; {get_credential}"),
        )
        .expect_refused(&["is not trusted on this machine"]);
    assert_eq!(world.issuer.issued_count(), issued_before);
    bastion
        .run_as(bastion.alice_uid, "! ls /tmp/gatepass-*")
        .expect_ok();

    let session = &alice.stored_sessions()[0];
    let key = session["key"].as_str().expect("a string").to_owned();
    let secrets = fragments(world.idp.secrets().into_iter().chain([key]));
    let keys = bastion.kernel_secrets().join("\n");
    let kubeconfig_needles = fragments(["client.authentication.k8s.io".to_owned()]);
    let control_matches = in_files(&bastion.host.path("/home"), &kubeconfig_needles, &|_| false);
    assert!(
        !control_matches.is_empty(),
        "positive control: the search finds the kubeconfig"
    );
    let mut leaks = in_text("the kernel's keyring", &keys, &secrets);
    for dir in ["/home", "/tmp", "/run"] {
        leaks.extend(in_files(&bastion.host.path(dir), &secrets, &|_| false));
    }
    assert!(leaks.is_empty(), "{leaks:#?}");
    let credentials: Vec<Value> = keys
        .lines()
        .filter_map(|line| serde_json::from_str(line).ok())
        .collect();
    assert_eq!(
        credentials.len(),
        2,
        "expected Alice's credential and the attacker's: {keys}"
    );
    for credential in credentials {
        let certificate = credential["certificate"].as_str().expect("PEM");
        let (_, certificate) = parse_x509_pem(certificate.as_bytes()).expect("PEM");
        let not_after = certificate
            .parse_x509()
            .expect("a certificate")
            .validity()
            .not_after
            .timestamp();
        assert!(
            not_after <= unix_time() + 600,
            "the certificate expires within ten minutes"
        );
    }
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn other_users_cannot_use_or_spoof_the_socket() {
    let world = World::new(&DIRS, "mallory");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("mallory-bastion", &alice, "");
    let shell = bastion.shell();
    let issued_before = world.issuer.issued_count();
    let connect_script = "import glob, socket; \
        socket.socket(socket.AF_UNIX).connect(glob.glob('/tmp/gatepass-*')[0])";
    let mallory_uid = bastion.alice_uid + 1;
    bastion
        .run_as(mallory_uid, &format!("python3 -c \"{connect_script}\""))
        .expect_refused(&["PermissionError"]);
    let get_credential = format!(
        "kubectl-gatepass get-credential --issuer {}",
        world.issuer.url
    );
    bastion
        .run_as(mallory_uid, &get_credential)
        .expect_refused(&["is not trusted on this machine"]);
    assert_eq!(world.issuer.issued_count(), issued_before);
    // Another user on the client cannot reach the socket either.
    let mut other_user_ls = alice.command("setpriv");
    other_user_ls.args([
        "--reuid=54321",
        "--clear-groups",
        "sh",
        "-c",
        "ls ${XDG_RUNTIME_DIR:-/tmp}/gatepass-*/socket",
    ]);
    alice
        .run(&mut other_user_ls)
        .expect_refused(&["gatepass-*"]);

    // Run as root, the plugin can open any socket. It must still ignore Mallory's, which could
    // serve a credential for her own account.
    let listen = |name: &str, next_statement: &str| {
        let script = format!(
            "import os, socket; os.umask(0o77); s = socket.socket(socket.AF_UNIX); \
             s.bind('/tmp/gatepass-{name}.sock'); s.listen(); s.settimeout(3); {next_statement}"
        );
        bastion.run_as(mallory_uid, &format!("python3 -c \"{script}\""))
    };
    let wait_for_socket =
        |name: &str| format!("until [ -S /tmp/gatepass-{name}.sock ]; do :; done;");
    std::thread::scope(|scope| {
        scope.spawn(|| listen("m", "s.accept()").expect_refused(&["timed out"]));
        bastion
            .run_as(0, &format!("{} {get_credential}", wait_for_socket("m")))
            .expect_refused(&["is not trusted on this machine"]);
    });
    disconnect(shell);

    // Alice owns the socket but Mallory listens on it, as if Mallory had bound the same path after
    // a disconnect. The plugin must send nothing to it.
    std::thread::scope(|scope| {
        scope.spawn(|| listen("n", "assert not s.accept()[0].recv(1)").expect_ok());
        let chown = format!(
            "{} chown {} /tmp/gatepass-n.sock",
            wait_for_socket("n"),
            bastion.alice_uid
        );
        bastion.run_as(0, &chown).expect_ok();
        bastion
            .run_as(
                bastion.alice_uid,
                &format!("keyctl clear @u; {get_credential}"),
            )
            .expect_refused(&["is not trusted on this machine"]);
    });
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn shared_account_keeps_users_apart() {
    let world = World::new(&DIRS, "shared");
    let (alice, bob) = (logged_in_client(&world), world.machine("bob"));
    assert_eq!(bob.whoami()["username"], "bob");
    let bastion = Bastion::new("shared-bastion", &alice, "");
    let mut alice_shell = bastion.shell();
    let mut ssh = bob.command("kubectl");
    ssh.args(["gatepass", "ssh", "-F"])
        .arg(&bastion.config)
        .arg("bastion");
    let mut bob_shell = Terminal::start(&ssh);
    bob_shell.wait_for("[yes/no]");
    bob_shell.type_line("yes");
    // Alice's certificate is still in the account's keyring.
    bob_shell.type_line(&format!("{WHOAMI}; echo"));
    bob_shell.wait_for("I am bob");
    alice_shell.type_line(&format!("{WHOAMI}; echo again"));
    alice_shell.wait_for("I am aliceagain");
    // Like a shell in tmux, this command belongs to neither SSH connection.
    let detached_whoami = format!("HOME=/home/alice {WHOAMI}");
    bastion
        .run_as(bastion.alice_uid, &detached_whoami)
        .expect_refused(&["several SSH clients are connected", "outside of tmux"]);
    disconnect(bob_shell);
    bastion
        .run_as(bastion.alice_uid, &detached_whoami)
        .expect_ok();
    disconnect(alice_shell);
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn rejects_socket_accessible_to_others() {
    let world = World::new(&DIRS, "open");
    let alice = logged_in_client(&world);
    let bastion = Bastion::new("open-bastion", &alice, "StreamLocalBindMask 0111");
    let result = Terminal::start(&bastion.ssh(&[], &[WHOAMI]))
        .answer_prompts(&[("[yes/no]", Input::Line("yes"))]);
    assert!(
        !result.status.success() && result.output.contains("StreamLocalBindMask"),
        "{}",
        result.output
    );
    assert_eq!(
        world.issuer.issued_count(),
        1,
        "only the client has a certificate"
    );
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn gateway_keeps_first_certificate_after_renewal() {
    // Use a dedicated API server, because other tests run `init` against the shared one, which
    // removes the gateway's permissions there.
    let world = World::with_webhooks(&DIRS, "gateway", IssuerSetup::enable_gateway);
    let alice = world.machine_via_gateway("alice");
    assert_eq!(alice.whoami()["username"], "alice");
    let bastion = Bastion::new("gateway-bastion", &alice, "");
    bastion.connect_once();

    // Advance the host's clock by nine minutes, so that the credential is renewed.
    let whoami_near_expiry = format!(
        "export LD_PRELOAD={} FAKETIME=+540s; {WHOAMI}",
        faketime().display()
    );
    let cached_after = |script: &str| {
        alice.run(&mut bastion.ssh(&[], &[script])).expect_ok();
        let cached: Value =
            serde_json::from_str(&bastion.kernel_secrets().concat()).expect("one credential");
        ["certificate", "firstCertificate", "key", "pass"].map(|name| cached[name].clone())
    };

    let [first_certificate, pinned_before, key, token] = cached_after(WHOAMI);
    let [
        renewed_certificate,
        pinned_after,
        renewed_key,
        renewed_token,
    ] = cached_after(&whoami_near_expiry);
    assert!(
        pinned_before.is_null()
            && renewed_certificate != first_certificate
            && renewed_token != token
    );
    assert_eq!(
        (pinned_after, renewed_key),
        (first_certificate, key),
        "kubectl keeps presenting the first certificate"
    );

    // Credentials cached on the host must not be shared between full-access and read-only
    // connections.
    let script = format!("{WHOAMI}; kubectl get secrets");
    let read_only_output = alice.run(&mut bastion.ssh(&["--read"], &[&script]));
    let is_delegated =
        |run: &CommandOutput| run.stderr.contains("this access was lent to alice@bastion");
    assert!(
        read_only_output.stdout.contains("I am alice") && is_delegated(&read_only_output),
        "{read_only_output:?}"
    );

    let full_access_output = alice.run(&mut bastion.ssh(&[], &[&script]));
    assert!(
        full_access_output.stdout.contains("I am alice") && !is_delegated(&full_access_output),
        "{full_access_output:?}"
    );
}

#[test]
#[ignore = "tools: needs root and sshd"]
fn read_access_does_not_survive_logout() {
    let world = World::with_webhooks(&DIRS, "read-logout", IssuerSetup::enable_gateway);
    let alice = world.machine_via_gateway("alice");
    alice.whoami();
    let bastion = Bastion::new("read-logout-bastion", &alice, "");
    let mut shell = Terminal::start(&bastion.ssh(&["--read"], &[]));
    shell.wait_for("[yes/no]");
    shell.type_line("yes");
    let mut expect_output = |expected: &str| {
        bastion
            .run_as(bastion.alice_uid, "keyctl clear @u")
            .expect_ok();
        shell.type_line(&format!("{WHOAMI}; echo"));
        shell.wait_for(expected);
    };
    expect_output("I am alice");
    let records = world.issuer.audit();
    let record = records
        .iter()
        .rfind(|record| record["event"] == "certificate.issued");
    let id = record.expect("a record")["credentialId"]
        .as_str()
        .expect("a string");
    let log = fs::read_to_string(alice.dir.join("state/gatepass/ssh.log")).expect("ssh.log exists");
    assert!(
        log.contains(id),
        "the log must name the ID that can be revoked: {log}"
    );

    alice.gatepass(&["logout"]).expect_ok();
    // Delete the record of the logout, so that a new login is prevented only because the connection
    // is tied to the old session.
    fs::remove_file(alice.dir.join("state/gatepass/attempts.json"))
        .expect("the logout was recorded");
    expect_output("you are not logged in");
    assert_eq!(alice.opened_urls().len(), 1);
    alice.gatepass(&["login"]).expect_ok();
    expect_output("a newer login has replaced it");
    disconnect(shell);
}
