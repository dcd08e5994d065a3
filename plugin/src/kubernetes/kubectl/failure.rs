//! Tells why kubectl failed. Its exit code is always 1, so only its messages say that.

use gatepass_api::Code;
use gatepass_api::gateway::{MESSAGE_PREFIX, SUDO_COMMAND};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    NotInstalled,
    UnknownFlag,
    /// The kuberc's policy does not let kubectl run the credential plugin.
    PluginNotAllowed,
    /// The credential plugin is missing, or has printed its own error.
    PluginFailed,
    UntrustedServer,
    Unreachable,
    Timeout,
    /// The server responds, but cannot serve requests.
    Unavailable,
    /// A 401.
    Unauthorized {
        is_from_gateway: bool,
    },
    /// The gateway or the issuer's webhook refused the request, regardless of RBAC.
    Refused,
    Forbidden,
    /// RBAC does not allow a non-resource URL.
    ForbiddenPath,
    NotFound,
    /// The cluster lacks the resource type. `auth whoami` also says this after any 403.
    UnknownResource,
    Other,
}

impl Failure {
    /// The first match decides, because an error can quote its cause: kubectl reports a failed
    /// plugin as a failed connection, and a server's error may describe the server's own network.
    ///
    /// Only markers and kubectl's words are matched, so that our sentences can be reworded.
    pub(crate) fn classify(stderr: &str) -> Self {
        // The gateway adds this warning to a 403 of RBAC, so its prefix does not mark a refusal.
        let suggests_sudo = |line: &str| line.contains("Warning:") && line.contains(SUDO_COMMAND);
        let lines = stderr.split_inclusive('\n');
        let stderr: String = lines.filter(|line| !suggests_sudo(line)).collect();

        let is_from_gateway = stderr.contains(MESSAGE_PREFIX);
        let stale_revocations = Code::RevocationViewStale.to_string();
        let phrases: &[(Self, &[&str])] = &[
            (
                Self::Unavailable,
                &[
                    "Error from server (ServiceUnavailable)",
                    "Error from server (InternalError)",
                    "Error from server (Timeout)",
                    &stale_revocations,
                ],
            ),
            (
                Self::Unauthorized { is_from_gateway },
                &[
                    "You must be logged in to the server",
                    "the server has asked for the client to provide credentials",
                    "(Unauthorized)",
                ],
            ),
            (Self::NotFound, &["Error from server (NotFound)"]),
            (Self::Refused, &[MESSAGE_PREFIX]),
            (Self::ForbiddenPath, &["cannot get path"]),
            (Self::Forbidden, &["Error from server (Forbidden)"]),
            (
                Self::PluginNotAllowed,
                &[
                    "not permitted by the credential plugin allowlist",
                    "not allowed: policy set to",
                ],
            ),
            (Self::UnknownFlag, &["unknown flag: "]),
            (Self::PluginFailed, &["getting credentials: "]),
            (Self::UntrustedServer, &["x509: "]),
            (
                Self::Timeout,
                &["context deadline exceeded", "Client.Timeout"],
            ),
            (
                Self::Unreachable,
                &[
                    "Unable to connect to the server",
                    "The connection to the server",
                    "dial tcp",
                    "TLS handshake timeout",
                ],
            ),
            (
                Self::UnknownResource,
                &[
                    "doesn't have a resource type",
                    "no matches for kind",
                    "API is not enabled",
                ],
            ),
        ];

        phrases
            .iter()
            .find(|(_, phrases)| phrases.iter().any(|phrase| stderr.contains(phrase)))
            .map_or(Self::Other, |(failure, _)| *failure)
    }

    pub(crate) fn is_unauthorized(self) -> bool {
        matches!(self, Self::Unauthorized { .. })
    }

    pub(crate) fn may_be_outage(self) -> bool {
        matches!(
            self,
            Self::PluginFailed | Self::Unreachable | Self::Timeout | Self::Unavailable
        )
    }

