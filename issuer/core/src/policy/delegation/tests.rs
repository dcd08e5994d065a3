use serde_json::json;

use super::*;

fn delegation(namespaces: &[&str]) -> Delegation {
    Delegation {
        by: "claude".into(),
        until: 1000,
        namespaces: namespaces.iter().map(|name| (*name).to_owned()).collect(),
    }
}

#[test]
fn allows_only_permitted_reads() {
    for (method, path, allowed_if_unrestricted, allowed_if_limited_to_shop) in [
        ("GET", "/api", true, true),
        ("GET", "/apis/apps/v1", true, true),
        ("GET", "/openapi/v3/apis/apps/v1", true, true),
        ("GET", "/version", true, true),
        ("GET", "/api/v1/namespaces/shop/pods", true, true),
        ("HEAD", "/api/v1/namespaces/shop/pods/web", true, true),
        ("GET", "/api/v1/namespaces/shop/pods/web/log", true, true),
        (
            "GET",
            "/apis/apps/v1/namespaces/shop/deployments/web/scale",
            true,
            true,
        ),
        ("GET", "/api/v1/namespaces/shop", true, true),
        ("GET", "/api/v1/namespaces/shop/status", true, true),
        ("GET", "/api/v1/namespaces/shop/finalize", false, false),
        ("GET", "/api/v1/namespaces/shop/finalize/x", false, false),
        ("GET", "/api/v1/namespaces/other/pods", true, false),
        ("GET", "/api/v1/pods", true, false),
        ("GET", "/api/v1/nodes/one", true, false),
        ("GET", "/api/v1/nodes/one/status", true, false),
        (
            "POST",
            "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews",
            true,
            true,
        ),
        (
            "POST",
            "/apis/authentication.k8s.io/v1/selfsubjectreviews",
            true,
            true,
        ),
        ("GET", "/api/v1/namespaces/shop/secrets", false, false),
        ("GET", "/api/v1/secrets", false, false),
        ("GET", "/api/v1/namespaces/shop%2Fsecrets", false, false),
        ("GET", "/api/v1/namespaces/shop//secrets", false, false),
        (
            "GET",
            "/api/v1/namespaces/shop/pods/../secrets",
            false,
            false,
        ),
        ("GET", "//api/v1/pods", false, false),
        ("GET", "/api/v1/pods/", false, false),
        ("GET", "/api/v1/watch/namespaces/shop/secrets", false, false),
        ("GET", "/api/v1/watch/secrets", false, false),
        ("GET", "/api/v1/namespaces/shop/pods/web/exec", false, false),
        (
            "GET",
            "/api/v1/namespaces/shop/pods/web/attach",
            false,
            false,
        ),
        (
            "GET",
            "/api/v1/namespaces/shop/pods/web/portforward",
            false,
            false,
        ),
        (
            "GET",
            "/api/v1/namespaces/shop/services/web/proxy/x",
            false,
            false,
        ),
        ("GET", "/api/v1/nodes/one/proxy/exec", false, false),
        ("GET", "/api/v1/nodes/one/proxy", false, false),
        ("GET", "/api/v1/proxy/nodes/one", false, false),
        ("GET", "/logs/kube-apiserver.log", false, false),
        ("GET", "/metrics", false, false),
        ("GET", "/", false, false),
        ("GET", "/debug/pprof/heap", false, false),
        ("POST", "/api/v1/namespaces/shop/pods", false, false),
        (
            "POST",
            "/api/v1/namespaces/shop/serviceaccounts/web/token",
            false,
            false,
        ),
        (
            "POST",
            "/apis/authorization.k8s.io/v1/subjectaccessreviews",
            false,
            false,
        ),
        ("PATCH", "/api/v1/namespaces/shop/pods/web", false, false),
        ("DELETE", "/api/v1/namespaces/shop/pods/web", false, false),
        ("OPTIONS", "/api/v1/namespaces/shop/pods", false, false),
        ("CONNECT", "/api/v1/namespaces/shop/pods", false, false),
    ] {
        assert_eq!(
            allows(&delegation(&[]), method, path),
            allowed_if_unrestricted,
            "{method} {path}"
        );
        assert_eq!(
            allows(&delegation(&["shop"]), method, path),
            allowed_if_limited_to_shop,
            "{method} {path}, limited to the namespace shop"
        );
    }
}

#[track_caller]
fn assert_get_allowed(paths: &[&str], expected: bool) {
    for path in paths {
        assert_eq!(allows(&delegation(&[]), "GET", path), expected, "{path}");
    }
}

#[test]
fn only_discovery_paths_may_end_with_a_slash() {
    assert_get_allowed(
        &[
            "/version/",
            "/api/",
            "/apis/",
            "/api/v1/",
            "/apis/apps/",
            "/apis/apps/v1/",
        ],
        true,
    );
    assert_get_allowed(
        &[
            "/api//",
            "/apis/apps//",
            "/apis/../",
            "/logs/",
            "/api/v1/secrets/",
            "/api/v1%2Fsecrets/",
            "/apis/apps/v1/deployments/",
        ],
        false,
    );
    assert!(!allows(&delegation(&[]), "POST", "/apis/"));
}

