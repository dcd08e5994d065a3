//! The `breakGlass` setting, which lists the kits whose certificates the gateway accepts. A kit is the public file that identifies a
//! break-glass CA, its cluster and the holders of its key shares.

use std::path::PathBuf;

use gatepass_break_glass::kit::Kit;
use serde::Deserialize;
use url::Url;

use crate::config::values::File;
use crate::config::{InvalidSetting, at_key};

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct BreakGlassKit {
    /// Path to the public kit file from `kubectl gatepass break-glass init`. The kit must have been created for `cluster.url`.
    pub kit: File,
    /// Set this to `cluster.url` to confirm that the kit is for this cluster. Needed only if the kit contains no issuer URL and was created
    /// for a server other than this gateway.
    pub issuer: Option<String>,
}

/// The reason why a kit is rejected.
#[derive(Debug, thiserror::Error)]
enum KitError {
    #[error("{}: {}", .0.display(), .1)]
    Invalid(PathBuf, String),
    #[error(
        "this break-glass kit is for the issuer {issuer}, not for {url}: create a kit for this cluster with `kubectl gatepass \
         break-glass init`"
    )]
    OtherIssuer { issuer: String, url: String },
    #[error(
        "this break-glass kit was created for the API server {server}, without an issuer URL: if that is this cluster's API server, \
         confirm it by adding `issuer: {url}` to this entry"
    )]
    NoIssuer { server: String, url: String },
}

/// Verifies the kits. `url` is the issuer's own URL.
pub(in crate::config) fn verify_kits(
    entries: &[BreakGlassKit],
    url: &str,
    has_gateway: bool,
) -> Result<Vec<Kit>, InvalidSetting> {
    if !entries.is_empty() && !has_gateway {
        return Err(InvalidSetting::new(
            "breakGlass",
            "requires `gateway`. Without the gateway, remove this key and append the output of `kubectl gatepass break-glass verify --ca` \
             to the API server's --client-ca-file",
        ));
    }
    let verify = |(position, entry): (usize, &BreakGlassKit)| {
        entry
            .verify(url)
            .map_err(at_key(format!("breakGlass[{position}]")))
    };
    entries.iter().enumerate().map(verify).collect()
}

impl BreakGlassKit {
    /// Parses the kit and checks that it is for the issuer at `url`. Without this check, a configuration that several clusters share would
    /// give one kit's holders emergency access to all of those clusters.
    fn verify(&self, url: &str) -> Result<Kit, KitError> {
        let kit = Kit::parse(&self.kit.text)
            .map_err(|error| KitError::Invalid(self.kit.path.clone(), error.to_string()))?;
        let payload = kit.payload();
        let is_own_url =
            |candidate: &str| Url::parse(candidate).is_ok_and(|candidate| Url::parse(url) == Ok(candidate));
        match payload.issuer.as_ref().or(self.issuer.as_ref()) {
            Some(issuer) if is_own_url(issuer) => Ok(kit),
            None if is_own_url(&payload.server) => Ok(kit),
            Some(issuer) => Err(KitError::OtherIssuer {
                issuer: issuer.clone(),
                url: url.to_owned(),
            }),
            None => Err(KitError::NoIssuer {
                server: payload.server.clone(),
                url: url.to_owned(),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use fakes::quorum::Quorum;

    use super::*;

    const THIS_ISSUER: &str = "https://gatepass.example.com";
    const OTHER_ISSUER: &str = "https://other.example.com";
    const API_SERVER: &str = "https://api.example.com:6443";

    fn entry(server: &str, issuer: Option<&str>, confirmed_issuer: Option<&str>) -> BreakGlassKit {
        let mut kit = File::from(PathBuf::from("prod.kit"));
        *kit.text = Quorum::new(server, issuer).kit.file_contents();
        let issuer = confirmed_issuer.map(Into::into);
        BreakGlassKit { kit, issuer }
    }

    #[test]
    fn accepts_kits_for_this_issuer() {
        let entries = [
            entry(THIS_ISSUER, None, None),
            entry("https://Gatepass.example.com:443/", None, None),
            entry(API_SERVER, Some(THIS_ISSUER), None),
            entry(API_SERVER, None, Some(THIS_ISSUER)),
        ];
        assert_eq!(verify_kits(&entries, THIS_ISSUER, true).unwrap().len(), 4);
        assert_eq!(
            verify_kits(&entries, THIS_ISSUER, false)
                .unwrap_err()
                .key
                .unwrap(),
            "breakGlass"
        );
    }

    #[test]
    fn rejects_kit_for_another_issuer() {
        for entry in [
            entry(API_SERVER, Some(OTHER_ISSUER), None),
            entry(API_SERVER, Some(OTHER_ISSUER), Some(THIS_ISSUER)),
            entry(THIS_ISSUER, Some(OTHER_ISSUER), None),
            entry(API_SERVER, None, Some(OTHER_ISSUER)),
        ] {
            assert!(
                matches!(entry.verify(THIS_ISSUER), Err(KitError::OtherIssuer { issuer, .. }) if issuer == OTHER_ISSUER)
            );
            assert_eq!(
                verify_kits(&[entry], THIS_ISSUER, true).unwrap_err().key.unwrap(),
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
