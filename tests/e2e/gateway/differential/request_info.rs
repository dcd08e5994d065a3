//! Compares the gateway's parser with the API server's audit log. The user has no permissions, so
//! the requests change nothing.

use std::collections::HashMap;

use gatepass_core::policy::request_info::{DecodedPath, RequestInfo};
use harness::system::process::{until, write_atomically};
use harness::world::World;
use serde_json::{Value, json};

use super::{Client, DIRS, assert_no_differences};

const METHODS: [&str; 8] = [
    "GET", "HEAD", "POST", "PUT", "PATCH", "DELETE", "OPTIONS", "TRACE",
];

const NON_RESOURCE_URLS: [&str; 11] = [
    "/",
    "/api",
    "/api/v1",
    "/api/v1/",
    "/apis/apps",
    "/apis/apps/v1",
    "/version",
    "/metrics",
    "/logs/a/b/c",
    "/healthz/ping?watch=1",
    "/openapi/v3/apis/example.test/v1",
];

/// Resource URLs that discovery does not lead to.
const UNUSUAL_URLS: [&str; 17] = [
    "/apis/example.test/v1/proxy/namespaces/shop/targets/web/a/b",
    "/apis/example.test/v1/%70roxy/targets",
    "/apis/example.test/v1/proxy/watch/targets",
    "/apis/example.test/v1/watch/proxy/targets",
    "/apis/example.test/v1/namespaces/shop/status",
    "/api/v1/namespaces/shop/services/https:web:443/proxy/a/b?watch=1",
    "/api/v1/namespaces/shop/finalize/web",
    "/api/v1/namespaces/shop/proxy/web",
    "/api/v1/namespaces/watch/pods",
    "/api/v1/namespaces/shop/secrets%2Fweb",
    "/api/v1/namespaces/shop/pods/%2577eb",
    "/api/v1/namespaces/shop/pods//log",
    "/api/v1/namespaces//pods",
    "/api/v1/Watch/pods",
    "/api/v1//pods",
    "//api/v1/pods//",
    "/api//pods",
];

const QUERIES: [&str; 25] = [
    "watch",
    "w%61tch=yes",
    "watch=0&watch=1",
    "watch=FALSE",
    "watch=fal%C5%BFe",
    "watch=1;",
    "watch=1%zz",
    "watch=1&limit=many",
    "fieldSelector=metadata.name%3Dweb&limit=500",
    "fieldSelector=metadata.name==web&watch=true&timeoutSeconds=1",
    "fieldSelector=metadata.name!=web",
    "fieldSelector=metadata.name===web",
    "fieldSelector=+metadata.name=web",
    "fieldSelector=metadata.name=..",
    "fieldSelector=metadata.name=a/b",
    "fieldSelector=metadata.name=a%25b",
    "fieldSelector=status.phase!=Failed,,metadata.name=web",
    "fieldSelector=metadata.name=web,metadata.name=db",
    "fieldSelector=metadata.name=web,nonsense",
    "fieldSelector=metadata.name=web,a!==b",
    "fieldSelector=a%5C,metadata.name=web",
    "fieldSelector=&fieldSelector=metadata.name=web",
    "fieldSelector=metadata.name=web&limit=many",
    "fieldSelector=metadata.name=web&timeoutSeconds=",
    "fieldSelector=metadata.name=web&labelSelector=(",
];

#[test]
fn parses_and_may_forward_each_request_as_the_api_server_audits_it() {
    let world = audited_world();
    let client = Client::through_gateway(&world, "guest");
    let requests = requests(&client);

    let send = |request: &String| {
        let response = client.send(request, &[], "");
        let audit_id = response.headers.get("audit-id").expect(request);
        audit_id.to_str().expect("a UUID").to_owned()
    };
    let audit_ids: Vec<String> = requests.iter().map(send).collect();

    let events = until("the API server has audited every request", || {
        let events = world.cluster.audit_events().into_iter();
        let events: HashMap<_, _> = events
            .map(|event| (text(&event["auditID"]).to_owned(), event))
            .collect();
        audit_ids
            .iter()
            .all(|id| events.contains_key(id))
            .then_some(events)
    });

    let mut differences = Vec::new();
    for (request, audit_id) in requests.iter().zip(&audit_ids) {
        let event = &events[audit_id];
        let ours = parsed_attributes(request);
        let theirs = audited_attributes(event);

        if ours != theirs {
            differences.push(format!("{request}: parsed as {ours}, audited as {theirs}"));
        }
        if event["impersonatedUser"]["username"] != "guest" {
            differences.push(format!("{request}: the issuer's role lacks {theirs}"));
        }
    }
    assert_no_differences(&differences, requests.len());
}

