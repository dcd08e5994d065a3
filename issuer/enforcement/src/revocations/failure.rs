//! Explains why the revocations cannot be read, to operators and to users.

use std::time::Duration;

use tokio::time::Instant;

use crate::kubernetes::failure::error_message;

/// How long the same API server error must persist before it is logged. The API server briefly
/// rejects all requests while it starts or installs a CRD.
const LOG_DELAY: Duration = Duration::from_secs(5);

/// Logs that the revocations cannot be read, once for each cause, and that they can be again.
#[derive(Default)]
pub(super) struct FailureLog {
    /// The remedy for the current error, and when that error first occurred.
    error: Option<(&'static str, Instant)>,
    /// The last remedy that was logged, or `None` while healthy.
    logged_remedy: Option<&'static str>,
}

impl FailureLog {
    /// Logs an error, unless its remedy was the last one logged. An API server error must first
    /// persist for [`LOG_DELAY`].
    pub(super) fn record(&mut self, error: &kube::Error) {
        let next = remedy(error);
        let is_api_error = matches!(error, kube::Error::Api(_));
        let now = Instant::now();
        let ongoing = self
            .error
            .filter(|(previous_remedy, _)| *previous_remedy == next);
        let (_, first_seen) = *self.error.insert(ongoing.unwrap_or((next, now)));
        if (!is_api_error || now - first_seen >= LOG_DELAY)
            && self.logged_remedy.replace(next) != Some(next)
        {
            tracing::error!(
                error = error_message(error),
                next,
                "the revocations cannot be read from the API server, so new revocations may not be \
                 enforced"
            );
        }
    }

    pub(super) fn clear(&mut self) {
        self.error = None;
        if self.logged_remedy.take().is_some() {
            tracing::info!("the revocations can be read from the API server again");
        }
    }
}

pub(super) fn timed_out() -> kube::Error {
    kube::Error::Service("timed out waiting for the API server to read from etcd".into())
}

/// Returns the operator's next step for an error.
pub(super) fn remedy(error: &kube::Error) -> &'static str {
    let code = match error {
        kube::Error::Api(status) => status.code,
        kube::Error::SerdeError(_) => {
            return "the response is malformed: check any proxy between the issuer and the API \
                    server";
        }
        _ => 0,
    };
    match code {
        401 => {
            "the API server rejected the issuer's credentials: check the service account or the \
             kubeconfig"
        }
        403 => {
            "restore the issuer's ClusterRole and its binding: see \
             docs/upgrades.md#upgrade-the-issuer"
        }
        404 => {
            "install the Revocation CRD: kubectl apply --server-side --force-conflicts -f \
             deploy/chart/crds"
        }
        _ => {
            "check that the API server and etcd are running, and that the issuer can reach the API \
             server; if requests time out, also look for very large Revocation objects"
        }
    }
}

/// The description of an error that the gateway shows to users.
pub(super) fn user_message(error: &kube::Error) -> &'static str {
    match error {
        kube::Error::Api(status) if status.code == 401 => {
            "the API server does not accept the issuer's own account"
        }
        kube::Error::Api(status) if status.code == 403 => {
            "the API server refuses to list revocations, because the issuer's ClusterRole or its \
             binding is missing or incomplete"
        }
        kube::Error::Api(status) if status.code == 404 => "the Revocation CRD is not installed",
        kube::Error::Api(_) => "the API server refuses to list revocations",
        kube::Error::SerdeError(_) => "the API server's response is malformed",
        _ => "the API server is not responding",
    }
}
