//! Makes one attempt to deliver a notification to the webhook.
//!
//! The URL is a secret. A [`SendFailure`] therefore holds neither the HTTP client's error, which
//! quotes the URL, nor the response body, which may echo it.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::hmac;
use data_encoding::BASE64;
use gatepass_core::timestamp::Timestamp;
use gatepass_transport::https::{self, root_cause};
use reqwest::header::{CONTENT_TYPE, HeaderMap, RETRY_AFTER};
use reqwest::{Response, StatusCode};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;
use tower::BoxError;
use url::Url;

use super::format;
use super::message::Message;
use crate::config::{NotificationFormat, Notifications};

/// A Teams connector reports errors, including rate limiting, in a 200 response with this text and
/// the actual status.
const TEAMS_ERROR: &str = "Microsoft Teams endpoint returned HTTP error ";

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SendFailure {
    #[error("{0}")]
    Misconfigured(String),
    #[error("no response from the webhook: {0}")]
    NoResponse(String),
    #[error("the webhook responded with {status}")]
    Status {
        status: StatusCode,
        retry_after: Option<Duration>,
    },
}

impl SendFailure {
    /// Whether a later attempt may succeed. A configuration error is temporary, because the kubelet
    /// may not have mounted the Secret yet.
    pub(super) fn is_temporary(&self) -> bool {
        match self {
            Self::Misconfigured(_) | Self::NoResponse(_) => true,
            Self::Status { status, .. } => {
                status.is_server_error() || matches!(status.as_u16(), 408 | 429)
            }
        }
    }

    pub(super) fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Status { retry_after, .. } => *retry_after,
            Self::Misconfigured(_) | Self::NoResponse(_) => None,
        }
    }
}

/// Posts a message, with the client's timeout and without following redirects.
pub(super) async fn post(
    webhook: Arc<Notifications>,
    message: &Message,
    now: Timestamp,
) -> Result<(), SendFailure> {
    let format = webhook.format;
    // Loading the secrets and building the client both read files, so they run on a blocking
    // thread.
    let prepared = tokio::task::spawn_blocking(move || {
        let secrets = webhook.read_secrets()?;
        Ok::<_, BoxError>((
            secrets,
            https::client(webhook.certificate_authority.as_deref())?,
        ))
    });
    let prepared = prepared.await.unwrap_or_else(|error| Err(error.into()));
    let (secrets, client) =
        prepared.map_err(|error| SendFailure::Misconfigured(error.to_string()))?;

    let url = secrets.url.expose();
    let body = format::body(message, format);
    let mut request = client.post(url).header(CONTENT_TYPE, "application/json");
    if let Some(key) = &secrets.signing_key {
        request = request
            .header("webhook-id", &message.id)
            .header("webhook-timestamp", now.to_unix())
            .header("webhook-signature", signature(key, &message.id, now, &body));
    }
    let response = request.body(body).send().await;
    let response = response.map_err(|error| no_response(&error.without_url(), url))?;
    let retry_after = retry_after(response.headers(), now);
    match effective_status(response, format).await {
        status if status.is_success() => Ok(()),
        status => Err(SendFailure::Status {
            status,
            retry_after,
        }),
    }
}

/// See
/// <https://github.com/standard-webhooks/standard-webhooks/blob/main/spec/standard-webhooks.md#signature-scheme>.
fn signature(key: &hmac::Key, id: &str, now: Timestamp, body: &str) -> String {
    let tag = hmac::sign(key, format!("{id}.{}.{body}", now.to_unix()).as_bytes());
    format!("v1,{}", BASE64.encode(tag.as_ref()))
}

/// Converts a connection error, and removes the webhook's hostname from it. TLS errors quote the
/// hostname, and some services put the webhook's secret in the hostname.
fn no_response(error: &(dyn Error + 'static), url: &str) -> SendFailure {
    let cause = root_cause(error).to_string();
    SendFailure::NoResponse(
        match Url::parse(url).ok().as_ref().and_then(Url::host_str) {
            Some(host) => cause.replace(host, "HOST"),
            None => cause,
        },
    )
}

/// Returns the response's status, or the status that a Teams connector reports in the body.
async fn effective_status(mut response: Response, format: NotificationFormat) -> StatusCode {
    if format == NotificationFormat::Teams
        && let Ok(Some(first_chunk)) = response.chunk().await
        && let Some((_, rest)) = String::from_utf8_lossy(&first_chunk).split_once(TEAMS_ERROR)
        && let Some(status) = rest.get(..3).and_then(|code| code.parse().ok())
    {
        return status;
    }
    response.status()
}

/// Parses `Retry-After`, which is either a number of seconds or a date.
fn retry_after(headers: &HeaderMap, now: Timestamp) -> Option<Duration> {
    let value = headers.get(RETRY_AFTER)?.to_str().ok()?;
    let seconds_until_date = || {
        let date = OffsetDateTime::parse(value, &Rfc2822).ok()?;
        u64::try_from(date.unix_timestamp() - now.to_unix()).ok()
    };
    value
        .parse()
        .ok()
        .or_else(seconds_until_date)
        .map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use std::io;

    use super::*;
    use crate::routes::tests::NOW;

    #[test]
    fn parses_both_forms_of_retry_after() {
        for (value, seconds) in [
            ("30", Some(30)),
            ("Mon, 21 Sep 2026 14:14:00 GMT", Some(40)),
            ("Mon, 21 Sep 2026 14:00:00 GMT", None),
            ("-1", None),
            ("soon", None),
        ] {
            let headers = HeaderMap::from_iter([(RETRY_AFTER, value.parse().unwrap())]);
            assert_eq!(
                retry_after(&headers, NOW),
                seconds.map(Duration::from_secs),
                "{value}"
            );
        }
    }

    #[test]
    fn removes_hostname_from_errors() {
        let error = io::Error::other("not valid for s3cret.chat.test");
        assert_eq!(
            no_response(&error, "https://S3cret.chat.test/hook"),
            SendFailure::NoResponse("not valid for HOST".into())
        );
    }

    #[tokio::test]
    async fn finds_teams_error_in_successful_response() {
        for (body, expected) in [
            (
                format!(
                    "Webhook message delivery failed with error: {TEAMS_ERROR}429 with ContextId"
                ),
                429,
            ),
            ("1".to_owned(), 200),
        ] {
            let response = hyper::Response::new(body).into();
            assert_eq!(
                effective_status(response, NotificationFormat::Teams).await,
                expected
            );
        }
    }
}
