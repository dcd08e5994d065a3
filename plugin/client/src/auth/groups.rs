//! Notices that a refresh has cost the user their groups. Some providers put groups only into the
//! login's ID token, so kubectl is forbidden some minutes after each login.
//!
//! The explanation is stored with the credential, because the process that renews may have no
//! terminal.

use std::io::{self, IsTerminal as _};

use crate::auth::attempts::GroupState;
use crate::auth::context::{AuthContext, TrustedContext};
use crate::auth::credential::Credential;
use crate::error::with_hint;
use crate::os::platform::is_in_raw_mode;
use crate::session::Session;

pub const LOSS_HINT: &str = "if logging in again restores your groups, ask your platform team to \
    make the identity provider include them in refreshed ID tokens";

/// Records that a new credential has groups, or explains why it no longer has any. A user who never
/// had groups has lost nothing.
pub(super) fn track(
    ctx: &TrustedContext<'_>,
    session: &Session,
    credential: &Credential,
) -> Option<String> {
    let attempts = ctx.session_attempts();
    let states = attempts.group_states();
    let state = states.get(ctx.issuer.as_str());

    if !credential.groups.is_empty() {
        if state != Some(&GroupState::Granted) {
            attempts.replace_group_state(ctx.issuer.as_str(), GroupState::Granted);
        }
        return None;
    }

    let warnings = credential.warnings.join("; ");
    if state.is_none() {
        // A cluster that shares the session may never have seen the login's ID token.
        let is_likely_loss = session.is_refreshed() && !states.is_empty() && !warnings.is_empty();
        if !is_likely_loss {
            return None;
        }
    }

    let reason = match warnings.as_str() {
        "" => "the cluster finds none in the identity provider's latest ID token",
        warnings => warnings,
    };
    Some(format!(
        "your groups were lost when your access was renewed: {reason}"
    ))
}

/// Reports a loss once. If an editor or a script received that report, the next command at a
/// terminal repeats it.
pub fn report_loss(ctx: &AuthContext<'_>, credential: &Credential) {
    let Some(loss) = &credential.lost_groups else {
        return;
    };
    let Ok(ctx) = ctx.pinned() else {
        return;
    };

    let reported = if io::stderr().is_terminal() && !is_in_raw_mode(io::stderr()) {
        GroupState::LossShown
    } else {
        GroupState::LossLogged
    };
    let attempts = ctx.session_attempts();
    let issuer = ctx.issuer.as_str();

    let is_news = attempts.group_states().get(issuer) < Some(&reported);
    if is_news && attempts.replace_group_state(issuer, reported) {
        ctx.say(&with_hint(loss, Some(LOSS_HINT.into())));
    }
}
