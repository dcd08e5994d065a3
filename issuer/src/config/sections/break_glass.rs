//! The `breakGlass` setting, which lists the kits whose certificates the gateway accepts. A kit is
//! the file that identifies a cluster or fleet, its break-glass holders and their keys.

use std::path::PathBuf;

use gatepass_break_glass::kit::{Kit, KitAlgorithm};
use serde::Deserialize;
use url::Url;

use crate::config::referenced_file::File;
use crate::config::{InvalidSetting, at_key};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BreakGlassKit {
    /// Path to the kit file from `kubectl gatepass break-glass init`. The kit must have been
    /// created for `cluster.url`, or for a fleet.
    pub kit: File,
    /// Set this to `cluster.url` to confirm that the kit is for this cluster. Needed only if the
    /// kit contains no issuer URL and was created for a server other than this gateway.
    pub issuer: Option<String>,
    /// Set this to `true` to accept a kit from `break-glass init --fleet`. Its holders can then
    /// sign for this cluster, as for every other cluster that accepts the kit.
    #[serde(default)]
    pub fleet: bool,
}

const NEW_KIT: &str = "create a kit for this cluster with `kubectl gatepass break-glass init`, or \
    add `--fleet NAME` to create one for several clusters";

/// The reason why a kit is rejected.
#[derive(Debug, thiserror::Error)]
enum KitError {
    #[error("{}: {}", .0.display(), .1)]
    Invalid(PathBuf, String),
    #[error("this break-glass kit is for the issuer {issuer}, not for {url}: {NEW_KIT}")]
    OtherIssuer { issuer: String, url: String },
    #[error(
        "this break-glass kit was created for the server {server}, without an issuer URL. If that \
         is another cluster's gateway or API server, {NEW_KIT}. Only if it is this cluster's API \
         server, confirm that by adding `issuer: {url}` to this entry"
    )]
    NoIssuer { server: String, url: String },
    #[error("this break-glass kit is for the gateway {server}, not for {url}: {NEW_KIT}")]
    OtherGateway { server: String, url: String },
    #[error(
        "this break-glass kit is for the fleet {0}: to give its holders emergency access to this \
         cluster too, add `fleet: true` to this entry"
    )]
    NoOptIn(String),
    #[error(
        "this break-glass kit is for the single cluster {0}: remove `fleet: true` from this entry, \
         or create a kit with `kubectl gatepass break-glass init --fleet NAME`"
    )]
    NotForFleet(String),
}

pub(in crate::config) fn require_gateway(
    entries: &[BreakGlassKit],
    has_gateway: bool,
) -> Result<(), InvalidSetting> {
    if !entries.is_empty() && !has_gateway {
        return Err(InvalidSetting::new(
            "breakGlass",
            "requires `gateway`. Without the gateway, remove this key and make the API servers \
             trust the kit: see docs/direct-mode.md#4-set-up-break-glass",
        ));
    }
    Ok(())
}

/// Verifies the kits. `url` is the issuer's own URL.
pub(in crate::config) fn verify_kits(
    entries: &[BreakGlassKit],
    url: &str,
) -> Result<Vec<Kit>, InvalidSetting> {
    let verify = |(position, entry): (usize, &BreakGlassKit)| {
        entry
            .verify(url)
            .map_err(at_key(format!("breakGlass[{position}]")))
    };
    entries.iter().enumerate().map(verify).collect()
}

impl BreakGlassKit {
    /// Parses the kit and checks that it is for the issuer at `url`. Without this check, a
    /// configuration that several clusters share would give one kit's holders emergency access to
    /// all of those clusters. A fleet kit is meant to do that, so the entry must opt in.
    fn verify(&self, url: &str) -> Result<Kit, KitError> {
        let kit = Kit::parse(&self.kit.text)
            .map_err(|error| KitError::Invalid(self.kit.path.clone(), error.to_string()))?;
        let payload = kit.payload();
        match (payload.fleet, self.fleet) {
            (true, false) => return Err(KitError::NoOptIn(payload.cluster.clone())),
            (false, true) => return Err(KitError::NotForFleet(payload.cluster.clone())),
            (true, true) | (false, false) => {}
        }

        let is_own_url = |candidate: &str| {
            Url::parse(candidate).is_ok_and(|candidate| Url::parse(url) == Ok(candidate))
        };
        let kit_issuer = kit.server().and_then(|server| server.issuer.as_ref());
        match (kit_issuer.or(self.issuer.as_ref()), kit.server()) {
            (Some(issuer), _) if !is_own_url(issuer) => Err(KitError::OtherIssuer {
                issuer: issuer.clone(),
                url: url.to_owned(),
            }),
            (None, Some(server)) if !is_own_url(&server.url) => {
                let (server, url) = (server.url.clone(), url.to_owned());
                Err(match kit.algorithm() {
                    KitAlgorithm::Ed25519 => KitError::NoIssuer { server, url },
                    // No API server accepts such a kit, so its server is another gateway. With
                    // `issuer`, one approval would open both clusters.
                    KitAlgorithm::EcdsaP384 => KitError::OtherGateway { server, url },
                })
            }
            _ => Ok(kit),
        }
    }
}

