//! The content of a kit, and its validation.

use serde::{Deserialize, Serialize};
use time::{Duration, OffsetDateTime};

use super::{Keys, KitAlgorithm, KitError};
use crate::certificate::Ca;
use crate::issuers::MAX_URL_LENGTH;
use crate::name::{Escaped, Name, is_one_line};
use crate::recipients::{Recipients, SOLE_ADMINISTRATOR};

/// It is long so that a kit does not expire while it sits unused.
const CA_LIFETIME: Duration = Duration::days(20 * 365);

const MAX_HOLDERS: usize = 15;

/// The server of a kit for one cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Server {
    /// URL of the API server or of the gateway.
    pub url: String,
    /// The CA of the server's certificate (PEM), or [`SYSTEM_CAS`](super::SYSTEM_CAS).
    pub ca: String,
    /// URL of the cluster's issuer, as it appears in kubeconfigs. `None` if the cluster has no
    /// issuer, or if this server is the issuer.
    pub issuer: Option<String>,
}

/// The content that a kit's hash covers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Payload {
    pub(crate) version: u8,
    /// The display name of the cluster or fleet.
    pub cluster: String,
    /// Whether the kit is for every gateway that opts in to it. Such a kit has none of the next
    /// three fields.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fleet: bool,
    pub(crate) issuer: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) server_ca: Option<String>,
    #[serde(with = "time::serde::timestamp")]
    pub created: OffsetDateTime,
    /// The holders in the order of their identifiers, which start at 1.
    pub holders: Vec<Holder>,
    pub keys: Keys,
}

/// A user who holds a share.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Holder {
    pub name: Name,
    /// The recipients that the holder's share file is encrypted to.
    pub lock: Recipients,
}

impl Payload {
    /// The content of a new kit. `server` is `None` for a fleet.
    pub fn new(
        cluster: String,
        server: Option<Server>,
        created: OffsetDateTime,
        holders: Vec<Holder>,
        keys: Keys,
    ) -> Self {
        Self {
            version: keys.algorithm().version(),
            cluster,
            fleet: server.is_none(),
            issuer: server.as_ref().and_then(|server| server.issuer.clone()),
            server: server.as_ref().map(|server| server.url.clone()),
            server_ca: server.map(|server| server.ca),
            created: created.truncate_to_second(),
            holders,
            keys,
        }
    }

    /// `hash` is [`Ca::hash`].
    pub(super) fn ca(&self, hash: [u8; 32]) -> Ca {
        Ca {
            cluster: self.cluster.clone(),
            hash,
            not_before: self.created.saturating_sub(Duration::DAY),
            not_after: self.created.saturating_add(CA_LIFETIME),
        }
    }

    pub(super) fn server(&self) -> Result<Option<Server>, KitError> {
        match (
            self.fleet,
            self.server.clone(),
            self.server_ca.clone(),
            self.issuer.clone(),
        ) {
            (true, None, None, None) => Ok(None),
            (false, Some(url), Some(ca), issuer) => Ok(Some(Server { url, ca, issuer })),
            _ => Err(KitError::Invalid(
                "a kit must either be for a fleet, or name a server and its CA".into(),
            )),
        }
    }

    pub(super) fn check(&self) -> Result<(), KitError> {
        let (version, algorithm) = (self.version, self.keys.algorithm());
        if version != algorithm.version() {
            return Err(KitError::Invalid(format!(
                "unsupported kit version {version} with {algorithm} keys; update Gatepass, or \
                 create a new kit with `init --rotate`"
            )));
        }
        if algorithm == KitAlgorithm::EcdsaP384 && self.issuer.is_some() {
            return Err(KitError::Invalid(format!(
                "a kit with {algorithm} keys must have a gateway as its server"
            )));
        }

        check_cluster(&self.cluster, self.server()?.as_ref())?;
        check_quorum(self.keys.threshold(), &self.holders)?;
        self.keys.check(self.holders.len())
    }
}

/// Validates a kit's cluster name, URLs and server CA.
pub fn check_cluster(cluster: &str, server: Option<&Server>) -> Result<(), KitError> {
    // The name is shown to approvers in a table row, so it must not be able to imitate other rows.
    if cluster.len() > 100 || !is_one_line(cluster) {
        return Err(KitError::Invalid(
            "the cluster name must be 1 to 100 bytes on one line, with no invisible characters or \
             extra spaces"
                .into(),
        ));
    }

    let Some(server) = server else {
        return Ok(());
    };
    for url in server.issuer.iter().chain([&server.url]) {
        if !url.starts_with("https://")
            || url.len() > MAX_URL_LENGTH
            || url.contains(' ')
            || !is_one_line(url)
        {
            return Err(KitError::Invalid(format!(
                "{} is not a valid https URL of at most {MAX_URL_LENGTH} bytes",
                Escaped::new(url)
            )));
        }
    }

    // The format forbids this. Holders verify each kit with their own plugin, so relaxing the rule
    // could leave a kit without a quorum.
    if let Some(issuer) = &server.issuer
        && issuer.trim_end_matches('/') == server.url.trim_end_matches('/')
    {
        return Err(KitError::Invalid(
            "the kit's issuer URL equals its server URL; a kit for a gateway must list the \
             gateway's URL only as the server"
                .into(),
        ));
    }
    match pem::parse_many(&server.ca) {
        Ok(blocks)
            if !blocks.is_empty() && blocks.iter().all(|block| block.tag() == "CERTIFICATE") =>
        {
            Ok(())
        }
        _ => Err(KitError::Invalid(
            "the server CA must consist of PEM certificates".into(),
        )),
    }
}

/// Validates the threshold and the holders. No user may form a quorum alone, so duplicate names and
/// shared keys are rejected.
pub fn check_quorum(threshold: usize, holders: &[Holder]) -> Result<(), KitError> {
    if threshold < 2 {
        return Err(KitError::Invalid(format!(
            "the threshold must be at least 2, so that no holder can gain access alone. \
             {SOLE_ADMINISTRATOR}"
        )));
    }
    if let [Holder { name, .. }] = holders {
        return Err(KitError::Invalid(format!(
            "{name} is the only holder, and a quorum needs at least two. {SOLE_ADMINISTRATOR}"
        )));
    }
    if threshold > holders.len() || holders.len() > MAX_HOLDERS {
        return Err(KitError::Invalid(format!(
            "invalid quorum of {threshold} of {} holders: a kit must have at least as many holders \
             as its threshold, and at most {MAX_HOLDERS}",
            holders.len()
        )));
    }

    for (index, Holder { name, lock }) in holders.iter().enumerate() {
        for other in &holders[..index] {
            if *name == other.name {
                return Err(KitError::Invalid(format!("duplicate holder name: {name}")));
            }
            if lock.shares_key_with(&other.lock) {
                return Err(KitError::Invalid(format!(
                    "holders {} and {name} have the same key, so one user could decrypt both \
                     shares; use a separate key for each holder. {SOLE_ADMINISTRATOR}",
                    other.name
                )));
            }
        }
    }
    Ok(())
}
