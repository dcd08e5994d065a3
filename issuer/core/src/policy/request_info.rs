//! A request's attributes, as the API server's authorizers see them (k8s.io/apiserver
//! `endpoints/request/requestinfo.go`). This module must parse URLs exactly as the API server does.
//! Otherwise, a user who is allowed to impersonate for one verb could impersonate for another.

mod field_selector;

use std::borrow::Cow;

use gatepass_api::revocation;
use percent_encoding::percent_decode_str;
use serde::Serialize;
use serde_json::{Value, json};

/// Recent versions of Go ignore a whole query that has more parameters.
const MAX_QUERY_PARAMETERS: usize = 10_000;

/// A path after percent-decoding, which the API server does before it splits the path.
pub struct DecodedPath<'a>(Cow<'a, str>);

/// A parsed request. The gateway builds one for each request, and every step reads it instead of
/// the URL.
pub struct RequestInfo<'a> {
    pub method: &'a str,
    /// Percent-decoded.
    pub path: &'a str,
    /// As the client sent it.
    pub(crate) query: &'a str,
    /// `None` for a non-resource path.
    resource: Option<ResourceAttributes<'a>>,
}

/// An attribute that the path does not have is empty.
#[derive(Serialize)]
struct ResourceAttributes<'a> {
    verb: &'static str,
    group: &'a str,
    version: &'a str,
    namespace: &'a str,
    resource: &'a str,
    name: &'a str,
    subresource: &'a str,
    /// Whether a field selector can supply the name. Only an access review needs that name, so it
    /// is not parsed for every request.
    #[serde(skip)]
    reads_collection: bool,
}

impl<'a> DecodedPath<'a> {
    /// `path` must be exactly as the client sent it.
    pub fn new(path: &'a str) -> Self {
        Self(percent_decode_str(path).decode_utf8_lossy())
    }
}

impl<'a> RequestInfo<'a> {
    pub fn parse(method: &'a str, path: &'a DecodedPath<'_>, query: &'a str) -> Self {
        Self {
            method,
            path: &path.0,
            query,
            resource: ResourceAttributes::parse(method, &path.0, query),
        }
    }

    /// The `spec` of an access review that checks whether a user may make this request while
    /// impersonating. `mode` is a constrained impersonation mode (KEP-5284), such as `user-info`.
    pub fn impersonation_review(&self, mode: &str) -> Value {
        let verb = |verb: &str| format!("impersonate-on:{mode}:{verb}");
        let Some(resource) = &self.resource else {
            let verb = verb(&self.method.to_lowercase());
            return json!({"nonResourceAttributes": {"path": self.path, "verb": verb}});
        };

        let mut review = json!({"resourceAttributes": resource});
        review["resourceAttributes"]["verb"] = verb(resource.verb).into();
        if resource.reads_collection
            && let Some(name) = field_selector::selected_name(self.query)
        {
            review["resourceAttributes"]["name"] = name.into();
        }
        review
    }

    /// Whether the API server might derive another verb or name from the query than
    /// [`Self::impersonation_review`] does. For example, it reads `watch=falſe` as true if another
    /// parameter is invalid.
    pub fn has_ambiguous_query(&self) -> bool {
        self.query.split('&').count() > MAX_QUERY_PARAMETERS
            || parameter(self.query, "watch").is_some_and(|value| !value.is_ascii())
    }

    /// Whether this is API discovery, whose response is the same for every authenticated user.
    pub fn is_discovery(&self) -> bool {
        let root = self.path.split('/').nth(1).unwrap_or_default();
        self.resource.is_none()
            && self.method == "GET"
            && ["api", "apis", "openapi", "version"].contains(&root)
    }

    /// Whether the request is for an API group whose requests change nothing, whatever their
    /// method.
    pub fn is_review(&self) -> bool {
        let groups = ["authorization.k8s.io", "authentication.k8s.io"];
        self.resource
            .as_ref()
            .is_some_and(|resource| groups.contains(&resource.group))
    }

    /// Whether this is a get or a list of Secrets, or may become one at a proxy that normalizes
    /// paths.
    pub fn reads_secrets(&self) -> bool {
        let is_read_as_sent = self.resource.as_ref().is_some_and(|resource| {
            resource.resource == "secrets"
                && resource.group.is_empty()
                && matches!(resource.verb, "get" | "list")
        });

        is_read_as_sent
            || matches!(self.method, "GET" | "HEAD")
                && self
                    .path
                    .split(['/', '\\'])
                    .any(|segment| segment == "secrets")
                && !self.has_normal_path()
    }

