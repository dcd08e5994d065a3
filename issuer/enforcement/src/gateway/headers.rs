//! Filters request headers and adds the impersonation headers. A header that is forwarded by
//! mistake could let a client assume another identity at the API server.

use std::net::SocketAddr;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use axum::http::HeaderMap;
use axum::http::header::{
    CONNECTION, DATE, HeaderName, HeaderValue, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL, TE,
    TRAILER, TRANSFER_ENCODING, UPGRADE, WARNING,
};
use data_encoding::BASE64;
use gatepass_api::gateway::SUDO_COMMAND;
use gatepass_core::flows::credential::{GatewayCredential, Origin};
use gatepass_core::policy::authorize::{BREAK_GLASS_GROUP, EXTRA_CREDENTIAL_ID, EXTRA_SESSION};
use gatepass_core::policy::delegation;
use gatepass_core::policy::mapping::reserved_prefix;
use gatepass_core::policy::scope::Elevation;
use gatepass_core::policy::sudo::Roles;

use super::rejection::Rejection;

pub(super) const USER: HeaderName = HeaderName::from_static("impersonate-user");
pub(super) const GROUP: HeaderName = HeaderName::from_static("impersonate-group");
pub(super) const UID: HeaderName = HeaderName::from_static("impersonate-uid");
pub(super) const AUDIT_ID: HeaderName = HeaderName::from_static("audit-id");
pub(super) const IMPERSONATE_PREFIX: &str = "impersonate-";
/// Key in the user's `extra` that names the real user behind `--as`.
const EXTRA_IMPERSONATOR: &str = "gatepass.dev/impersonator";
/// Key in `extra` that names the program that received a delegation, and the delegation's scope.
/// The chart's admission policy reads it.
const EXTRA_DELEGATION: &str = "gatepass.dev/lent";
/// Key in `extra` that records the user's sudo role and the reason for it.
const EXTRA_SUDO: &str = "gatepass.dev/sudo";

/// Hop-by-hop headers (RFC 9110 section 7.6.1).
static HOP_BY_HOP: [HeaderName; 6] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    TE,
    TRAILER,
    TRANSFER_ENCODING,
    UPGRADE,
];
/// Other headers that are not forwarded. A client must not choose its identity, source address or
/// audit ID.
const DROPPED: [&str; 8] = [
    "audit-id",
    "authorization",
    "cookie",
    "dpop",
    "expect",
    "forwarded",
    "host",
    "x-real-ip",
];
const DROPPED_PREFIXES: [&str; 4] = [IMPERSONATE_PREFIX, "proxy-", "x-forwarded-", "x-remote-"];
/// A WebSocket client may send a bearer token as a subprotocol name (k8s.io/apiserver
/// `websocket/protocol.go`).
const TOKEN_PROTOCOL_PREFIX: &str = "base64url.bearer.authorization.k8s.io.";

/// Removes the headers that must not be forwarded, and adds the impersonation headers and the
/// client's address.
pub(super) fn rewrite(headers: &mut HeaderMap, identity: HeaderMap, remote: SocketAddr) {
    filter_request(headers);

    // Grow only once. The address, `Host` and the issuer's token are added too.
    headers.reserve(identity.len() + 3);
    // For the API server's audit log.
    let address = HeaderValue::from_str(&remote.ip().to_string());
    headers.insert("x-forwarded-for", address.expect("an IP address is ASCII"));
    headers.extend(identity);
}

pub(super) fn has_impersonation(headers: &HeaderMap) -> bool {
    headers
        .keys()
        .any(|name| name.as_str().starts_with(IMPERSONATE_PREFIX))
}

/// Rejects a WebSocket or SPDY handshake whose `Upgrade` header a proxy has removed. The API server
/// would reject it too, but with an error that does not mention the proxy.
pub(super) fn check_upgrade(headers: &HeaderMap) -> Result<(), Rejection> {
    let is_handshake = headers.contains_key(SEC_WEBSOCKET_KEY)
        || headers.contains_key("x-stream-protocol-version");
    if is_handshake && !headers.contains_key(UPGRADE) {
        return Err(Rejection::bad_request(
            "a proxy removed the Upgrade header, which exec, attach, cp and port-forward need; run \
             `kubectl gatepass doctor`",
        ));
    }
    Ok(())
}

