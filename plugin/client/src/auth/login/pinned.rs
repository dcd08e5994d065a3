//! Ties a long-running command to one session. After a logout or revocation, a new login does not
//! restore the command's access.

use std::cell::OnceCell;

use crate::auth::context::TrustedContext;
use crate::auth::credential_renewal;
use crate::error::Error;
use crate::session::Session;

/// The first session that the issuer accepted for a command.
#[derive(Default)]
pub struct PinnedSession(OnceCell<Session>);

impl PinnedSession {
    /// Returns the session as it was when pinned. Its key can still revoke the command's tokens
    /// after a logout or another login.
    pub fn get(&self) -> Option<&Session> {
        self.0.get()
    }

    /// Calls `request` with the stored session, and pins that session on the first success.
    ///
    /// From then on the result is never [`Error::LoginRequired`]: if the pinned session has
    /// expired, or was revoked, logged out or replaced, this fails with [`Error::SessionEnded`].
    pub async fn with_session<T>(
        &self,
        ctx: &TrustedContext<'_>,
        request: impl AsyncFn(&Session) -> Result<T, Error>,
    ) -> Result<T, Error> {
        let request_and_pin = async |session: &Session| {
            self.check_same_login(session)?;
            let response = request(session).await?;

            // A concurrent request may have pinned another session meanwhile.
            self.0.get_or_init(|| session.clone());
            self.check_same_login(session).map(|()| response)
        };

        match credential_renewal::with_session(ctx, request_and_pin).await {
            Err(Error::LoginRequired { why, .. }) if self.get().is_some() => {
                Err(Error::SessionEnded(why))
            }
            result => result,
        }
    }

    fn check_same_login(&self, session: &Session) -> Result<(), Error> {
        match self.get() {
            Some(pinned) if !pinned.is_same_login(session) => {
                Err(Error::SessionEnded("a newer login has replaced it".into()))
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::os::clock::{Clock as _, SystemClock};
    use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
    use crate::testing::fixtures::test_session;

    #[tokio::test]
    async fn uses_only_first_session() {
        let home = FakeHome::new(UNREACHABLE_URL, true);
        let ctx = home.trusted(|_| {});
        let pinned = PinnedSession::default();
        let request = async || pinned.with_session(&ctx, async |_| Ok(())).await;
        let log_in = || {
            ctx.save_session(
                &test_session("alice", SystemClock.now(), "token"),
                "session",
            )
        };
        assert!(matches!(request().await, Err(Error::LoginRequired { .. })));
        log_in();
        for _ in 0..2 {
            request().await.unwrap();
        }
        ctx.store.delete(&ctx.session_entry()).unwrap();
        assert!(matches!(request().await, Err(Error::SessionEnded(_))));
        log_in();
        let attempt = pinned.with_session::<()>(&ctx, async |_| panic!("the new session was used"));
        assert!(matches!(attempt.await, Err(Error::SessionEnded(_))));
    }
}