    /// Whether `revoke` or `unrevoke` may need this request, and it cannot become another one at a
    /// proxy that normalizes paths. They read discovery, and read, watch or change revocations.
    pub fn is_needed_to_revoke(&self) -> bool {
        let ends_at_revocations = self.resource.as_ref().is_some_and(|resource| {
            (resource.group, resource.resource) == (revocation::GROUP, revocation::PLURAL)
                && resource.subresource.is_empty()
                && resource.verb != "proxy"
        });
        (ends_at_revocations || self.is_discovery()) && self.has_normal_path()
    }

    /// Whether normalizing the path leaves its segments as they are. Proxies merge slashes and
    /// resolve dot segments, and some take a backslash for a slash.
    fn has_normal_path(&self) -> bool {
        let is_dot_segment = |segment| matches!(segment, "." | "..");
        !self.path.contains("//")
            && !self.path.contains('\\')
            && !self.path.split('/').any(is_dot_segment)
    }

    /// Whether this is a write that the API server is certain not to store. A client must not be
    /// able to disguise a real action as a dry run: subresources such as `exec` and `proxy` ignore
    /// the parameter, and so does a DELETE that has a body.
    pub fn is_dry_run(&self) -> bool {
        let is_ordinary_write = self.resource.as_ref().is_some_and(|resource| {
            matches!(resource.verb, "create" | "update" | "patch")
                && resource.subresource.is_empty()
        });

        is_ordinary_write
            && parameter(self.query, "dryRun").is_some_and(|value| value == "All")
            && !self.has_ambiguous_query()
            // A proxy that merges slashes would turn `pods/web//exec` into a subresource.
            && !self.path.contains("//")
    }

    /// Whether the API server passes the request on to a pod or Service, as for a web page that a
    /// user opens through `kubectl proxy`.
    pub fn is_pod_or_service_proxy(&self) -> bool {
        let is_proxy = |to: &ResourceAttributes<'_>| {
            matches!(
                (to.resource, to.subresource),
                ("pods" | "services", "proxy")
            )
        };
        self.path.starts_with("/api/v1/namespaces/") && self.resource.as_ref().is_some_and(is_proxy)
    }

    /// Whether the response is a single object or list. Watches, proxies, subresources and
    /// non-resource paths may stream.
    pub fn returns_one_document(&self) -> bool {
        self.resource.as_ref().is_some_and(|resource| {
            !matches!(resource.verb, "watch" | "proxy") && resource.subresource.is_empty()
        })
    }

    pub fn is_watch(&self) -> bool {
        self.resource
            .as_ref()
            .is_some_and(|resource| resource.verb == "watch")
    }

    /// Whether this is a watch or a followed log, including one that the API server passes on to a
    /// kubelet or another server.
    pub fn is_stream(&self) -> bool {
        if self.is_watch() {
            return true;
        }
        if self.returns_one_document() {
            return false;
        }

        flag(self.query, "watch") || flag(self.query, "follow")
    }

    /// Whether the API server treats the request as long-running, and so never times it out
    /// (`BasicLongRunningRequestCheck` in k8s.io/apiserver). Every stream is included.
    pub fn has_no_deadline(&self) -> bool {
        if self.is_stream() {
            return true;
        }
        let Some(resource) = &self.resource else {
            return self.path.starts_with("/debug/pprof/");
        };

        resource.verb == "proxy"
            || ["attach", "exec", "log", "portforward", "proxy"].contains(&resource.subresource)
    }
}

impl<'a> ResourceAttributes<'a> {
    fn parse(method: &str, path: &'a str, query: &str) -> Option<Self> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, version, mut parts) = match &parts[..] {
            ["api", version, parts @ ..] => ("", *version, parts),
            ["apis", group, version, parts @ ..] => (*group, *version, parts),
            _ => return None,
        };

        let verb_in_path = match *parts.first()? {
            "watch" => Some("watch"),
            "proxy" => Some("proxy"),
            _ => None,
        };
        if verb_in_path.is_some() {
            parts = &parts[1..];
        }