#[cfg(test)]
mod tests {
    use fakes::quorum::Quorum;
    use gatepass_break_glass::kit::{SYSTEM_CAS, Server};

    use super::*;

    const THIS_ISSUER: &str = "https://gatepass.example.com";
    const OTHER_ISSUER: &str = "https://other.example.com";
    const API_SERVER: &str = "https://api.example.com:6443";

    fn entry(server: &str, issuer: Option<&str>, confirmed_issuer: Option<&str>) -> BreakGlassKit {
        let mut kit = File::from(PathBuf::from("prod.kit"));
        *kit.text = Quorum::new(server, issuer).kit.file_contents();
        let issuer = confirmed_issuer.map(Into::into);
        BreakGlassKit {
            kit,
            issuer,
            fleet: false,
        }
    }

    #[test]
    fn fleet_kit_needs_opt_in() {
        let mut entry = entry(THIS_ISSUER, None, None);
        *entry.kit.text = Quorum::for_fleet().kit.file_contents();
        for issuer in [None, Some(THIS_ISSUER.into())] {
            entry.issuer = issuer;
            entry.fleet = false;
            assert!(matches!(
                entry.verify(THIS_ISSUER),
                Err(KitError::NoOptIn(_))
            ));
            entry.fleet = true;
            assert!(entry.verify(THIS_ISSUER).is_ok());
        }
        assert!(matches!(
            entry.verify(OTHER_ISSUER),
            Err(KitError::OtherIssuer { .. })
        ));
    }

    #[test]
    fn opt_in_needs_a_fleet_kit() {
        for server in [THIS_ISSUER, OTHER_ISSUER] {
            let entry = BreakGlassKit {
                fleet: true,
                ..entry(server, None, None)
            };
            assert!(matches!(
                entry.verify(THIS_ISSUER),
                Err(KitError::NotForFleet(_))
            ));
        }
    }

    #[test]
    fn accepts_kits_for_this_issuer() {
        let entries = [
            entry(THIS_ISSUER, None, None),
            entry("https://Gatepass.example.com:443/", None, None),
            entry(API_SERVER, Some(THIS_ISSUER), None),
            entry(API_SERVER, None, Some(THIS_ISSUER)),
        ];
        assert_eq!(verify_kits(&entries, THIS_ISSUER).unwrap().len(), 4);
        assert_eq!(
            require_gateway(&entries, false).unwrap_err().key.unwrap(),
            "breakGlass"
        );
    }

    fn entry_of_other_gateway(algorithm: KitAlgorithm) -> BreakGlassKit {
        let server = Server {
            url: OTHER_ISSUER.into(),
            ca: SYSTEM_CAS.into(),
            issuer: None,
        };
        let mut entry = entry(OTHER_ISSUER, None, None);
        *entry.kit.text = Quorum::generate(Some(server), algorithm)
            .kit
            .file_contents();
        entry
    }

    #[test]
    fn advises_a_new_kit_instead_of_another_gateways() {
        let refusal = |algorithm| {
            let entry = entry_of_other_gateway(algorithm);
            entry.verify(THIS_ISSUER).unwrap_err().to_string()
        };

        insta::assert_snapshot!(refusal(KitAlgorithm::EcdsaP384), @"this break-glass kit is for the gateway https://other.example.com, not for https://gatepass.example.com: create a kit for this cluster with `kubectl gatepass break-glass init`, or add `--fleet NAME` to create one for several clusters");
        insta::assert_snapshot!(refusal(KitAlgorithm::Ed25519), @"this break-glass kit was created for the server https://other.example.com, without an issuer URL. If that is another cluster's gateway or API server, create a kit for this cluster with `kubectl gatepass break-glass init`, or add `--fleet NAME` to create one for several clusters. Only if it is this cluster's API server, confirm that by adding `issuer: https://gatepass.example.com` to this entry");
    }

    #[test]
    fn accepts_another_gateways_kit_once_confirmed() {
        let entry = BreakGlassKit {
            issuer: Some(THIS_ISSUER.into()),
            ..entry_of_other_gateway(KitAlgorithm::EcdsaP384)
        };
        assert!(entry.verify(THIS_ISSUER).is_ok());
    }

    #[test]
    fn rejects_kit_for_another_issuer() {
        for entry in [
            entry(API_SERVER, Some(OTHER_ISSUER), None),
            entry(API_SERVER, Some(OTHER_ISSUER), Some(THIS_ISSUER)),
            entry(THIS_ISSUER, Some(OTHER_ISSUER), None),
            entry(API_SERVER, None, Some(OTHER_ISSUER)),
        ] {
            assert!(matches!(
                entry.verify(THIS_ISSUER),
                Err(KitError::OtherIssuer { issuer, .. }) if issuer == OTHER_ISSUER
            ));
            assert_eq!(
                verify_kits(&[entry], THIS_ISSUER).unwrap_err().key.unwrap(),
                "breakGlass[0]"
            );
        }
        for server in [API_SERVER, OTHER_ISSUER, &format!("{THIS_ISSUER}:8443")] {
            assert!(
                matches!(
                    entry(server, None, None).verify(THIS_ISSUER),
                    Err(KitError::NoIssuer { .. })
                ),
                "{server}"
            );
        }
    }
}
