//! Chooses which parts of a credential the calling program receives.
//!
//! client-go sends a token and a certificate together. It closes its connections when the
//! certificate changes, so the plugin keeps returning the session's first certificate and renews
//! only the token. Most other clients send only a certificate or only a token, so they receive
//! either the current certificate or a bearer token.

use gatepass_api::gateway::BearerTokens;
use gatepass_client::auth::context::Purpose;
use gatepass_client::auth::credential::Credential;
use gatepass_client::error::CommandError;
use gatepass_client::exec_credential::{ExecCredential, ServerKind};

use crate::cli::CredentialForm;

/// The program that receives the credential, and the server that it connects to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Recipient {
    pub(super) server: ServerKind,
    pub(super) is_client_go: bool,
    /// Whether the kubeconfig's user entry has `--gateway`, or the equivalent environment variable.
    /// Without it, the default is to return both the token and the certificate, which works
    /// whether or not the server is the gateway.
    pub(super) declares_gateway: bool,
    /// The value of `--credential`.
    pub(super) requested: Option<CredentialForm>,
}

/// Why `--credential token` cannot be satisfied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum BearerTokenError {
    #[error("--credential token is set, but the issuer did not issue a bearer token")]
    NotIssued,
    #[error("--credential token is set, but this context does not connect to the Gatepass gateway")]
    NotGateway,
}

impl CommandError for BearerTokenError {
    fn hint(&self) -> Option<String> {
        let hint = match self {
            Self::NotIssued => {
                "remove --credential token from the kubeconfig; or ask your platform team to set \
                 gateway.bearerTokens, then run: kubectl gatepass login"
            }
            Self::NotGateway => "remove --credential token from the kubeconfig",
        };
        Some(hint.into())
    }
}

impl Recipient {
    pub(super) fn purpose(self) -> Purpose {
        if self.declares_gateway && !self.is_client_go {
            return Purpose::Library;
        }
        Purpose::Command
    }

    /// The parts of `credential` to print.
    pub(super) fn select(self, credential: Credential) -> Result<ExecCredential, BearerTokenError> {
        match self
            .requested
            .unwrap_or_else(|| self.default_form(&credential))
        {
            CredentialForm::Both => Ok(credential.into_exec_credential(self.server)),
            CredentialForm::Certificate => Ok(credential.into_exec_credential(ServerKind::Api)),
            // Do not send a bearer token to a server that is known not to be the gateway. That
            // server could replay it at the gateway.
            CredentialForm::Token if self.server == ServerKind::Api => {
                Err(BearerTokenError::NotGateway)
            }
            CredentialForm::Token => {
                let token = credential.bearer_token.as_ref();
                let token = token.ok_or(BearerTokenError::NotIssued)?;
                Ok(ExecCredential::bearer(token, credential.expires()))
            }
        }
    }

    fn default_form(self, credential: &Credential) -> CredentialForm {
        if !self.declares_gateway {
            return CredentialForm::Both;
        }
        let Some(gateway) = &credential.gateway else {
            return CredentialForm::Both;
        };

        let needs_token = !self.is_client_go || gateway.bearer_tokens == BearerTokens::Always;
        if needs_token && credential.bearer_token.is_some() && self.server == ServerKind::Gateway {
            CredentialForm::Token
        } else if !self.is_client_go && gateway.certificate_alone {
            CredentialForm::Certificate
        } else {
            CredentialForm::Both
        }
    }
}

#[cfg(test)]
mod tests {
    use gatepass_api::gateway::Authentication;
    use gatepass_api::{CertificateResponse, Token};
    use gatepass_client::auth::credential::Origin;
    use gatepass_client::testing::fixtures::{issuer_response, test_credential};
    use time::OffsetDateTime;

    use super::*;

    const CLIENT_GO: Recipient = Recipient {
        server: ServerKind::Gateway,
        is_client_go: true,
        declares_gateway: true,
        requested: None,
    };
    const LIBRARY: Recipient = Recipient {
        is_client_go: false,
        ..CLIENT_GO
    };
    const MODES: [BearerTokens; 3] = [
        BearerTokens::Off,
        BearerTokens::WhenNeeded,
        BearerTokens::Always,
    ];

