//! The parameters of a new kit.

use gatepass_break_glass::kit::{
    Holder, Keys, KitError, Payload, Server, check_cluster, check_quorum,
};
use time::OffsetDateTime;

#[derive(Clone, Debug)]
pub struct KitSpec {
    /// See [`Payload::cluster`].
    pub cluster: String,
    /// `None` for a fleet.
    pub server: Option<Server>,
    pub created: OffsetDateTime,
    /// The number of holders that form a quorum.
    pub threshold: u16,
    pub holders: Vec<Holder>,
}

impl KitSpec {
    /// Validates the parameters, so that errors surface before any holder is prompted.
    pub fn check(&self) -> Result<(), KitError> {
        check_cluster(&self.cluster, self.server.as_ref())?;
        check_quorum(self.threshold.into(), &self.holders)
    }

    pub(crate) fn into_payload(self, keys: Keys) -> Payload {
        Payload::new(self.cluster, self.server, self.created, self.holders, keys)
    }
}
