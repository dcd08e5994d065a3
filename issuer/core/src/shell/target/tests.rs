use super::*;
use crate::policy::request_info::DecodedPath;

const EXEC: &str = "/api/v1/namespaces/shop/pods/web/exec";

fn parse(path: &str, query: &str) -> Option<Target> {
    Target::of(&RequestInfo::parse("GET", &DecodedPath::new(path), query))
}

#[track_caller]
fn shell(path: &str, query: &str) -> Shell {
    match parse(path, query) {
        Some(Target::Shell(shell)) => shell,
        other => panic!("{path}: {other:?}"),
    }
}

#[test]
fn reads_container_and_command() {
    let query = "command=sh&command=-c&command=echo+a%26b&container=app&container=other";
    let exec = shell(EXEC, query);
    assert_eq!(exec.container.unwrap(), "app");
    assert_eq!(exec.command.unwrap(), ["sh", "-c", "echo a&b"]);
    let attach = shell(
        "/api/v1/namespaces/shop/pods/web/attach",
        "command=sh&container=",
    );
    assert_eq!((attach.command, attach.container), (None, None));
}

#[test]
fn reads_flags_like_apiserver() {
    for (query, tty) in [
        ("tty=true", true),
        ("tty=True", true),
        ("tty", true),
        ("%74ty=no", true),
        ("", false),
        ("TTY=true", false),
        ("tty=0", false),
        ("tty=FALSE&tty=true", false),
        // Go folds the long s (U+017F) to `s`.
        ("tty=fal%C5%BFe", false),
        ("tty=true;", false),
        ("tty=true%", false),
    ] {
        assert_eq!(shell(EXEC, query).tty, tty, "{query}");
    }
}

#[test]
fn recognizes_every_spelling_of_a_shell() {
    for path in [
        "/api/v1/namespaces/shop/pods/web/exec/",
        "/api/v1/namespaces/%73hop/pods/web/%65xec",
        "/api/v1/namespaces/shop/pods/web%2Fexec",
        "//api/v1//namespaces/shop/pods/web/exec/more",
    ] {
        assert_eq!(shell(path, ""), shell(EXEC, ""), "{path}");
    }
}

#[test]
fn recognizes_indirect_shells() {
    for path in [
        "/api/v1/nodes/one/proxy/exec/shop/web/app",
        "/api/v1/nodes/https:one:10250/proxy/attach/shop/web/app",
        "/api/v1/nodes/one/proxy//%72un/shop/web/app",
        "/api/v1/nodes/one%2Fproxy%2Fexec/shop/web/app",
        "/api/v1/nodes/one/proxy/logs/%2e%2e/exec/shop/web/app",
        "/api/v1/nodes/one/proxy/api/v1/namespaces/shop/pods/web/exec",
        "/api/v1/namespaces/dev/pods/a/exec/../../../../shop/pods/web/exec",
        "/api/v1/./namespaces/shop/pods/web/exec",
    ] {
        assert_eq!(parse(path, ""), Some(Target::IndirectShell), "{path}");
    }
}

#[test]
fn ignores_other_requests() {
    for path in [
        "/api/v1/nodes/exec/proxy/metrics",
        "/api/v1/namespaces/shop/pods/exec",
        "/api/v1/namespaces/shop/pods/exec/log",
        "/api/v1/namespaces/shop/pods/web/proxy/exec",
    ] {
        assert_eq!(parse(path, ""), None, "{path}");
    }
}
