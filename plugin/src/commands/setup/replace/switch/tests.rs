use std::env::join_paths;
use std::fs;

use gatepass_client::config::settings::Environment;

use super::*;
use crate::commands::setup::replace::report::Commands;

const ISSUER: &str = "https://gatepass.example.com";
const COMMANDS: Commands<'_> = Commands {
    issuer: ISSUER,
    kubeconfig: None,
};

fn read(files: &[Value]) -> Kubeconfig {
    let dir = tempfile::tempdir().unwrap();
    let mut paths = Vec::new();
    for (index, file) in files.iter().enumerate() {
        paths.push(dir.path().join(index.to_string()));
        fs::write(&paths[index], file.to_string()).unwrap();
    }

    let env = Environment::new([("KUBECONFIG".into(), join_paths(paths).unwrap())]);
    Kubeconfig::read(None, &env).unwrap()
}

fn context(name: &str, cluster: &str, user: &str) -> Value {
    json!({"name": name, "context": {"cluster": cluster, "user": user, "namespace": name}})
}

/// `prod` and `tunnel` are two routes to one API server.
fn file(contexts: &[Value]) -> Value {
    json!({
        "current-context": "other",
        "clusters": [
            {"name": "prod", "cluster": {"server": "https://api"}},
            {"name": "tunnel", "cluster": {"server": "https://api", "proxy-url": "socks5://p"}},
        ],
        "users": [{"name": "oidc", "user": {"exec": {
            "command": "kubectl",
            "args": ["oidc-login", "get-token"],
        }}}],
        "contexts": contexts,
    })
}

/// Plans a switch of `name` to an issuer that calls its cluster `prod`.
fn plan(files: &[Value], name: &str) -> Switch {
    let old = OldContexts::find(&read(files), name).unwrap();
    let cluster = json!({
        "server": ISSUER,
        "proxy-url": old.proxy_url(),
        "extensions": [{"name": "exec", "extension": {"issuer": ISSUER}}],
    });
    Switch {
        old,
        cluster: normalize(&cluster),
        user: json!({"exec": {"args": ["get-credential", "--issuer", ISSUER]}}),
        excluded_files: Kubeconfig { files: Vec::new() },
        selected: None,
        cluster_title: "prod".into(),
        issuer: ISSUER.into(),
    }
}

/// Switches `name`, and returns the files.
fn switch(files: &[Value], name: &str) -> Vec<Value> {
    let mut kubeconfig = read(files);
    plan(files, name).apply_to(&mut kubeconfig);

    let files = kubeconfig.files.into_iter();
    files.map(|mut file| file.documents.remove(0)).collect()
}

fn switched(name: &str) -> Value {
    context(name, "prod-gatepass", "gatepass-prod-gatepass")
}

#[test]
fn switches_only_contexts_with_both_entries() {
    let same_user = context("same-user", "tunnel", "oidc");
    let same_cluster = context("same-cluster", "prod", "admin");
    let before = file(&[
        context("a", "prod", "oidc"),
        same_user.clone(),
        same_cluster.clone(),
        context("b", "prod", "oidc"),
    ]);

    let after = switch(std::slice::from_ref(&before), "b").remove(0);

    let expected = [switched("a"), same_user, same_cluster, switched("b")];
    assert_eq!(after["contexts"], json!(expected));
    assert_eq!(after["current-context"], "other");
    assert_eq!(after["clusters"][0], before["clusters"][0]);
    assert_eq!(after["users"][0], before["users"][0]);
}

#[test]
fn each_file_with_a_switched_context_works_alone() {
    let unrelated = json!({"contexts": [context("other", "dev", "dev")]});
    let hidden = context("a", "prod", "oidc");
    let before = [
        unrelated.clone(),
        json!({"contexts": [context("a", "prod", "oidc")]}),
        file(&[hidden.clone(), context("b", "prod", "oidc")]),
    ];

    let after = switch(&before, "a");

    assert_eq!(after[0], unrelated);
    assert_eq!(after[1]["contexts"], json!([switched("a")]));
    assert_eq!(after[2]["contexts"], json!([hidden, switched("b")]));
    for file in after[1..].chunks(1).map(read) {
        assert_eq!(file.cluster("prod-gatepass").unwrap()["server"], ISSUER);
        assert!(file.user("gatepass-prod-gatepass").is_some());
    }
}

