use std::collections::HashSet;
use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use super::{PinnedIdp, TrustError, TrustedIssuer};
use crate::config::settings::IssuerUrl;
use crate::os::state_file::StateFile;

pub struct TrustedIssuersFile(StateFile<Document>);

#[derive(Default, Serialize, Deserialize)]
struct Document {
    issuers: Vec<TrustedIssuer>,
}

/// The arguments of [`TrustedIssuersFile::save`].
pub struct NewIssuer {
    pub trusted: TrustedIssuer,
    pub url: IssuerUrl,
    pub replaces: Option<String>,
}

impl TrustedIssuersFile {
    /// Uses `accepted.json` in the state directory.
    pub fn new(state_dir: &Path) -> Self {
        Self(StateFile::new(state_dir.join("accepted.json")))
    }

    pub fn all(&self) -> Result<Vec<TrustedIssuer>, TrustError> {
        let document = self.0.read().map_err(|error| self.error(error))?;
        Ok(document.issuers)
    }

    pub fn find(&self, url: &IssuerUrl) -> Result<Option<TrustedIssuer>, TrustError> {
        let mut issuers = self.all()?.into_iter();
        Ok(issuers.find(|trusted| trusted.url == url.as_str()))
    }

    /// The trusted issuers that use this identity provider and client ID, and therefore share one
    /// session.
    pub(crate) fn sharing_session(
        &self,
        idp: &PinnedIdp,
    ) -> Result<Vec<TrustedIssuer>, TrustError> {
        let mut issuers = self.all()?;
        issuers.retain(|trusted| trusted.identity_provider.shares_session_with(idp));
        Ok(issuers)
    }

    /// Stores an issuer, replacing any entry with the same URL or with the URL `replaces`.
    ///
    /// Fails if another trusted issuer has the same cluster ID, because a request signed for one
    /// issuer would be valid at the other.
    pub fn save(
        &self,
        trusted: TrustedIssuer,
        url: &IssuerUrl,
        replaces: Option<&str>,
    ) -> Result<(), TrustError> {
        self.save_all(&[NewIssuer {
            trusted,
            url: url.clone(),
            replaces: replaces.map(str::to_owned),
        }])
    }

    /// Like [`Self::save`], for several issuers in one write. Stores all of them or none.
    pub fn save_all(&self, new_issuers: &[NewIssuer]) -> Result<(), TrustError> {
        let result = self.0.update(|document| {
            let mut issuers = document.issuers.clone();
            for new in new_issuers {
                let trusted = &new.trusted;
                issuers.retain(|other| {
                    other.url != trusted.url && Some(&other.url) != new.replaces.as_ref()
                });
                if let Some(duplicate) = issuers
                    .iter()
                    .find(|other| other.cluster_id == trusted.cluster_id)
                {
                    return Err(TrustError::DuplicateClusterId {
                        url: new.url.clone(),
                        id: duplicate.cluster_id.clone(),
                        other: duplicate.url.clone(),
                    });
                }
                issuers.push(trusted.clone());
            }
            document.issuers = issuers;
            Ok(())
        });
        result.map_err(|error| self.error(error))?
    }

    pub fn remove(&self, url: &IssuerUrl) -> Result<(), TrustError> {
        let result = self
            .0
            .update(|Document { issuers }| issuers.retain(|trusted| trusted.url != url.as_str()));
        result.map_err(|error| self.error(error))
    }

    /// Updates the unpinned fields of an issuer's entry. Does nothing if the issuer is no longer
    /// trusted.
    pub fn update(
        &self,
        url: &str,
        update: impl FnOnce(&mut TrustedIssuer),
    ) -> Result<(), TrustError> {
        let result = self.0.update(|Document { issuers }| {
            if let Some(trusted) = issuers.iter_mut().find(|trusted| trusted.url == url) {
                update(trusted);
            }
        });
        result.map_err(|error| self.error(error))
    }

    /// Like [`Self::update`], for every entry in one write.
    pub(crate) fn update_all(
        &self,
        update: impl FnMut(&mut TrustedIssuer),
    ) -> Result<(), TrustError> {
        let result = self
            .0
            .update(|Document { issuers }| issuers.iter_mut().for_each(update));
        result.map_err(|error| self.error(error))
    }

    /// Calls [`TrustedIssuer::forget_logins`] for these issuers, in one write.
    pub fn forget_logins<'a>(
        &self,
        issuers: impl IntoIterator<Item = &'a TrustedIssuer>,
        profile: &str,
        logged_out: &[String],
    ) -> Result<(), TrustError> {
        let urls: HashSet<_> = issuers.into_iter().map(|issuer| &issuer.url).collect();
        self.update_all(|trusted| {
            if urls.contains(&trusted.url) {
                trusted.forget_logins(profile, logged_out);
            }
        })
    }

    fn error(&self, source: io::Error) -> TrustError {
        TrustError::File {
            path: self.0.path.clone(),
            source,
        }
    }
}
