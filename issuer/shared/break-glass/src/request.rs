//! Signing requests. Once a kit exists, its shares sign only two things: client certificates and
//! drills.

use std::collections::BTreeMap;

use data_encoding::BASE64;
use frost_ed25519::Identifier;
use frost_ed25519::round1::SigningCommitments;
use serde::{Deserialize, Serialize};
use time::format_description::BorrowedFormatItem;
use time::macros::format_description;
use time::{Duration, OffsetDateTime, UtcOffset};

use crate::armor::Armored;
use crate::certificate::{self, GROUP, LIFETIMES, Leaf, USER_PREFIX, is_point_of, signed};
use crate::issuers::Issuers;
use crate::kit::{Hash, Kit, KitAlgorithm};
use crate::name::{Escaped, Name, Reason};
use crate::words::{Words, sha256};

/// How far a certificate is backdated, so that a server with a slow clock accepts it.
pub const BACKDATE: Duration = Duration::minutes(5);

/// The signers and their commitments (RFC 9591, section 5.1).
pub type Signers = BTreeMap<Identifier, SigningCommitments>;

/// A request with its original serialization. The hash covers those bytes, so it does not depend on
/// the JSON encoder.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Request {
    text: String,
    terms: Terms,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Terms {
    /// The kit whose quorum must sign.
    pub kit: Hash,
    /// The requester's name. It is not authenticated.
    pub by: Name,
    /// Creation time, by the API server's clock if that is known.
    #[serde(with = "time::serde::timestamp")]
    pub time: OffsetDateTime,
    pub ask: RequestKind,
    /// The gateways that a request with a fleet kit is for.
    #[serde(default, skip_serializing_if = "Issuers::is_empty")]
    pub issuers: Issuers,
    /// The holders who sign on the requester's machine, with their commitments. If the quorum needs
    /// only one more holder, that holder can use the commitments to sign in a single round. Always
    /// empty for a P-384 kit.
    pub signers: Signers,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(
    rename_all = "camelCase",
    rename_all_fields = "camelCase",
    deny_unknown_fields
)]
pub enum RequestKind {
    /// A client certificate for the requester.
    Certificate {
        reason: Reason,
        /// The total lifetime, including the backdated part.
        seconds: u32,
        /// The requester's public key: an uncompressed point in base64.
        key: String,
    },
    /// A drill, which gives no access.
    Drill {},
}

/// Encodes the request's original bytes instead of serializing it again, so that its hash does not
/// change.
impl Armored for Request {
    const LABEL: &'static str = "GATEPASS REQUEST";

    fn json(&self) -> Vec<u8> {
        self.text.clone().into_bytes()
    }

    fn from_json(json: &[u8]) -> Result<Self, serde_json::Error> {
        Self::try_from(String::from_utf8_lossy(json).into_owned())
    }
}

/// Reasons why a quorum must not sign a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    #[error(
        "the request was created with a different kit than yours, so one of the kits is outdated \
         or forged (verification words of the request's kit: {requested}; of yours: {local}); run \
         `kubectl gatepass break-glass verify` on both machines, and compare the words in a call"
    )]
    KitMismatch {
        /// The verification words of the request's kit.
        requested: Words<12>,
        /// The verification words of the local kit.
        local: Words<12>,
    },
    #[error(
        "{0}. An unmodified plugin never creates such a request, so it may have been tampered with"
    )]
    Terms(&'static str),
}

const INVALID_TIME: RequestError = RequestError::Terms("the request has an invalid timestamp");

impl Request {
    pub fn new(terms: Terms) -> Self {
        Self {
            text: serde_json::to_string(&terms).expect("a request serializes to JSON"),
            terms,
        }
    }

    pub fn terms(&self) -> &Terms {
        &self.terms
    }

    /// The hash by which later messages refer to this request.
    pub fn hash(&self) -> Hash {
        Hash(sha256(&[b"gatepass/request/v2\0", self.text.as_bytes()]))
    }

    /// The verification words (66 bits) that requester and approver compare by voice.
    pub fn words(&self) -> Words {
        Words::from_hash(&self.hash().0)
    }

    pub fn is_drill(&self) -> bool {
        matches!(self.terms.ask, RequestKind::Drill {})
    }

    /// The start and end of the requested certificate's validity.
    pub fn validity(&self) -> Option<(OffsetDateTime, OffsetDateTime)> {
        let RequestKind::Certificate { seconds, .. } = self.terms.ask else {
            return None;
        };
        Some((
            self.terms.time.saturating_sub(BACKDATE),
            self.expiry(seconds),
        ))
    }

    pub fn expiry(&self, seconds: u32) -> OffsetDateTime {
        self.terms
            .time
            .saturating_add(Duration::seconds(seconds.into()) - BACKDATE)
    }

    /// Builds the bytes to sign. They are derived locally from the terms that the approver sees, so
    /// the requester cannot substitute other bytes. Fails if the request is not valid for the kit.
    pub fn message(&self, kit: &Kit) -> Result<Vec<u8>, RequestError> {
        Ok(match (kit.algorithm(), self.leaf(kit)?) {
            (KitAlgorithm::EcdsaP384, _) => {
                [b"gatepass/approval/v3\0", self.text.as_bytes()].concat()
            }
            (KitAlgorithm::Ed25519, None) => {
                [b"gatepass/drill/v2\0".as_slice(), &self.hash().0].concat()
            }
            (KitAlgorithm::Ed25519, Some(leaf)) => {
                signed::tbs_leaf(kit.ca(), &leaf).map_err(|_| INVALID_TIME)?
            }
        })
    }

