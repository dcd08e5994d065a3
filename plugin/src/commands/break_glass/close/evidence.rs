//! Tells the gateways that `open` could not reach who approved a session. Only the session's own
//! certificate can do that, so this is the last chance.

use gatepass_api::path::BREAK_GLASS_EVIDENCE;
use gatepass_client::text::escape::Escaped;

use super::clusters::Clusters;
use crate::break_glass::session::EmergencySession;

/// Returns a warning if a gateway may still lack the evidence.
pub(super) async fn send(session: &EmergencySession, clusters: &Clusters) -> Option<String> {
    let unsent = session.unsent_evidence.as_ref()?;

    let gateways = clusters.only_at(&unsent.gateways);
    let outcome = gateways
        .post(BREAK_GLASS_EVIDENCE, &unsent.event, |_| false)
        .await;
    Some(format!(
        "WARNING: the audit log of {} may lack the reason and the holders of the closed session, \
         because {}.",
        Escaped(&session.cluster),
        outcome.err()?
    ))
}
