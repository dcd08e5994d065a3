//! Describes a failed call to the API server.

use gatepass_transport::https::error_chain;

/// The API server's message, or the error with all its causes.
pub fn error_message(error: &kube::Error) -> String {
    match error {
        kube::Error::Api(status) => status.message.clone(),
        other => error_chain(other),
    }
}
