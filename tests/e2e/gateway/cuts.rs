//! `doctor` explains each kind of cut that the manual lists, and its advice works.

use harness::client::machine::{Machine, kubeconfig};
use harness::operator::Operator;
use harness::signers::pkcs11::Pkcs11Token;
use harness::system::process::{send_signal, until};
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::{Value, json};

use super::last_cut::{doctor, start_stream, start_watch};
use super::renewal::{WATCH, allow_watches, background_process, kill};

static DIRS: TestDirs = TestDirs::new("cuts");

type Step<'a> = &'a dyn Fn(&Machine);

struct Kind<'a> {
    user: &'static str,
    /// What `doctor`'s first line that is not `ok` must say.
    cause: &'a str,
    /// What happens before the login.
    prepare: Step<'a>,
    /// kubectl's arguments.
    stream: &'a [&'a str],
    cut: Step<'a>,
    /// What the user or the platform team must do besides running the suggested command.
    repair: Step<'a>,
}

const PLAIN: Kind<'static> = Kind {
    user: "",
    cause: "",
    prepare: &|_| {},
    stream: &WATCH,
    cut: &|_| {},
    repair: &|_| {},
};

fn log_in(user: &Machine) {
    user.gatepass(&["login"]).expect_ok();
}

fn new_user(world: &World, name: &'static str) -> Machine {
    let groups = json!({"groups": ["cut-staff", "cut-oncall"]});
    world.idp.set_user(name, &groups);
    allow_watches(&world.cluster, name);

    let user = match name {
        "keyring-locked" => world.machine(name),
        _ => world.machine_without_desktop(name),
    };
    user.write_kubeconfig(&kubeconfig(vec![world.issuer.gateway_entry("here")]));
    user
}

/// Runs each command that a line suggests.
fn follow_advice(user: &Machine, report: &[Value]) {
    let hints = report.iter().filter_map(|line| line["next"].as_str());
    for advice in hints.flat_map(|hint| hint.split("; ")) {
        if let Some((_, command)) = advice.split_once("run: kubectl ") {
            user.kubectl(&Vec::from_iter(command.split(' ')))
                .expect_ok();
        }
    }
}

#[test]
#[ignore = "tools: needs a PKCS#11 token, and two minutes of real time"]
fn doctor_names_the_cause_of_each_kind_of_cut() {
    let mut world = World::with_clock(&DIRS, "kinds", -3600);
    let early_riser = new_user(&world, "session-expired");
    early_riser.get_credential(&world.issuer).expect_ok();

    world.issuer.shut_down();
    world.clock.as_ref().expect("a fake clock").set(0);
    world.issuer.edit(|config| {
        config["gateway"] = json!({"streams": {"renewalGrace": "30s"}});
        config["certificate"]["ttl"] = "1m".into();
        config["authentication"]["jwt"][0]["maxTokenAge"] = "1m".into();
        config["limits"]["shutdownTimeout"] = "1s".into();
    });
    world.issuer.start_again();

    cut_and_explain(&world, early_riser);

    let user = new_user(&world, "restarted");
    let mut watch = start_watch(&world, &user);
    world.issuer.restart();
    until("the watch has ended", || watch.exit_status());

    let report = doctor(&user);
    assert!(
        report.iter().all(|line| line["state"] == "ok"),
        "{report:#?}"
    );
    assert!(
        json!(report).to_string().contains("A restart"),
        "{report:#?}"
    );
    user.whoami();
}