/// The `Sec-WebSocket-Accept` value for a handshake (RFC 6455 section 4.2.2), or `None` if the
/// request has no key.
pub fn websocket_accept(request: &HeaderMap) -> Option<HeaderValue> {
    const GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";
    let key = request.get(SEC_WEBSOCKET_KEY)?.as_bytes();
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key, GUID].concat());
    Some(
        BASE64
            .encode(hash.as_ref())
            .try_into()
            .expect("base64 is ASCII"),
    )
}

fn filter_request(headers: &mut HeaderMap) {
    let upgrade = headers.get(UPGRADE).cloned();
    let connection_options: Vec<HeaderName> = list_items(headers, CONNECTION)
        .filter_map(|name| name.parse().ok())
        .collect();
    let is_dropped = |name: &HeaderName| {
        connection_options.contains(name)
            || HOP_BY_HOP.contains(name)
            || DROPPED.contains(&name.as_str())
            || DROPPED_PREFIXES
                .iter()
                .any(|prefix| name.as_str().starts_with(prefix))
    };

    let dropped: Vec<HeaderName> = headers
        .keys()
        .filter(|name| is_dropped(name))
        .cloned()
        .collect();
    for name in dropped {
        headers.remove(name);
    }

    if let Some(protocol) = upgrade {
        headers.insert(UPGRADE, protocol.clone());
        headers.insert(CONNECTION, HeaderValue::from_static("upgrade"));
    }

    remove_token_protocols(headers);
}

fn remove_token_protocols(headers: &mut HeaderMap) {
    let subprotocols: Vec<&str> = list_items(headers, SEC_WEBSOCKET_PROTOCOL)
        .filter(|name| !name.starts_with(TOKEN_PROTOCOL_PREFIX))
        .collect();

    if let Ok(subprotocols) = HeaderValue::from_str(&subprotocols.join(", "))
        && !subprotocols.is_empty()
    {
        headers.insert(SEC_WEBSOCKET_PROTOCOL, subprotocols);
    } else {
        headers.remove(SEC_WEBSOCKET_PROTOCOL);
    }
}

/// The items of a comma-separated header, which may be repeated.
fn list_items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &str> {
    headers
        .get_all(name)
        .into_iter()
        .filter_map(|value| value.to_str().ok())
        .flat_map(|value| value.split(','))
        .map(str::trim)
}

/// Removes hop-by-hop headers from the API server's response.
pub(super) fn filter_response(headers: &mut HeaderMap) {
    for name in &HOP_BY_HOP {
        headers.remove(name);
    }

    // These values do not repeat for long. Keep them out of HTTP/2's compression table, which is
    // searched for every response.
    for name in [AUDIT_ID, DATE] {
        if let Some(value) = headers.get_mut(name) {
            value.set_sensitive(true);
        }
    }
}

pub(super) fn for_user(credential: &GatewayCredential) -> Result<HeaderMap, Rejection> {
    let login = match credential.origin() {
        Origin::Login(login) => login,
        Origin::Emergency(_) => return for_break_glass(credential),
    };

    let user = credential.identity();
    let mut headers = identity_headers(&user.username, &user.uid, &user.groups)?;
    add_extra(
        &mut headers,
        EXTRA_CREDENTIAL_ID,
        credential.credential_id(),
    )?;
    add_extra(&mut headers, EXTRA_SESSION, &login.marker)?;

    if let Some(delegation) = credential.delegation() {
        add_extra(
            &mut headers,
            EXTRA_DELEGATION,
            &delegation::describe(delegation),
        )?;
    }
    if let Some(elevation) = credential.elevation() {
        headers.append(GROUP, attribute_value(&elevation.group())?);
        add_sudo_extra(&mut headers, elevation)?;
    }

    for (key, values) in &user.extra {
        for value in values {
            add_extra(&mut headers, key, value)?;
        }
    }
    Ok(headers)
}