        let mut namespace = "";
        if let ["namespaces", name, rest @ ..] = parts {
            namespace = name;
            // `status` and `finalize` are subresources of the namespace itself.
            if !matches!(rest, [] | ["status" | "finalize", ..]) {
                parts = rest;
            }
        }

        let [resource, name, subresource] =
            [0, 1, 2].map(|index| parts.get(index).copied().unwrap_or_default());
        let verb = verb_in_path.unwrap_or_else(|| match (method, name) {
            ("GET" | "HEAD", "") if flag(query, "watch") => "watch",
            ("GET" | "HEAD", "") => "list",
            ("GET" | "HEAD", _) => "get",
            ("POST", _) => "create",
            ("PUT", _) => "update",
            ("PATCH", _) => "patch",
            ("DELETE", "") => "deletecollection",
            ("DELETE", _) => "delete",
            _ => "",
        });

        Some(Self {
            verb,
            group,
            version,
            namespace,
            resource,
            name,
            // The rest of the path belongs to the proxy's target.
            subresource: if verb == "proxy" { "" } else { subresource },
            reads_collection: verb_in_path.is_none() && matches!(verb, "list" | "watch"),
        })
    }
}

/// Decodes a query as Go does, which ignores pairs that contain a semicolon or an invalid escape.
pub(crate) fn query_pairs(query: &str) -> impl Iterator<Item = (Cow<'_, str>, Cow<'_, str>)> {
    let is_malformed = |pair: &str| {
        let mut escapes = pair.split('%').skip(1).map(|rest| rest.as_bytes().get(..2));
        let is_hex = |escape: &[u8]| escape.iter().all(u8::is_ascii_hexdigit);
        pair.contains(';') || !escapes.all(|escape| escape.is_some_and(is_hex))
    };

    let pairs = query.split('&').filter(move |pair| !is_malformed(pair));
    pairs.flat_map(|pair| form_urlencoded::parse(pair.as_bytes()))
}

/// The first value of a query parameter, which is the one that the API server uses.
fn parameter<'a>(query: &'a str, name: &str) -> Option<Cow<'a, str>> {
    query_pairs(query).find_map(|(key, value)| (key == name).then_some(value))
}