fn cut_and_explain(world: &World, early_riser: Machine) {
    let operator = Operator::new(world);
    let operate = |args: &[&str]| drop(operator.run(args).expect_ok());
    let card = Pkcs11Token::softhsm(&world.dir.join("card"));
    let signal_process = |signal: &str, user: &Machine| {
        for pid in user.renewal_pids() {
            send_signal(signal, &pid);
        }
    };
    let idp = &world.idp;
    let lent_watch = [&["gatepass", "lend", "--read", "--", "kubectl"], &WATCH[..]].concat();

    let kinds = [
        Kind {
            user: "session-expired",
            cause: "session has expired",
            cut: &|_| (world.issuer).edit(|config| config["session"]["maxAge"] = "30m".into()),
            ..PLAIN
        },
        Kind {
            user: "group-lost",
            cause: "your groups or username have changed",
            cut: &|_| idp.set_user("group-lost", &json!({"groups": ["cut-staff"]})),
            ..PLAIN
        },
        Kind {
            user: "disabled",
            cause: "your session at the identity provider has ended",
            cut: &|_| idp.set(&json!({"disabled": ["disabled"]})),
            repair: &|_| idp.set(&json!({"disabled": []})),
            ..PLAIN
        },
        Kind {
            user: "no-refresh-token",
            cause: "returned no refresh token",
            prepare: &|_| idp.set(&json!({"askedOffline": true})),
            cut: &|_| idp.set(&json!({"askedOffline": false})),
            ..PLAIN
        },
        Kind {
            user: "asleep",
            cause: "its machine was asleep",
            cut: &|user| {
                background_process(user);
                signal_process("STOP", user);
            },
            repair: &|user| signal_process("CONT", user),
            ..PLAIN
        },
        Kind {
            user: "container-ended",
            cause: "its background process was stopped",
            cut: &|user| kill(background_process(user)),
            ..PLAIN
        },
        Kind {
            user: "keyring-locked",
            cause: "the keyring is locked",
            cut: &Machine::lock_keyring,
            repair: &|user| user.signal_keyring("TERM"),
            ..PLAIN
        },
        Kind {
            user: "key-unplugged",
            cause: "did not sign",
            prepare: &|user| card.use_as_session_key(user),
            cut: &|_| drop(card.shell("mv tokens away")),
            repair: &|_| drop(card.shell("mv away tokens; ssh-add -e $MODULE; ssh-add -s $MODULE")),
            ..PLAIN
        },
        Kind {
            user: "account-switched",
            cause: "you logged in with another account",
            cut: &|user| {
                user.set_browser_user("alice");
                log_in(user);
            },
            ..PLAIN
        },
        Kind {
            user: "not-taken-over",
            cause: "that login has expired or was replaced",
            cut: &|user| {
                idp.revoke("not-taken-over");
                log_in(user);
            },
            ..PLAIN
        },
        Kind {
            user: "lender",
            cause: "that login has expired or was replaced",
            stream: &lent_watch,
            cut: &log_in,
            ..PLAIN
        },
        // These cuts take effect at once, so they happen while the others' credentials expire.
        Kind {
            user: "logged-out",
            cause: "you are not logged in",
            cut: &|user| drop(user.gatepass(&["logout"]).expect_ok()),
            ..PLAIN
        },
        Kind {
            user: "revoked",
            cause: "access was revoked: lost laptop",
            cut: &|_| operate(&["revoke", "--user=revoked", "--reason=lost laptop"]),
            ..PLAIN
        },
        Kind {
            user: "blocked",
            cause: "access was revoked: on leave",
            cut: &|_| operate(&["revoke", "--user=blocked", "--block", "--reason=on leave"]),
            repair: &|user| {
                operate(&["unrevoke", "--user=blocked"]);
                until("the block is lifted", || user.gatepass(&["login"]).ok);
            },
            ..PLAIN
        },
    ];

    let mut early_riser = Some(early_riser);
    let watches = kinds.each_ref().map(|kind| {
        let user = (early_riser.take()).unwrap_or_else(|| new_user(world, kind.user));
        (kind.prepare)(&user);
        let watch = start_stream(world, &user, kind.stream);
        (kind.cut)(&user);
        (kind, user, watch)
    });

    let diagnoses = watches.map(|(kind, user, mut watch)| {
        until(&format!("{}'s watch ends", kind.user), || {
            watch.exit_status()
        });
        let mut problems = doctor(&user);
        problems.retain(|line| line["state"] != "ok");
        (kind, user, problems)
    });

    for (kind, user, problems) in diagnoses {
        let first = problems.first().map(Value::to_string).unwrap_or_default();
        assert!(first.contains(kind.cause), "{}: {first}", kind.user);

        (kind.repair)(&user);
        follow_advice(&user, &problems);
        until(&format!("{} has access", kind.user), || {
            // A login here would hide that `doctor` has not advised one.
            let mut whoami = user.command("kubectl");
            whoami.env("KUBECTL_GATEPASS_NO_LOGIN", "true");
            let has_access = user.run(whoami.args(["auth", "whoami"])).ok;

            // On a busy machine, a check may have timed out with the advice to try again.
            if !has_access {
                follow_advice(&user, &doctor(&user));
            }
            has_access
        });
    }
}