#[test]
fn each_route_keeps_its_own_proxy() {
    let before = [file(&[
        context("office", "prod", "oidc"),
        context("home", "tunnel", "oidc"),
    ])];

    for [first, second] in [["office", "home"], ["home", "office"]] {
        let after = read(&switch(&switch(&before, first), second));

        let cluster_of = |name| OldContexts::find(&after, name).unwrap();
        assert_eq!(cluster_of("office").server(), ISSUER);
        assert_eq!(cluster_of("office").proxy_url(), None);
        assert_eq!(cluster_of("home").server(), ISSUER);
        assert_eq!(cluster_of("home").proxy_url(), Some("socks5://p"));
    }
}

#[test]
fn reuses_an_entry_only_if_it_needs_no_change() {
    let before = [file(&[
        context("a", "prod", "oidc"),
        context("b", "prod", "another-oidc"),
    ])];
    let mut files = switch(&before, "a");
    files[0]["users"][1]["user"]["exec"]["env"] = Value::Null;
    assert_eq!(switch(&files, "b")[0]["contexts"][1], switched("b"));

    files[0]["users"][1]["user"]["as"] = "admin".into();
    let after = switch(&files, "b").remove(0);

    assert_eq!(after["users"][1], files[0]["users"][1]);
    let user = &after["contexts"][1]["context"]["user"];
    assert_eq!(user, "gatepass-prod-gatepass-setup");
}

#[test]
fn suggests_deleting_only_what_no_context_needs() {
    let suggestions = [
        "delete-cluster prod",
        "delete-user oidc",
        "oidc-login clean",
    ];

    for (other, expected) in [
        (context("other", "dev", "dev"), [true, true, true]),
        (context("other", "prod", "admin"), [false, true, true]),
        (context("other", "dev", "oidc"), [true, false, false]),
        // The first file hides this context, but its own file may be used alone.
        (context("a", "prod", "oidc"), [false, false, false]),
    ] {
        let before = [
            file(&[context("a", "prod", "oidc")]),
            json!({"contexts": [other]}),
        ];

        let text = COMMANDS.after_switch(&plan(&before, "a"), &read(&switch(&before, "a")));

        assert_eq!(
            suggestions.map(|command| text.contains(command)),
            expected,
            "{text}"
        );
    }
}

#[test]
fn refuses_a_context_whose_own_file_has_other_entries() {
    let first = file(&[context("a", "prod", "oidc")]);
    let check = |second: &Value| {
        let kubeconfig = read(&[first.clone(), second.clone()]);
        let old = OldContexts::find(&kubeconfig, "a").unwrap();
        old.require_unambiguous(&kubeconfig)
    };
    let same = file(&[context("b", "prod", "oidc")]);
    assert!(check(&same).is_ok());
    assert!(check(&json!({"contexts": same["contexts"]})).is_ok());

    let mut rewritten_by_kubectl = same.clone();
    let exec = &mut rewritten_by_kubectl["users"][0]["user"]["exec"];
    exec["interactiveMode"] = "IfAvailable".into();
    exec["provideClusterInfo"] = false.into();
    assert!(check(&rewritten_by_kubectl).is_ok());

    for (pointer, key, entry) in [
        ("/clusters/0/cluster", "server", "the cluster prod in"),
        ("/users/0/user", "as", "the user oidc in"),
    ] {
        let mut second = same.clone();
        second.pointer_mut(pointer).unwrap()[key] = "other".into();
        let error = check(&second).unwrap_err().to_string();
        assert!(error.contains(entry), "{error}");

        second["contexts"] = json!([context("b", "tunnel", "admin")]);
        assert!(check(&second).is_ok());
    }
}