/// Returns the headers that impersonate a break-glass user. This is the only function that allows a
/// reserved username: [`identity_headers`] rejects reserved names for every other credential, and
/// for `--as`.
fn for_break_glass(credential: &GatewayCredential) -> Result<HeaderMap, Rejection> {
    let mut headers = HeaderMap::new();
    headers.insert(USER, attribute_value(&credential.identity().username)?);
    headers.insert(GROUP, HeaderValue::from_static(BREAK_GLASS_GROUP));
    add_extra(
        &mut headers,
        EXTRA_CREDENTIAL_ID,
        credential.credential_id(),
    )?;
    Ok(headers)
}

/// Returns the impersonation headers for a request that uses `--as`.
pub(super) fn for_impersonation(
    user: &str,
    uid: &str,
    groups: &[String],
    credential: &GatewayCredential,
) -> Result<HeaderMap, Rejection> {
    // The API server adds this group to every impersonated user, so it need not be sent. All other
    // `system:` groups stay reserved.
    let mut groups = groups.to_vec();
    groups.retain(|group| group != "system:authenticated");

    let mut headers = identity_headers(user, uid, &groups)?;
    add_extra(
        &mut headers,
        EXTRA_CREDENTIAL_ID,
        credential.credential_id(),
    )?;
    add_extra(
        &mut headers,
        EXTRA_IMPERSONATOR,
        &credential.identity().username,
    )?;
    if let Some(elevation) = credential.elevation() {
        add_sudo_extra(&mut headers, elevation)?;
    }
    Ok(headers)
}

fn add_sudo_extra(headers: &mut HeaderMap, sudo: &Elevation) -> Result<(), Rejection> {
    let value = format!("{}, request {}: {}", sudo.role, sudo.request, sudo.reason);
    add_extra(headers, EXTRA_SUDO, &value)
}

/// Adds a sudo hint to a `Forbidden` response if the user may request a role. kubectl prints
/// warnings with code 299.
pub(super) fn add_sudo_hint(
    response: &mut HeaderMap,
    credential: &GatewayCredential,
    roles: &Roles,
) {
    let roles: Vec<_> = roles
        .available_to(&credential.identity().groups)
        .map(|role| &*role.name)
        .collect();
    let may_request = credential
        .login()
        .is_some_and(|login| login.scope.is_none() && !login.is_workload);
    if roles.is_empty() || !may_request {
        return;
    }

    let role_flag = match roles.len() {
        1 => String::new(),
        _ => format!("--role {} ", roles.join("|")),
    };
    let warning = format!(
        "299 - \"Gatepass: you can request more permissions: {SUDO_COMMAND}{role_flag}--reason WHY \
         -- kubectl ...\""
    );
    response.append(WARNING, warning.try_into().expect("role names are ASCII"));
}

fn identity_headers(user: &str, uid: &str, groups: &[String]) -> Result<HeaderMap, Rejection> {
    let mut headers = HeaderMap::new();
    headers.insert(USER, name_header_value(user)?);
    if !uid.is_empty() {
        headers.insert(UID, name_header_value(uid)?);
    }
    for group in groups {
        headers.append(GROUP, name_header_value(group)?);
    }
    Ok(headers)
}

/// Converts a username, UID or group to a header value. Rejects leading and trailing whitespace,
/// because HTTP would strip it and so change the name. Also rejects an empty name, because without
/// a username the request would run with the issuer's own permissions.
fn name_header_value(name: &str) -> Result<HeaderValue, Rejection> {
    if let Some(prefix) = reserved_prefix(name) {
        return Err(Rejection::reserved_name(name, prefix));
    }

    let is_valid = !name.is_empty() && name.trim() == name;
    match HeaderValue::from_bytes(name.as_bytes()) {
        Ok(value) if is_valid => Ok(value),
        _ => Err(Rejection::bad_request(
            "a username, UID or group is empty, has leading or trailing whitespace, or contains a \
             control character",
        )),
    }
}

fn add_extra(headers: &mut HeaderMap, key: &str, value: &str) -> Result<(), Rejection> {
    let name = format!("{IMPERSONATE_PREFIX}extra-{}", key.replace('/', "%2f"));
    let name = HeaderName::try_from(name).expect("extra keys are valid header names");
    headers.append(name, attribute_value(value)?);
    Ok(())
}

fn attribute_value(value: &str) -> Result<HeaderValue, Rejection> {
    let value = HeaderValue::from_bytes(value.as_bytes());
    value.map_err(|_| Rejection::bad_request("a user attribute contains a control character"))
}
