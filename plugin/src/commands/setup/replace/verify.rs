//! Decides whether a switch is safe: the user must keep their identity, and the contexts their
//! cluster.

use gatepass_client::auth::context::AuthContext;
use gatepass_client::os::terminal::confirm_without_blocking;
use gatepass_client::text::escape::Escaped;

use super::compare::{ClusterMatch, Connection, Identity, compare_clusters};
use super::error::{ReplaceError, Unverified};
use super::report;
use super::switch::Switch;

pub(super) struct Verification<'a> {
    pub(super) ctx: &'a AuthContext<'a>,
    pub(super) switch: &'a Switch,
    /// The context that the user has named.
    pub(super) context: &'a str,
    /// The value of `--kubeconfig`.
    pub(super) kubeconfig: Option<&'a str>,
    /// The text that replaces the user's kuberc, in which a default for `--as` would make any
    /// two identities look equal.
    pub(super) kuberc: Option<String>,
    /// Whether to switch without a question if only the new identity can be determined.
    pub(super) accepts_new_identity: bool,
    pub(super) manual_steps: String,
}

impl Verification<'_> {
    /// Succeeds if both logins give the same identity at the same cluster, or if the user accepts
    /// what cannot be compared.
    pub(super) async fn run(self) -> Result<(), Unverified> {
        self.compare().await.map_err(|cause| Unverified {
            cause,
            manual_steps: self.manual_steps,
        })
    }

    async fn compare(&self) -> Result<(), ReplaceError> {
        let Self { ctx, switch, .. } = *self;
        let kuberc = self.kuberc.as_deref();

        // A cached certificate may be from before the platform team corrected the claim mappings.
        let _ = ctx.store.delete(&ctx.credential_entry());

        ctx.say("asking the API server who you are with Gatepass");
        let new = Connection::to_entries(&switch.cluster, &switch.user, kuberc)?;
        let new_identity = new.identity().await?;

        ctx.say("asking the API server who you are with kubelogin");
        let old =
            Connection::to_context(self.context, self.kubeconfig, &switch.old.cluster, kuberc)?;
        let old_identity = match old.identity().await {
            Ok(identity) => identity,
            Err(error) => {
                let reason = error.why_old_login_is_retired().ok_or(error)?;
                return self.accept_without_old_login(reason, &new_identity).await;
            }
        };

        let difference = old_identity.difference_to(&new_identity);
        ctx.say(&report::identities(
            &old_identity,
            &new_identity,
            &difference,
        ));

        match compare_clusters(&old, &new, &switch.old.namespaces).await? {
            ClusterMatch::Different(responses) => {
                ctx.say(&report::uids(&responses));
                Err(ReplaceError::OtherCluster)
            }
            _ if !difference.is_empty() => Err(ReplaceError::OtherIdentity {
                issuer: ctx.issuer.clone(),
            }),
            ClusterMatch::OtherAccess(responses) => {
                ctx.say(&report::uids(&responses));
                Err(ReplaceError::OtherAccess)
            }
            ClusterMatch::Same(namespace) => {
                ctx.say(&format!(
                    "both reach the same cluster: the namespace {} has the same UID",
                    Escaped(namespace)
                ));
                Ok(())
            }
            ClusterMatch::Unknown if switch.keeps_server() => Ok(()),
            ClusterMatch::Unknown => {
                ctx.say(&format!(
                    "WARNING: setup could not check that both reach the same cluster, because you \
                     cannot read the UID of kube-system, or of a namespace of these contexts: {}",
                    Escaped(switch.old.namespaces.join(", "))
                ));
                self.confirm_cluster().await
            }
        }
    }

    async fn accept_without_old_login(
        &self,
        reason: &str,
        identity: &Identity,
    ) -> Result<(), ReplaceError> {
        let keeps_server = self.switch.keeps_server();
        let unchecked = if keeps_server {
            "you keep your username and groups"
        } else {
            "you keep your username and groups, or that this is the same cluster"
        };
        self.ctx.say(&format!(
            "WARNING: {reason}, so setup could not check that {unchecked}"
        ));
        self.ctx.say(&report::identity("with Gatepass", identity));

        if !keeps_server {
            return self.confirm_cluster().await;
        }
        if self.accepts_new_identity {
            return Ok(());
        }
        self.confirm().await
    }

    /// `--yes` does not answer this question. It comes with the platform team's command, and that
    /// team cannot know which cluster a user's context is for.
    async fn confirm_cluster(&self) -> Result<(), ReplaceError> {
        self.ctx.say(&report::servers(self.switch));
        if !self.ctx.ui.interactive() {
            return Err(ReplaceError::UnknownCluster);
        }
        self.confirm().await
    }

    async fn confirm(&self) -> Result<(), ReplaceError> {
        let is_accepted = confirm_without_blocking(self.ctx.ui, "Switch the contexts anyway?");
        is_accepted
            .await
            .then_some(())
            .ok_or(ReplaceError::Declined)
    }
}