    /// Validates the request, and returns the certificate that it asks for. `None` for a drill.
    pub fn leaf(&self, kit: &Kit) -> Result<Option<Leaf>, RequestError> {
        let terms = &self.terms;
        if terms.kit != kit.hash() {
            return Err(RequestError::KitMismatch {
                requested: Words::from_hash(&terms.kit.0),
                local: kit.words(),
            });
        }

        let is_holder = |signer: &Identifier| {
            kit.shared_keys()
                .is_some_and(|keys| keys.verifying_shares().contains_key(signer))
        };
        if terms.signers.len() > kit.threshold() || !terms.signers.keys().all(is_holder) {
            return Err(RequestError::Terms(
                "the request lists signers that do not match this kit",
            ));
        }

        if !kit.allows(&terms.issuers) {
            return Err(RequestError::Terms(
                "a request must list gateways if its kit is for a fleet, and must not otherwise",
            ));
        }

        let RequestKind::Certificate { seconds, key, .. } = &terms.ask else {
            return Ok(None);
        };
        if !LIFETIMES.contains(&Duration::seconds((*seconds).into())) {
            return Err(RequestError::Terms(
                "the request has a certificate lifetime of more than an hour or less than ten \
                 minutes",
            ));
        }

        let key = BASE64.decode(key.as_bytes()).unwrap_or_default();
        if !is_point_of(kit.algorithm().requester_key(), &key) {
            return Err(RequestError::Terms("the request has an invalid public key"));
        }

        let (not_before, not_after) = self.validity().expect("the request is for a certificate");
        certificate::validity(not_before, not_after).map_err(|_| INVALID_TIME)?;

        Ok(Some(Leaf {
            user: terms.by.clone(),
            key,
            serial: self.hash().0,
            issuers: terms.issuers.clone(),
            not_before,
            not_after,
        }))
    }

    /// The rows to show to an approver, safe for a terminal. Display [`Self::words`] below them and
    /// apart from them, so that text from the untrusted request cannot be mistaken for the locally
    /// computed words.
    pub fn describe(&self, kit: &Kit) -> Vec<(&'static str, String)> {
        let requester = &self.terms.by;
        let payload = kit.payload();
        let cluster = (
            if payload.fleet { "fleet" } else { "cluster" },
            Escaped::new(&payload.cluster).to_string(),
        );

        let issuers = self.terms.issuers.to_vec();
        let scope = match kit.server() {
            Some(server) => ("server", Escaped::new(&server.url).to_string()),
            None => (
                "gateways",
                format!("{} in total:\n{}", issuers.len(), issuers.join("\n")),
            ),
        };

        let backdate = BACKDATE.whole_minutes();
        match &self.terms.ask {
            RequestKind::Certificate {
                reason, seconds, ..
            } => vec![
                (
                    "who",
                    format!("{requester} (not verified: confirm by voice)"),
                ),
                // Not truncated, because approvers must see everything they approve. `Reason`
                // already excludes control characters.
                ("why", quoted(reason)),
                cluster,
                scope,
                (
                    "gives",
                    format!("user {USER_PREFIX}{requester}, group {GROUP}"),
                ),
                (
                    "for",
                    format!(
                        "{} minutes, until {} UTC",
                        i64::from(seconds.div_ceil(60)) - backdate,
                        format_time(self.expiry(*seconds))
                    ),
                ),
                (
                    "",
                    format!("(and the {backdate} minutes before the request, for slow clocks)"),
                ),
            ],
            RequestKind::Drill {} => {
                let rows = [
                    ("DRILL", "gives no access".to_owned()),
                    ("who", requester.to_string()),
                    cluster,
                ];
                rows.into_iter()
                    .chain(payload.fleet.then_some(scope))
                    .collect()
            }
        }
    }
}

impl TryFrom<String> for Request {
    type Error = serde_json::Error;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        Ok(Self {
            terms: serde_json::from_str(&text)?,
            text,
        })
    }
}

impl From<Request> for String {
    fn from(request: Request) -> Self {
        request.text
    }
}

/// Quotes a reason so that it cannot be mistaken for the plugin's own output. Inner quotation marks
/// are escaped.
fn quoted(reason: &Reason) -> String {
    let reason = reason.as_str().replace('\\', r"\\").replace('"', r#"\""#);
    format!("\"{reason}\"")
}

const TIME_FORMAT: &[BorrowedFormatItem<'_>] =
    format_description!("[year]-[month]-[day] [hour]:[minute]");

/// Formats a time for users to compare and type: UTC, to the minute.
pub fn format_time(time: OffsetDateTime) -> String {
    let text = time
        .checked_to_offset(UtcOffset::UTC)
        .unwrap_or(time)
        .format(TIME_FORMAT);
    text.expect("the time has every component of the format")
}
