//! Compares `--as` through the gateway with `--as` at the API server's own address.

use harness::system::process::{until, write_atomically};
use harness::world::World;
use serde_json::{Value, json};

use super::{Client, DIRS, Headers, assert_no_differences};

/// The rules of each user. No other test on the shared cluster uses these names.
const ROLES: &str = include_str!("roles.yaml");

const USER: &str = "impersonate-user";
const GROUP: &str = "impersonate-group";
const TARGET: (&str, &str) = (USER, "target");
const ACCOUNT: (&str, &str) = (USER, "system:serviceaccount:compared:builder");

const IDENTITIES: [(&str, Headers<'_>); 16] = [
    ("user", &[TARGET]),
    ("other user", &[(USER, "other-target")]),
    ("group", &[TARGET, (GROUP, "a")]),
    ("two groups", &[TARGET, (GROUP, "a"), (GROUP, "b")]),
    (
        "four groups",
        &[
            TARGET,
            (GROUP, "a"),
            (GROUP, "b"),
            (GROUP, "c"),
            (GROUP, "d"),
        ],
    ),
    ("authenticated", &[TARGET, (GROUP, "system:authenticated")]),
    ("group without user", &[(GROUP, "a")]),
    ("uid", &[TARGET, ("impersonate-uid", "1")]),
    (
        "extra",
        &[TARGET, ("impersonate-extra-example.test%2fkey", "1")],
    ),
    ("masters", &[TARGET, (GROUP, "system:masters")]),
    (
        "reserved group",
        &[TARGET, (GROUP, "gatepass:sudo:compared")],
    ),
    ("node", &[(USER, "system:node:one")]),
    ("account", &[ACCOUNT]),
    ("account with group", &[ACCOUNT, (GROUP, "a")]),
    (
        "other account",
        &[(USER, "system:serviceaccount:elsewhere:builder")],
    ),
    (
        "invalid account",
        &[(USER, "system:serviceaccount:compared:Builder_1")],
    ),
];

const CAN_I: &str = "POST /apis/authorization.k8s.io/v1/selfsubjectaccessreviews";
const CAN_I_BODY: &str = r#"{"spec": {"resourceAttributes": {"verb": "get", "resource": "pods"}}}"#;
const LIST: &str = "GET /api/v1/namespaces/compared/pods";
const WITH_LABELS: &str =
    "GET /api/v1/namespaces/compared/pods?fieldSelector=metadata.name=web&labelSelector=a";
/// The API server reads this as a watch, but only because the limit is invalid.
const AMBIGUOUS_WATCH: &str = "GET /api/v1/namespaces/compared/pods?watch=fal%C5%BFe&limit=many";

/// These are sent for the first identity only, which has no permissions.
const OTHER_REQUESTS: [&str; 20] = [
    "GET /api/v1/pods",
    "GET /api/v1/namespaces/compared/secrets",
    "GET /api/v1/namespaces/compared/pods?watch=1",
    "GET /api/v1/namespaces/compared/pods?fieldSelector=metadata.name=web",
    "GET /api/v1/namespaces/compared/pods?fieldSelector=metadata.name=db",
    "GET /api/v1/namespaces/compared/pods/web",
    "GET /api/v1/namespaces/compared/pods/db",
    "GET /api/v1/namespaces/compared/pods/web/log",
    "GET /api/v1/watch/namespaces/compared/pods/web",
    "GET /api/v1/proxy/namespaces/compared/pods/web",
    "OPTIONS /api/v1/namespaces/compared/pods/web",
    "POST /api/v1/namespaces/compared/pods/web/exec",
    "PUT /api/v1/namespaces/compared/pods/web",
    "PATCH /api/v1/namespaces/compared/pods/web",
    "DELETE /api/v1/namespaces/compared/pods/web",
    "DELETE /api/v1/namespaces/compared/pods",
    "GET /version",
    "POST /version",
    WITH_LABELS,
    AMBIGUOUS_WATCH,
];

/// The cases that the gateway refuses even if the API server accepts them. It refuses `extra`
/// attributes and reserved names. With constrained verbs, `resourceNames: ["*"]` does not match
/// four or more groups, `resourceNames` match no list or watch that has a label selector or an
/// escape in its field selector, and no query may have over 10,000 parameters or a non-ASCII value
/// of `watch`.
fn is_gateway_stricter(user: &str, identity: &str, request: &str) -> bool {
    let has_impersonate_verb = user.starts_with("impersonates-") || user == "wildcard-everywhere";
    let is_ambiguous = request == AMBIGUOUS_WATCH || request == padded_request();

    match (user, identity) {
        (_, "extra" | "masters" | "reserved group" | "node" | "invalid account") => true,
        (_, "account" | "account with group" | "other account") => request != CAN_I,
        ("constrained-to-group-named-star", "four groups") => true,
        ("constrained-to-names", _) if request == WITH_LABELS => true,
        _ => is_ambiguous && !has_impersonate_verb,
    }
}

/// Recent API servers ignore a query with this many parameters, and so list every pod.
fn padded_request() -> String {
    format!(
        "{LIST}?fieldSelector=metadata.name=web{}",
        "&".repeat(10_000)
    )
}

#[test]
fn accepts_the_same_impersonation_as_the_api_server() {
    let world = World::behind_gateway(&DIRS, "impersonation");
    let users = create_roles(&world);

    let padded_request = padded_request();
    let mut cases = vec![(IDENTITIES[0], padded_request.as_str())];
    cases.extend(OTHER_REQUESTS.map(|request| (IDENTITIES[0], request)));
    cases.extend(IDENTITIES.map(|identity| (identity, LIST)));
    cases.extend(IDENTITIES.map(|identity| (identity, CAN_I)));

    let mut differences = Vec::new();
    for &user in &users {
        let direct = Client::direct(&world, user);
        let gateway = Client::through_gateway(&world, user);

        for &((identity, headers), request) in &cases {
            let theirs = impersonate(&direct, headers, request);
            let ours = impersonate(&gateway, headers, request);

            let expected = theirs.filter(|_| !is_gateway_stricter(user, identity, request));
            if ours != expected {
                differences.push(format!(
                    "{user} as {identity}, {request:.100}: directly {theirs:?}, gateway {ours:?}"
                ));
            }
        }
    }
    assert_no_differences(&differences, users.len() * cases.len());
}

#[test]
#[ignore = "node: needs Kubernetes 1.36 or later"]
fn constrained_verbs_work_where_the_version_is_restricted() {
    let world = World::behind_gateway_with(&DIRS, "restricted-version", &[]);
    create_roles(&world);
    let direct = Client::direct(&world, "guest");
    let gateway = Client::through_gateway(&world, "constrained-to-names");

    world.cluster.admin_ok(&[
        "delete",
        "clusterrolebinding",
        "system:discovery",
        "system:public-info-viewer",
    ]);
    until("the version is restricted", || {
        direct.send("GET /version", &[], "").status == 403
    });

    assert!(impersonate(&gateway, &[TARGET], &format!("{LIST}/web")).is_some());
    assert!(impersonate(&gateway, &[TARGET], &format!("{LIST}/db")).is_none());
}

/// Returns the status that the impersonated user got, or `None` if the impersonation was refused.
fn impersonate(client: &Client, identity: Headers<'_>, request: &str) -> Option<u16> {
    let body = if request == CAN_I { CAN_I_BODY } else { "" };
    let response = client.send(request, identity, body);
    if response.status < 300 {
        return Some(response.status);
    }

    let (_, name) = identity[0];
    let denial = format!(r#"User \"{name}\" cannot"#);
    String::from_utf8_lossy(&response.body)
        .contains(&denial)
        .then_some(response.status)
}

/// Grants [`ROLES`], and returns their users.
fn create_roles(world: &World) -> Vec<&'static str> {
    let roles: Vec<Value> = serde_saphyr::from_str(ROLES).expect("the file is YAML");
    let version = "rbac.authorization.k8s.io/v1";

    let mut users = Vec::new();
    let mut items = Vec::new();
    for role in roles {
        let user = role["user"].as_str().expect("a name").to_owned();
        items.push(json!({
            "apiVersion": version,
            "kind": "ClusterRole",
            "metadata": {"name": user},
            "rules": role["rules"],
        }));
        items.push(json!({
            "apiVersion": version,
            "kind": role["binding"].as_str().unwrap_or("ClusterRoleBinding"),
            "metadata": {"name": user, "namespace": "compared"},
            "roleRef": {
                "apiGroup": "rbac.authorization.k8s.io",
                "kind": "ClusterRole",
                "name": user,
            },
            "subjects": [{"kind": "User", "name": user}],
        }));
        users.push(&*user.leak());
    }

    world.cluster.admin_ok(&["create", "namespace", "compared"]);
    let file = world.dir.join("roles.json");
    write_atomically(
        &file,
        &json!({"apiVersion": "v1", "kind": "List", "items": items}).to_string(),
    );
    world.cluster.admin_ok(&[
        "create",
        "--validate=false",
        "-f",
        &file.display().to_string(),
    ]);

    let last_user = Client::direct(world, "wildcard-everywhere");
    until("the last binding takes effect", || {
        impersonate(&last_user, &[TARGET], LIST)
    });
    users
}