#[test]
fn only_object_name_may_be_percent_encoded() {
    assert_get_allowed(
        &[
            "/apis/rbac.authorization.k8s.io/v1/clusterroles/system%3Anode",
            "/apis/rbac.authorization.k8s.io/v1/namespaces/shop/rolebindings/zo%C3%AB%40example.com",
            "/api/v1/namespaces/shop/pods/%77eb/log",
        ],
        true,
    );
    assert_get_allowed(
        &[
            "/%61pi/v1/pods",
            "/api/%761/pods",
            "/apis/apps/%761/deployments",
            "/apis/%64ex.coreos.com/v1/signingkeies",
            "/api/v1/%73ecrets",
            "/api/v1/%77atch/secrets",
            "/api/v1/%6Eamespaces/shop/status",
            "/api/v1/namespaces/%73hop/pods",
            "/api/v1/namespaces/shop/%73ecrets",
            "/api/v1/namespaces/shop/secrets/%61",
            "/api/v1/namespaces/shop/pods/web/%65xec",
            "/openapi/%763",
        ],
        false,
    );
    assert!(!allows(
        &delegation(&[]),
        "POST",
        "/apis/authorization.k8s.io/%761/selfsubjectaccessreviews"
    ));
}

#[test]
fn encoded_name_cannot_change_path() {
    for name in [
        "web%2Fexec",
        "web%2fexec",
        "web%252Fexec",
        "web%5Cexec",
        "%2E%2E",
        ".%2e",
        "%2E",
        "a%3Fb",
        "a%23b",
        "a%00",
        "%FF",
        "%zz",
        "a%",
    ] {
        assert_get_allowed(&[&format!("/api/v1/namespaces/shop/pods/{name}")], false);
    }
}

#[test]
fn resources_that_hold_credentials_are_withheld() {
    assert_get_allowed(
        &[
            "/apis/management.cattle.io/v3/tokens",
            "/apis/management.cattle.io/v3/tokens/token-abcde/status",
            "/apis/management.cattle.io/v3/namespaces/local/clusterregistrationtokens",
            "/apis/cluster.cattle.io/v3/clusterauthtokens",
            "/apis/ext.cattle.io/v1/tokens",
            "/apis/dex.coreos.com/v1/namespaces/dex/signingkeies/openid-connect-keys",
            "/apis/oauth.openshift.io/v1/oauthclients",
        ],
        false,
    );
    assert_get_allowed(
        &[
            "/apis/management.cattle.io/v3/clusters",
            "/apis/dex.coreos.com/v1",
            "/apis/example.com/v1/tokens",
        ],
        true,
    );
}

#[test]
fn access_review_matches_delegation_scope() {
    let review = |verb: &str, resource: &str, namespace: &str| {
        let attributes = json!({"verb": verb, "resource": resource, "namespace": namespace});
        json!({"resourceAttributes": attributes})
    };
    for (spec, expected) in [
        (review("list", "pods", "shop"), true),
        (review("list", "pods", ""), false),
        (review("get", "secrets", "shop"), false),
        (review("create", "pods", "shop"), false),
        (review("*", "pods", "shop"), false),
        (review("get", "*", "shop"), false),
        (
            json!({"resourceAttributes": {
                "verb": "get",
                "group": "management.cattle.io",
                "resource": "tokens",
                "namespace": "shop",
            }}),
            false,
        ),
        (
            json!({"resourceAttributes": {
                "verb": "get",
                "resource": "pods",
                "subresource": "exec",
                "namespace": "shop",
            }}),
            false,
        ),
        (
            json!({"nonResourceAttributes": {"verb": "get", "path": "/version"}}),
            true,
        ),
        (
            json!({"nonResourceAttributes": {"verb": "get", "path": "/metrics"}}),
            false,
        ),
        (json!({}), false),
    ] {
        assert_eq!(
            allows_review(&delegation(&["shop"]), &spec),
            expected,
            "{spec}"
        );
    }
}

#[test]
fn rejects_invalid_delegation() {
    assert_eq!(
        validate(&delegation(&["shop-2"; 32]), Timestamp::from_unix(999)),
        Ok(())
    );
    assert_eq!(
        validate(&delegation(&["shop"; 33]), Timestamp::from_unix(999)),
        Err(Error::Namespaces)
    );
    assert_eq!(
        validate(&delegation(&[]), Timestamp::from_unix(1000)),
        Err(Error::Expired)
    );
    for program in ["", " ", "a\u{202e}b", &"x".repeat(65)] {
        let delegation = Delegation {
            by: program.into(),
            ..delegation(&[])
        };
        assert_eq!(
            validate(&delegation, Timestamp::from_unix(0)),
            Err(Error::InvalidDelegate),
            "{program:?}"
        );
    }
    for name in ["", "Shop", "a/b", &"x".repeat(64)] {
        assert_eq!(
            validate(&delegation(&[name]), Timestamp::from_unix(0)),
            Err(Error::Namespaces),
            "{name:?}"
        );
    }
}