    /// The next step, unless it depends on the command or kubectl's message already has one.
    pub(crate) fn hint(self) -> Option<&'static str> {
        Some(match self {
            Self::NotInstalled => "install kubectl in a directory of PATH",
            Self::UnknownFlag => "upgrade kubectl",
            Self::PluginNotAllowed => {
                "allow the credential plugin in your kuberc (~/.kube/kuberc); `kubectl gatepass \
                 setup` adds kubectl-gatepass to an allowlist"
            }
            Self::UntrustedServer => {
                "check the CA in the kubeconfig; to repair a Gatepass entry, run `kubectl gatepass \
                 setup` again"
            }
            Self::Unreachable => {
                "check your network, VPN and proxy variables, and the server in the kubeconfig"
            }
            Self::Timeout => {
                "try again; if it still times out, check your network and VPN, and ask your \
                 platform team whether the cluster is overloaded"
            }
            Self::Unavailable => {
                "try again; if it still fails, ask your platform team to check the API server and \
                 the issuer"
            }
            Self::PluginFailed
            | Self::Unauthorized { .. }
            | Self::Refused
            | Self::Forbidden
            | Self::ForbiddenPath
            | Self::NotFound
            | Self::UnknownResource
            | Self::Other => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_responses_of_the_server() {
        for (stderr, expected) in [
            (
                r#"Error from server (Forbidden): roles is forbidden: User "alice" cannot list"#,
                Failure::Forbidden,
            ),
            (
                "Warning: Gatepass: you can request more permissions: kubectl gatepass sudo \
                 --reason WHY\nError from server (Forbidden): roles is forbidden",
                Failure::Forbidden,
            ),
            (
                r#"Error from server (Forbidden): forbidden: User "alice" cannot get path "/v1""#,
                Failure::ForbiddenPath,
            ),
            (
                "Error from server (Forbidden): Gatepass: access was revoked",
                Failure::Refused,
            ),
            (
                r#"Error from server (NotFound): clusterroles "gone" not found"#,
                Failure::NotFound,
            ),
            (
                "Error from server (ServiceUnavailable): Gatepass: the API server is not \
                 responding",
                Failure::Unavailable,
            ),
            (
                "Error from server (InternalError): failed calling webhook: x509: certificate \
                 signed by unknown authority",
                Failure::Unavailable,
            ),
            (
                "error: You must be logged in to the server (Unauthorized)",
                Failure::Unauthorized {
                    is_from_gateway: false,
                },
            ),
            (
                "error: You must be logged in to the server (Gatepass: the token has expired)",
                Failure::Unauthorized {
                    is_from_gateway: true,
                },
            ),
            (
                r#"error: the server doesn't have a resource type "revocations""#,
                Failure::UnknownResource,
            ),
        ] {
            assert_eq!(Failure::classify(stderr), expected, "{stderr}");
        }
    }

    #[test]
    fn classifies_a_failed_connection_by_its_cause() {
        for (cause, expected) in [
            (
                "getting credentials: plugin path \"/bin/kubectl-gatepass\" is not permitted by \
                 the credential plugin allowlist",
                Failure::PluginNotAllowed,
            ),
            (
                r#"getting credentials: plugin "kubelogin" not allowed: policy set to "DenyAll""#,
                Failure::PluginNotAllowed,
            ),
            (
                "getting credentials: exec: executable kubectl-gatepass not found",
                Failure::PluginFailed,
            ),
            (
                "tls: failed to verify certificate: x509: certificate signed by unknown authority",
                Failure::UntrustedServer,
            ),
            ("context deadline exceeded", Failure::Timeout),
            ("dial tcp: lookup prod: no such host", Failure::Unreachable),
        ] {
            let stderr = format!("Unable to connect to the server: {cause}");
            assert_eq!(Failure::classify(&stderr), expected, "{stderr}");
        }
    }

    #[test]
    fn failed_plugin_means_an_outage_only_if_revocations_are_stale() {
        for (code, expected) in [
            ("revocation_view_stale", Failure::Unavailable),
            ("idp_unavailable", Failure::PluginFailed),
        ] {
            let stderr = format!(
                "kubectl-gatepass: the issuer is temporarily unable to issue credentials ({code}, \
                 request 1)\nUnable to connect to the server: getting credentials: exec: \
                 executable kubectl-gatepass failed with exit code 1"
            );
            assert_eq!(Failure::classify(&stderr), expected, "{stderr}");
        }
    }
}
