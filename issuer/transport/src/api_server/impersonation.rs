//! The headers for `as`, `as-uid`, `as-groups` and `as-user-extra` of a kubeconfig's user.
//!
//! kube's layer for these refuses values that are not ASCII. It also adds them to a request that
//! already names a user, which would give every user of the gateway the issuer's groups.

use std::sync::Arc;

use axum::http::{self, HeaderMap, HeaderName, HeaderValue, Request};
use kube::config::AuthInfo;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

const ESCAPED_IN_KEYS: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

#[derive(Clone, Default)]
pub(super) struct ImpersonationHeaders(Arc<HeaderMap>);

impl ImpersonationHeaders {
    pub(super) fn new(user: &AuthInfo) -> Result<Self, kube::Error> {
        let headers = headers(user).map_err(kube::Error::HttpError)?;
        Ok(Self(Arc::new(headers)))
    }

    /// Like client-go, leaves a request unchanged if it already impersonates a user.
    pub(super) fn add_to<B>(&self, mut request: Request<B>) -> Request<B> {
        if !request.headers().contains_key("impersonate-user") {
            request.headers_mut().extend(HeaderMap::clone(&self.0));
        }
        request
    }
}

fn headers(user: &AuthInfo) -> http::Result<HeaderMap> {
    let mut headers = HeaderMap::new();
    let mut add = |attribute: &str, values: &[String]| -> http::Result<()> {
        let name = HeaderName::try_from(format!("impersonate-{attribute}"))?;
        for value in values {
            headers.append(&name, HeaderValue::from_bytes(value.as_bytes())?);
        }
        Ok(())
    };

    let groups = user.impersonate_groups.as_deref().unwrap_or_default();
    add("user", user.impersonate.as_slice())?;
    add("uid", user.impersonate_uid.as_slice())?;
    add("group", groups)?;
    for (key, values) in user.impersonate_user_extra.iter().flatten() {
        let key = utf8_percent_encode(key, ESCAPED_IN_KEYS);
        add(&format!("extra-{key}"), values)?;
    }

    Ok(headers)
}
