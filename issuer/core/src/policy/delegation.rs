//! The scope of a delegated token (`lend`): read-only access that excludes Secrets.
//!
//! This is an allowlist, because a GET can also open a shell in a pod or reach a kubelet. The API
//! server still checks the user's own permissions.

use gatepass_api::{Delegation, parse_namespace};
use percent_encoding::percent_decode_str;
use serde_json::Value;

use crate::encoding::escape::sanitize;
use crate::timestamp::Timestamp;

/// The maximum length of the name of the program that receives the token, in bytes.
const MAX_DELEGATE_BYTES: usize = 64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("`lend` requires the Gatepass gateway, but this cluster runs without it (direct mode)")]
    NoGateway,
    #[error(
        "the name of the program that receives access (`purpose.by`) must be 1 to 64 bytes of \
         visible characters"
    )]
    InvalidDelegate,
    #[error("the requested expiry time (`purpose.until`) is in the past")]
    Expired,
    #[error("`purpose.namespaces` must be a list of at most 32 valid namespace names")]
    Namespaces,
}

pub fn validate(delegation: &Delegation, now: Timestamp) -> Result<(), Error> {
    let is_valid_delegate = sanitize(&delegation.by, MAX_DELEGATE_BYTES) == delegation.by
        && !delegation.by.trim().is_empty();
    if !is_valid_delegate {
        return Err(Error::InvalidDelegate);
    }
    if delegation.until <= now.to_unix() {
        return Err(Error::Expired);
    }

    let namespaces = &delegation.namespaces;
    let has_invalid_name = namespaces.iter().any(|name| parse_namespace(name).is_err());
    if has_invalid_name || namespaces.len() > Delegation::MAX_NAMESPACES {
        return Err(Error::Namespaces);
    }
    Ok(())
}

/// Whether a request may be forwarded to the API server.
pub fn allows(delegation: &Delegation, method: &str, path: &str) -> bool {
    let Some(path) = path.strip_prefix('/') else {
        return false;
    };

    let mut segments: Vec<&str> = path.split('/').collect();

    // Clients generated from the OpenAPI description add a trailing slash to these discovery paths
    // only.
    if let ["version" | "api" | "apis", ""] | ["api" | "apis", _, ""] | ["apis", _, _, ""] =
        segments[..]
    {
        segments.pop();
    }

    if !segments.iter().all(|segment| is_one_segment(segment)) {
        return false;
    }

    match (method, &segments[..]) {
        (
            "GET" | "HEAD",
            ["version" | "healthz" | "livez" | "readyz" | "api" | "apis"] | ["openapi", ..],
        )
        | ("GET" | "HEAD", ["api", _] | ["apis", _] | ["apis", _, _]) => is_literal(path),
        ("GET" | "HEAD", ["api", version, rest @ ..]) => {
            is_literal(version) && is_readable_path(delegation, "", rest)
        }
        ("GET" | "HEAD", ["apis", group, version, rest @ ..]) => {
            is_literal(version) && is_readable_path(delegation, group, rest)
        }
        (
            "POST",
            [
                "apis",
                "authorization.k8s.io",
                _,
                "selfsubjectaccessreviews" | "selfsubjectrulesreviews",
            ],
        )
        | ("POST", ["apis", "authentication.k8s.io", _, "selfsubjectreviews"]) => is_literal(path),
        _ => false,
    }
}

/// Whether `segment` remains exactly one path segment after percent-decoding. The API server
/// decodes a path before it splits and normalizes it, and an aggregated API server decodes it a
/// second time.
fn is_one_segment(segment: &str) -> bool {
    percent_decode_str(segment)
        .decode_utf8()
        .is_ok_and(|decoded| {
            !["", ".", ".."].contains(&&*decoded)
                && !decoded.contains(|c: char| c.is_control() || "/\\%?#".contains(c))
        })
}

/// Whether `text` has no percent-encoding. Only an object's name may be encoded, as in
/// `system%3Anode`, because all other segments are compared without decoding.
fn is_literal(text: &str) -> bool {
    !text.contains('%')
}