    /// Returns a credential that has been renewed once.
    fn renewed_credential(gateway: Option<Authentication>) -> Credential {
        let issue = |certificate: &str| {
            let response = CertificateResponse {
                certificate: certificate.into(),
                pass: Some("bound".into()),
                ..issuer_response("alice")
            };
            test_credential(response, OffsetDateTime::UNIX_EPOCH)
        };
        let mut credential = issue("current").with_origin(Origin::Job, Some(issue("first")));
        let has_token = gateway
            .as_ref()
            .is_some_and(|gateway| gateway.bearer_tokens.allows(false));
        credential.bearer_token = has_token.then(|| Token::new("bearer".into()));
        credential.gateway = gateway;
        Credential::read(&credential.write()).unwrap()
    }

    fn credential_for_mode(mode: BearerTokens) -> Credential {
        renewed_credential(Some(Authentication::new(true, mode)))
    }

    /// The certificate, key and token that are printed.
    fn printed_parts(recipient: Recipient, credential: Credential) -> String {
        let output = recipient.select(credential).unwrap();
        let token = output.token.unwrap_or_default();
        let identity = output
            .identity
            .map(|identity| format!("{} {}", identity.certificate, *identity.key));
        format!("{} {token}", identity.unwrap_or_default())
            .trim()
            .into()
    }

    #[test]
    fn client_go_gets_bearer_token_only_if_forced() {
        let printed = MODES.map(|mode| printed_parts(CLIENT_GO, credential_for_mode(mode)));
        assert_eq!(printed, ["first key bound", "first key bound", "bearer"]);
    }

    #[test]
    fn libraries_get_certificate_or_bearer_token() {
        let printed = MODES.map(|mode| printed_parts(LIBRARY, credential_for_mode(mode)));
        assert_eq!(printed, ["current key", "bearer", "bearer"]);
    }

    #[test]
    fn keeps_both_parts_without_gateway_flag() {
        for (recipient, mode) in [CLIENT_GO, LIBRARY]
            .into_iter()
            .flat_map(|recipient| MODES.map(|mode| (recipient, mode)))
        {
            let recipient = Recipient {
                declares_gateway: false,
                ..recipient
            };
            assert_eq!(
                printed_parts(recipient, credential_for_mode(mode)),
                "first key bound"
            );
        }
    }

    #[test]
    fn keeps_token_if_gateway_requires_it() {
        for gateway in [None, Some(Authentication::default())] {
            assert_eq!(
                printed_parts(LIBRARY, renewed_credential(gateway)),
                "first key bound"
            );
        }
    }

    #[test]
    fn other_servers_get_no_bearer_token() {
        let parts_for = |server, recipient| {
            printed_parts(
                Recipient {
                    server,
                    ..recipient
                },
                credential_for_mode(BearerTokens::Always),
            )
        };
        assert_eq!(parts_for(ServerKind::Api, CLIENT_GO), "current key");
        assert_eq!(parts_for(ServerKind::Api, LIBRARY), "current key");
        assert_eq!(
            parts_for(ServerKind::Unknown, CLIENT_GO),
            "current key bound"
        );
        assert_eq!(parts_for(ServerKind::Unknown, LIBRARY), "current key");
    }

    #[test]
    fn credential_flag_overrides_default() {
        for recipient in [CLIENT_GO, LIBRARY] {
            for (form, expected) in [
                (CredentialForm::Both, "first key bound"),
                (CredentialForm::Certificate, "current key"),
                (CredentialForm::Token, "bearer"),
            ] {
                let recipient = Recipient {
                    requested: Some(form),
                    ..recipient
                };
                assert_eq!(
                    printed_parts(recipient, credential_for_mode(BearerTokens::WhenNeeded)),
                    expected
                );
            }
        }
    }

    #[test]
    fn rejects_unavailable_bearer_token() {
        let request = |server, mode| {
            let recipient = Recipient {
                server,
                requested: Some(CredentialForm::Token),
                ..LIBRARY
            };
            recipient.select(credential_for_mode(mode)).err()
        };
        assert_eq!(
            request(ServerKind::Gateway, BearerTokens::Off),
            Some(BearerTokenError::NotIssued)
        );
        assert_eq!(
            request(ServerKind::Api, BearerTokens::Always),
            Some(BearerTokenError::NotGateway)
        );
    }
}
