//! Decides whose closed streams a caller may ask about. The caller has usually lost access, so the
//! session key is the only credential.

use gatepass_api::gateway::last_cut;
use serde::{Deserialize, Serialize};

use crate::audit_context::AuditContext;
use crate::cluster::Cluster;
use crate::encoding::request_body;
use crate::flows::exchange::RawRequest;
use crate::refusal::Refusal;
use crate::timestamp::Timestamp;
use crate::token::id_token::KeySets;
use crate::token::ids;
use crate::token::proof::UnverifiedProof;

/// The sessions of one account that began no later than the caller's. The key of a stolen session
/// therefore shows nothing about the user's next one.
#[derive(Clone, Debug, Deserialize, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct OwnSessions {
    pub subject_id: String,
    pub latest_login: Timestamp,
}

impl Cluster {
    /// `POST /v1/last-cut`.
    pub fn own_sessions(
        &self,
        raw_request: RawRequest<'_>,
        keys: &KeySets,
        now: Timestamp,
        audit: &mut AuditContext,
    ) -> Result<OwnSessions, Refusal> {
        let proof = UnverifiedProof::from_headers(raw_request.proofs)?;
        let request = request_body::parse_last_cut(raw_request.body)?;

        let expected = self.expected_proof(last_cut::PATH, raw_request.body, now);
        let (token, binding) =
            self.authenticate_past_login(&request.token, proof, &expected, keys, audit)?;

        Ok(OwnSessions {
            subject_id: ids::subject_id(token.issuer(), token.subject()),
            latest_login: binding.login_time(),
        })
    }
}