#[test]
fn manual_steps_do_not_show_a_proxys_password() {
    let mut config = file(&[context("a", "tunnel", "oidc")]);
    config["clusters"][1]["cluster"]["proxy-url"] = "http://alice:secret@proxy".into();
    let files = [config];

    let steps = COMMANDS.manual_steps("a", &plan(&files, "a"), &Names::default(), &read(&files));

    assert!(steps.ends_with("--proxy-url=<URL>"), "{steps}");
    assert!(!steps.contains("secret"), "{steps}");
}

#[test]
fn manual_steps_do_not_use_a_name_that_an_excluded_file_has() {
    let files = [file(&[context("a", "prod", "oidc")])];
    let unrelated = json!({"clusters": [{"name": "new", "cluster": {"server": "https://other"}}]});
    let switch = Switch {
        excluded_files: read(&[unrelated]),
        ..plan(&files, "a")
    };
    let added = Names {
        cluster: "new".into(),
        ..Names::default()
    };

    let steps = COMMANDS.manual_steps("a", &switch, &added, &read(&files));

    assert!(!steps.contains("set-context"), "{steps}");
}

#[test]
fn manual_steps_do_not_reuse_entries_with_another_address_or_profile() {
    let before = [file(&[
        context("office", "prod", "oidc"),
        context("home", "tunnel", "oidc"),
    ])];
    let office_switched = switch(&before, "office").remove(0);
    let added = Names {
        cluster: "prod-gatepass".into(),
        user: "gatepass-prod-gatepass".into(),
        ..Names::default()
    };
    let has_commands = |file: Value| {
        let files = [file];
        let steps = COMMANDS.manual_steps("home", &plan(&files, "home"), &added, &read(&files));
        steps.contains("set-context")
    };
    assert!(has_commands(office_switched.clone()));

    for (pointer, value) in [
        ("/clusters/2/cluster/server", json!("https://other-route")),
        ("/users/1/user/exec/args", json!(["--profile", "admin"])),
    ] {
        let mut file = office_switched.clone();
        *file.pointer_mut(pointer).unwrap() = value;
        assert!(!has_commands(file), "{pointer}");
    }
}

#[test]
fn files_that_are_switched_separately_can_be_merged() {
    let names = ["acme", "globex"].map(|customer| {
        let mut config = file(&[context(customer, customer, "oidc")]);
        config["clusters"][0]["name"] = customer.into();
        switch(&[config], customer)[0]["contexts"][0]["context"].clone()
    });

    assert_ne!(names[0]["cluster"], names[1]["cluster"]);
    assert_ne!(names[0]["user"], names[1]["user"]);
}

#[test]
fn names_every_context_that_still_uses_kubelogin() {
    let mut first = file(&[
        context("a", "prod", "oidc"),
        context("home", "tunnel", "oidc"),
        context("staging", "staging", "oidc"),
        context("administrator", "prod", "admin"),
    ]);
    let staging = json!({"name": "staging", "cluster": {"server": "https://staging"}});
    first["clusters"].as_array_mut().unwrap().push(staging);
    let before = [first, file(&[context("a", "prod", "oidc")])];

    let text = COMMANDS.after_switch(&plan(&before, "a"), &read(&switch(&before, "a")));

    for expected in [
        &format!("kubectl gatepass setup {ISSUER} --from-kubelogin=home --replace\n"),
        "--from-kubelogin=a --kubeconfig=",
        "other servers, and still use kubelogin: staging",
    ] {
        assert!(text.contains(expected), "{text}");
    }
    assert!(!text.contains("administrator"), "{text}");
}

#[test]
fn manual_steps_switch_every_context() {
    let files = [file(&[
        context("a", "prod", "oidc"),
        context("b", "prod", "oidc"),
    ])];

    let steps = COMMANDS.manual_steps("a", &plan(&files, "a"), &Names::default(), &read(&files));

    assert!(steps.contains("set-context a "), "{steps}");
    assert!(steps.contains("set-context b "), "{steps}");
}