/// Reads a boolean query parameter as the API server does. Go's case folding treats `falſe` (with
/// U+017F) as `false`. Uppercasing has the same effect, but lowercasing does not.
pub(crate) fn flag(query: &str, name: &str) -> bool {
    parameter(query, name).is_some_and(|value| value != "0" && value.to_uppercase() != "FALSE")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse<T>(request: &str, read: impl FnOnce(RequestInfo<'_>) -> T) -> T {
        let (method, url) = request.split_once(' ').unwrap();
        let (path, query) = url.split_once('?').unwrap_or((url, ""));
        read(RequestInfo::parse(method, &DecodedPath::new(path), query))
    }

    #[test]
    fn parses_requests_like_apiserver() {
        // The request, then its verb and group/version/namespace/resource/name/subresource.
        for case in [
            "GET /api/v1/pods => list /v1//pods//",
            "GET /api/v1/pods?watch=1 => watch /v1//pods//",
            "GET /api/v1/pods?watch=1;&watch=1%zz&watch=1%2 => list /v1//pods//",
            "GET /api/v1/pods?watch=False&watch=1 => list /v1//pods//",
            "GET /api/v1/watch/namespaces/a/pods => watch /v1/a/pods//",
            "GET /api/v1/namespaces/a/pods/b?watch=1 => get /v1/a/pods/b/",
            "GET /api/v1/namespaces/a/secrets%2Fb => get /v1/a/secrets/b/",
            "POST /api/v1/namespaces/a/pods/b/exec?x => create /v1/a/pods/b/exec",
            "PUT /api/v1/namespaces/a/finalize => update /v1/a/namespaces/a/finalize",
            "PATCH /api/v1/namespaces/a => patch /v1/a/namespaces/a/",
            "PUT /apis/g/v1/proxy/namespaces/a/targets/b/c => proxy g/v1/a/targets/b/",
            "OPTIONS /api/v1/pods?watch=1 =>  /v1//pods//",
            "GET /api/v1/pods?fieldSelector=metadata.name%3Db => list /v1//pods/b/",
            "GET /api/v1/namespaces => list /v1//namespaces//",
            "DELETE /apis/apps/v1/namespaces/a/deployments => deletecollection \
             apps/v1/a/deployments//",
            "DELETE /apis/apps/v1/namespaces/a/deployments/b/ => delete apps/v1/a/deployments/b/",
        ] {
            let (request, expected) = case.split_once(" => ").unwrap();
            let review = parse(request, |info| info.impersonation_review("mode"));
            let attribute = |name| review["resourceAttributes"][name].as_str().unwrap();
            let names = [
                "group",
                "version",
                "namespace",
                "resource",
                "name",
                "subresource",
            ];

            let actual = format!("{} {}", attribute("verb"), names.map(attribute).join("/"));
            assert_eq!(
                actual,
                format!("impersonate-on:mode:{expected}"),
                "{request}"
            );
        }

        for path in "/ /api /api/v1 /apis/apps/v1 /version /openapi/v3/apis/apps/v1".split(' ') {
            let is_discovery =
                |method| parse(&format!("{method} {path}"), |info| info.is_discovery());
            assert_eq!(
                ["GET", "POST"].map(is_discovery),
                [path != "/", false],
                "{path}"
            );
            let review = parse(&format!("GET {path}"), |info| {
                info.impersonation_review("mode")
            });
            let expected =
                json!({"nonResourceAttributes": {"path": path, "verb": "impersonate-on:mode:get"}});
            assert_eq!(review, expected);
        }
    }

    #[test]
    fn request_is_a_stream_or_one_document_but_never_both() {
        let streams = [
            "GET /api/v1/pods?watch=true",
            "GET /api/v1/pods?limit=1&w%61tch",
            "GET /api/v1/watch/pods",
            "GET /api/v1/%77atch/pods",
            "GET /api/v1%2Fwatch%2Fpods",
            "GET /apis/apps/v1/watch/deployments",
            "GET /api/v1/namespaces/a/pods/b/log?follow=true",
            "GET /api/v1/nodes/a/proxy/containerLogs/a/b/c?follow=1",
            "GET /api/v1/namespaces/a/services/b/proxy/api/v1/pods?watch=1",
        ];
        let documents = [
            "GET /api/v1/pods",
            "GET /api/v1/pods?watch=false",
            "GET /api/v1/pods?watch=False",
            "GET /api/v1/pods?watch=fal%C5%BFe",
            "GET /api/v1/pods?watch=0&watch=1",
            "GET /api/v1/pods?watch=1;",
            "GET /api/v1/pods?watch=1%zz",
            "GET /api/v1/pods?follow=1",
            "GET /api/v1/namespaces/watch/pods",
            "GET /apis/apps/v1/namespaces/a/deployments/b?watch=1",
            "POST /api/v1/namespaces/a/pods?watch=1",
        ];
        let neither = [
            "GET /api/v1/namespaces/a/pods/b/log?follow=FALSE",
            "GET /api/v1/namespaces/a/services/b/proxy/events",
            "GET /apis/g/v1/proxy/namespaces/a/targets/b",
            "GET /logs/kube-apiserver.log",
        ];
        for request in [&streams[..], &documents, &neither].concat() {
            let kind = parse(request, |info| {
                (info.is_stream(), info.returns_one_document())
            });
            let expected = (streams.contains(&request), documents.contains(&request));
            assert_eq!(kind, expected, "{request}");
        }
    }

    #[test]
    fn recognizes_gets_and_lists_of_secrets() {
        let reads = [
            "GET /api/v1/secrets",
            "GET /api/v1/namespaces/a/secrets?watch=false",
            "GET /api/v1/namespaces/a/secrets/b?watch=1",
            "GET /api/v1/namespaces/a/%73ecrets%2Fb/",
            "HEAD /api/v1/namespaces/a/secrets/b",
        ];
        let others = [
            "GET /api/v1/secrets?watch=1",
            "GET /api/v1/namespaces/secrets",
            "GET /api/v1/namespaces/secrets/configmaps/secrets",
            "GET /apis/example.com/v1/secrets",
            "POST /api/v1/namespaces/a/secrets",
        ];
        for request in [reads, others].concat() {
            let is_read = parse(request, |info| info.reads_secrets());
            assert_eq!(is_read, reads.contains(&request), "{request}");
        }
    }

    #[test]
    fn recognizes_reads_of_secrets_that_a_proxy_may_normalize() {
        let reads = [
            "GET /api//v1/namespaces/a/secrets/b",
            "GET /api/v1/namespaces/a//secrets",
            "GET /api/v1/./secrets",
            "GET /api/v1/namespaces/a/pods/../secrets/b",
            "GET /version/%2e%2e/api/v1/%73ecrets",
            "GET /api/%2Fv1/secrets",
            r"GET /api/v1\secrets",
            "HEAD /api//v1/secrets",
        ];
        let others = [
            "GET //version",
            "GET /api//v1/namespaces",
            "GET /api/v1/./configmaps/my-secrets",
            "GET /api/v1/namespaces/secrets/configmaps/",
            "POST /api//v1/namespaces/a/secrets",
        ];
        for request in [&reads[..], &others].concat() {
            let is_read = parse(request, |info| info.reads_secrets());
            assert_eq!(is_read, reads.contains(&request), "{request}");
        }
    }

    #[test]
    fn real_action_cannot_pose_as_a_dry_run() {
        let dry_runs = [
            "POST /api/v1/namespaces/a/pods?dryRun=All",
            "PUT /api/v1/namespaces/a?fieldManager=b&dry%52un=%41ll",
            "PATCH /apis/example.com/v1/things/a?dryRun=All",
        ];
        let ignored_query = format!(
            "POST /api/v1/namespaces/a/pods?dryRun=All{}",
            "&a".repeat(MAX_QUERY_PARAMETERS)
        );
        let real_actions = [
            "POST /api/v1/namespaces/a/pods",
            "POST /api/v1/namespaces/a/pods?dryrun=All",
            "POST /api/v1/namespaces/a/pods?dryRun=",
            "POST /api/v1/namespaces/a/pods?a=b;dryRun=All",
            "POST /api/v1/namespaces/a/pods?dryRun=All;",
            ignored_query.as_str(),
            "POST /api/v1/namespaces/a/pods/b/exec?dryRun=All",
            "POST /api/v1/namespaces/a/pods/b%2Fexec?dryRun=All",
            "POST /api/v1/namespaces/a/pods/b//exec?dryRun=All",
            "PUT /api/v1/namespaces/a/services/b/proxy/c?dryRun=All",
            "PUT /apis/g/v1/proxy/namespaces/a/targets/b?dryRun=All",
            "DELETE /api/v1/namespaces/a/pods/b?dryRun=All",
            "DELETE /api/v1/namespaces/a/pods?dryRun=All",
            "GET /api/v1/secrets?dryRun=All",
            "PUT /debug/flags/v?dryRun=All",
        ];
        for request in [&dry_runs[..], &real_actions].concat() {
            let is_dry_run = parse(request, |info| info.is_dry_run());
            assert_eq!(is_dry_run, dry_runs.contains(&request), "{request:.100}");
        }
    }

    #[test]
    fn recognizes_proxies_and_reviews_after_decoding() {
        for (request, expected) in [
            ("GET /api/v1/namespaces/a/pods/b/%70roxy/", (true, false)),
            (
                "GET /api/v1/namespaces/a%2Fsecrets/pods/b/proxy",
                (false, false),
            ),
            ("GET /api/v1/nodes/a/proxy", (false, false)),
            (
                "POST /apis/%61uthorization.k8s.io/v1/reviews",
                (false, true),
            ),
            ("POST /apis/authorization.k8s.io/v1", (false, false)),
        ] {
            let kind = parse(request, |info| {
                (info.is_pod_or_service_proxy(), info.is_review())
            });
            assert_eq!(kind, expected, "{request}");
        }
    }

    #[test]
    fn only_long_running_requests_have_no_deadline() {
        let has_no_deadline = |path: &str, query: &str| {
            RequestInfo::parse("GET", &DecodedPath::new(path), query).has_no_deadline()
        };
        let pod = "/api/v1/namespaces/a/pods/b";

        assert!(!has_no_deadline(pod, ""));
        assert!(!has_no_deadline("/api/v1/pods", ""));
        assert!(has_no_deadline("/api/v1/pods", "watch=1"));
        assert!(has_no_deadline("/debug/pprof/profile", ""));
        assert!(has_no_deadline("/api/v1/proxy/nodes/a", ""));
        for subresource in ["attach", "exec", "log", "portforward", "%70roxy/page"] {
            assert!(has_no_deadline(&format!("{pod}/{subresource}"), ""));
        }
    }
}
