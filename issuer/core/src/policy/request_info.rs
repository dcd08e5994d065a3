//! A request's attributes, as the API server's authorizers see them (k8s.io/apiserver `endpoints/request/requestinfo.go`). This module must
//! parse URLs exactly as the API server does. Otherwise, a user who is allowed to impersonate for one verb could impersonate for another.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

/// The verb of a request, and its resource or path.
pub struct RequestInfo {
    verb: String,
    /// The resource attributes, such as group and name; `None` for a non-resource path.
    resource: Option<Value>,
    path: String,
}

impl RequestInfo {
    /// Parses a request. `path` and `query` must be exactly as the client sent them.
    pub fn parse(method: &str, path: &str, query: &str) -> Self {
        let path = percent_decode_str(path).decode_utf8_lossy();
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let (group, version, mut parts) = match &parts[..] {
            ["api", version, parts @ ..] if !parts.is_empty() => ("", *version, parts),
            ["apis", group, version, parts @ ..] if !parts.is_empty() => (*group, *version, parts),
            _ => {
                return Self {
                    verb: method.to_lowercase(),
                    resource: None,
                    path: path.into_owned(),
                };
            }
        };
        let is_legacy_watch = parts[0] == "watch";
        if is_legacy_watch {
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
        let part = |position: usize| parts.get(position).copied().unwrap_or_default();
        let watch = query_pairs(query).find(|(name, _)| name == "watch");
        let is_watch = watch.is_some_and(|(_, value)| is_true(&value));
        let verb = match (method, part(1)) {
            _ if is_legacy_watch => "watch",
            ("POST", _) => "create",
            ("PUT", _) => "update",
            ("PATCH", _) => "patch",
            ("DELETE", "") => "deletecollection",
            ("DELETE", _) => "delete",
            (_, "") if is_watch => "watch",
            (_, "") => "list",
            _ => "get",
        };
        let resource = json!({
            "group": group, "version": version, "namespace": namespace,
            "resource": part(0), "name": part(1), "subresource": part(2),
        });
        Self {
            verb: verb.to_owned(),
            resource: Some(resource),
            path: path.into_owned(),
        }
    }

    /// The `spec` of an access review that checks whether a user may make this request while impersonating. `mode` is a constrained
    /// impersonation mode (KEP-5284), such as `user-info`.
    pub fn impersonation_review(&self, mode: &str) -> Value {
        let verb = format!("impersonate-on:{mode}:{}", self.verb);
        match &self.resource {
            Some(resource) => {
                let mut attributes = resource.clone();
                attributes["verb"] = verb.into();
                json!({"resourceAttributes": attributes})
            }
            None => json!({"nonResourceAttributes": {"path": self.path, "verb": verb}}),
        }
    }

    /// Whether this is API discovery, whose response is the same for every authenticated user.
    pub fn is_discovery(&self) -> bool {
        let root = self.path.split('/').nth(1).unwrap_or_default();
        self.resource.is_none() && self.verb == "get" && ["api", "apis", "openapi", "version"].contains(&root)
    }

    /// Whether this is a watch, including one with a legacy path such as `/apis/apps/v1/watch/deployments`.
    pub fn is_watch(&self) -> bool {
        self.verb == "watch"
    }

    /// Whether the response is a single object or list. Watches, subresources and non-resource paths may stream.
    pub fn returns_one_document(&self) -> bool {
        let has_no_subresource = |resource: &Value| resource["subresource"] == "";
        !self.is_watch() && self.resource.as_ref().is_some_and(has_no_subresource)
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

/// Reads a boolean query parameter as the API server does. Go's case folding treats `falſe` (with U+017F) as `false`. Uppercasing has the
/// same effect, but lowercasing does not.
pub(crate) fn is_true(value: &str) -> bool {
    value != "0" && value.to_uppercase() != "FALSE"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_requests_like_apiserver() {
        for (method, path, verb, expected) in [
            ("GET", "/api/v1/pods", "list", ["", "v1", "", "pods", "", ""]),
            (
                "GET",
                "/api/v1/pods?watch=1",
                "watch",
                ["", "v1", "", "pods", "", ""],
            ),
            (
                "GET",
                "/api/v1/pods?watch=1;&watch=1%zz&watch=1%2",
                "list",
                ["", "v1", "", "pods", "", ""],
            ),
            (
                "GET",
                "/api/v1/pods?watch=False&watch=1",
                "list",
                ["", "v1", "", "pods", "", ""],
            ),
            (
                "GET",
                "/api/v1/watch/namespaces/a/pods",
                "watch",
                ["", "v1", "a", "pods", "", ""],
            ),
            (
                "GET",
                "/api/v1/namespaces/a/pods/b?watch=1",
                "get",
                ["", "v1", "a", "pods", "b", ""],
            ),
            (
                "GET",
                "/api/v1/namespaces/a/secrets%2Fb",
                "get",
                ["", "v1", "a", "secrets", "b", ""],
            ),
            (
                "POST",
                "/api/v1/namespaces/a/pods/b/exec?x",
                "create",
                ["", "v1", "a", "pods", "b", "exec"],
            ),
            (
                "PUT",
                "/api/v1/namespaces/a/finalize",
                "update",
                ["", "v1", "a", "namespaces", "a", "finalize"],
            ),
            (
                "PATCH",
                "/api/v1/namespaces/a",
                "patch",
                ["", "v1", "a", "namespaces", "a", ""],
            ),
            (
                "GET",
                "/api/v1/namespaces",
                "list",
                ["", "v1", "", "namespaces", "", ""],
            ),
            (
                "DELETE",
                "/apis/apps/v1/namespaces/a/deployments",
                "deletecollection",
                ["apps", "v1", "a", "deployments", "", ""],
            ),
            (
                "DELETE",
                "/apis/apps/v1/namespaces/a/deployments/b/",
                "delete",
                ["apps", "v1", "a", "deployments", "b", ""],
            ),
        ] {
            let (path, query) = path.split_once('?').unwrap_or((path, ""));
            let info = RequestInfo::parse(method, path, query);
            assert_eq!(info.verb, verb, "{method} {path}");
            let resource = info.resource.unwrap();
            let attributes = ["group", "version", "namespace", "resource", "name", "subresource"];
            assert_eq!(
                attributes.map(|name| resource[name].as_str().unwrap()),
                expected,
                "{method} {path}"
            );
        }
        for path in [
            "/",
            "/api",
            "/api/v1",
            "/apis/apps/v1",
            "/version",
            "/openapi/v3/apis/apps/v1",
        ] {
            let info = RequestInfo::parse("GET", path, "");
            assert_eq!(info.is_discovery(), path != "/", "{path}");
            assert!(!RequestInfo::parse("POST", path, "").is_discovery(), "{path}");
            let expected =
                json!({"nonResourceAttributes": {"path": path, "verb": "impersonate-on:user-info:get"}});
            assert_eq!(info.impersonation_review("user-info"), expected);
        }
    }
}