/// Whether the path after the API group and version names a readable resource.
fn is_readable_path(delegation: &Delegation, group: &str, segments: &[&str]) -> bool {
    let (namespace, resource, subresource) = match segments {
        ["namespaces", name] => (*name, "namespaces", ""),
        // These are subresources of the namespace itself.
        ["namespaces", name, subresource @ ("status" | "finalize")] => {
            (*name, "namespaces", *subresource)
        }
        ["namespaces", _, "status" | "finalize", ..] => return false,
        ["namespaces", namespace, resource] | ["namespaces", namespace, resource, _] => {
            (*namespace, *resource, "")
        }
        ["namespaces", namespace, resource, _, subresource] => {
            (*namespace, *resource, *subresource)
        }
        [resource] | [resource, _] => ("", *resource, ""),
        [resource, _, subresource] => ("", *resource, *subresource),
        _ => return false,
    };

    [group, namespace, resource, subresource]
        .into_iter()
        .all(is_literal)
        && is_readable(delegation, group, namespace, resource, subresource)
}

fn is_readable(
    delegation: &Delegation,
    group: &str,
    namespace: &str,
    resource: &str,
    subresource: &str,
) -> bool {
    let is_in_scope = delegation.namespaces.is_empty()
        || delegation.namespaces.iter().any(|name| name == namespace);
    let is_ordinary_resource = !["watch", "proxy", "*"].contains(&resource);
    let is_readable_subresource = ["", "log", "status", "scale"].contains(&subresource);

    is_in_scope
        && is_ordinary_resource
        && is_readable_subresource
        && !holds_credentials(group, resource)
}

/// Whether this resource contains credentials, which would give a program more access than was
/// delegated.
fn holds_credentials(group: &str, resource: &str) -> bool {
    // Rancher's API, SAML and cluster registration tokens.
    let is_rancher_token = group.ends_with(".cattle.io") && resource.ends_with("tokens");
    // Dex's signing keys, refresh tokens and client secrets; OpenShift's tokens and client secrets.
    let is_oauth_storage = ["dex.coreos.com", "oauth.openshift.io"].contains(&group);

    resource == "secrets" || is_rancher_token || is_oauth_storage
}

/// Whether the delegation allows the request that `kubectl auth can-i` checks. `spec` is the spec
/// of a SelfSubjectAccessReview.
pub fn allows_review(delegation: &Delegation, spec: &Value) -> bool {
    let field =
        |attributes: &Value, key: &str| attributes[key].as_str().unwrap_or_default().to_owned();

    let attributes = &spec["resourceAttributes"];
    if attributes.is_object() {
        let is_read_verb = ["get", "list", "watch"].contains(&&*field(attributes, "verb"));
        return is_read_verb
            && is_readable(
                delegation,
                &field(attributes, "group"),
                &field(attributes, "namespace"),
                &field(attributes, "resource"),
                &field(attributes, "subresource"),
            );
    }

    let attributes = &spec["nonResourceAttributes"];
    field(attributes, "verb") == "get" && allows(delegation, "GET", &field(attributes, "path"))
}

/// Describes a delegation in a denial message, such as `claude, read-only in namespace shop`.
pub fn describe_for_denial(delegation: &Delegation) -> String {
    match delegation.namespaces.as_slice() {
        [] => format!("{}, read-only", delegation.by),
        [name] => format!("{}, read-only in namespace {name}", delegation.by),
        names => format!(
            "{}, read-only in namespaces {}",
            delegation.by,
            names.join(", ")
        ),
    }
}

/// Describes a delegation for the user's `extra` attribute `gatepass.dev/lent` and for the list of
/// active users, such as `claude, for reading in shop`. Audit logs and admission policies see this
/// text.
pub fn describe(delegation: &Delegation) -> String {
    match delegation.namespaces.as_slice() {
        [] => format!("{}, for reading", delegation.by),
        names => format!("{}, for reading in {}", delegation.by, names.join(", ")),
    }
}

#[cfg(test)]
mod tests;