fn audited_world() -> World {
    let policy = json!({
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived", "ResponseStarted"],
        "rules": [{"level": "Metadata", "userGroups": ["system:serviceaccounts"]}],
    });
    let policy_dir = DIRS.dir("audit-policy");
    let policy_file = policy_dir.join("policy.json");
    write_atomically(&policy_file, &policy.to_string());
    let log_file = policy_dir
        .with_file_name("request-info")
        .join("cluster/audit.jsonl");

    let policy_flag = format!("--audit-policy-file={}", policy_file.display());
    let log_flag = format!("--audit-log-path={}", log_file.display());
    World::behind_gateway_with(&DIRS, "request-info", &[&policy_flag, &log_flag])
}

fn requests(client: &Client) -> Vec<String> {
    let mut urls = discovered_urls(client);
    urls.extend(UNUSUAL_URLS.map(String::from));
    urls.extend(NON_RESOURCE_URLS.map(String::from));
    for path in ["/api/v1/nodes", "/api/v1/nodes/one", "/api/v1/watch/nodes"] {
        urls.extend(QUERIES.map(|query| format!("{path}?{query}")));
    }

    // A CONNECT request has no path.
    let mut requests = vec!["CONNECT /".to_owned()];
    for url in urls {
        requests.extend(METHODS.map(|method| format!("{method} {url}")));
    }
    // A Service behind `proxy` can have methods of its own.
    for method in ["PROPFIND", "get"] {
        requests.extend(UNUSUAL_URLS.map(|url| format!("{method} {url}")));
    }
    requests
}

/// The URL of each collection, object and subresource, also behind the prefixes that name a verb.
fn discovered_urls(client: &Client) -> Vec<String> {
    let discover = |path: &str, member: &str| {
        let document = client.send(&format!("GET {path}"), &[], "").json();
        document[member].as_array().expect(path).clone()
    };

    let mut roots = vec!["/api/v1".to_owned()];
    for group in discover("/apis", "groups") {
        roots.push(format!(
            "/apis/{}",
            text(&group["preferredVersion"]["groupVersion"])
        ));
    }

    let mut urls = Vec::new();
    for root in roots {
        for path in discover(&root, "resources").iter().flat_map(paths_of) {
            urls.extend(["", "/watch", "/proxy"].map(|prefix| format!("{root}{prefix}{path}")));
        }
    }
    assert!(urls.contains(&"/api/v1/namespaces/shop/pods/web/exec".to_owned()));
    urls
}

fn paths_of(resource: &Value) -> Vec<String> {
    let scope = if resource["namespaced"] == true {
        "/namespaces/shop"
    } else {
        ""
    };

    let name = text(&resource["name"]);
    match name.split_once('/') {
        Some((parent, subresource)) => vec![format!("{scope}/{parent}/web/{subresource}")],
        None => vec![format!("{scope}/{name}"), format!("{scope}/{name}/web")],
    }
}

fn parsed_attributes(request: &str) -> String {
    let (method, url) = request.split_once(' ').expect("a method and a URL");
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let review =
        RequestInfo::parse(method, &DecodedPath::new(path), query).impersonation_review("");

    let attributes = review
        .get("resourceAttributes")
        .unwrap_or(&review["nonResourceAttributes"]);
    let verb = text(&attributes["verb"]).trim_start_matches("impersonate-on::");
    let keys = [
        "group",
        "version",
        "namespace",
        "resource",
        "name",
        "subresource",
    ];
    format!("{verb:?} {:?}", keys.map(|key| text(&attributes[key])))
}

fn audited_attributes(event: &Value) -> String {
    let verb = text(&event["verb"]);
    let keys = [
        "apiGroup",
        "apiVersion",
        "namespace",
        "resource",
        "name",
        "subresource",
    ];
    format!(
        "{verb:?} {:?}",
        keys.map(|key| text(&event["objectRef"][key]))
    )
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
