//! The counterpart of [`own_session`] for a cluster that is called without kubectl.

use serde::de::IgnoredAny;

use crate::commands::revocation::own_session;
use crate::kubernetes::api::{Api, ApiError, revocations_path};

/// Awaits `create`. Returns `false` if the cluster refused the credential even before that.
pub(super) async fn create(
    api: &Api,
    create: impl Future<Output = Result<(), ApiError>>,
) -> Result<bool, ApiError> {
    let list = api.get::<IgnoredAny>(&revocations_path("?limit=1")).await;
    let had_access = list.is_ok();

    match create.await {
        Err(error) if own_session::says_revoked(&error.to_string()) => Ok(had_access),
        created => created.map(|()| true),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::kubernetes::api::tests::fake_api;

    #[tokio::test]
    async fn refusal_counts_only_after_access() {
        let deep_list = (0..150).fold(json!({}), |inner, _| json!([inner]));
        let allowed = (200, deep_list);
        let revoked = (403, json!({"message": "Gatepass: access was revoked"}));
        let forbidden = (403, json!({"message": "cannot create revocations"}));
        for (before, during, expected) in [
            (&allowed, &revoked, Some(true)),
            (&forbidden, &allowed, Some(true)),
            (&revoked, &revoked, Some(false)),
            (&allowed, &forbidden, None),
        ] {
            let (api, _fake) = fake_api(vec![before.clone(), during.clone()]);
            let request = async { api.get::<IgnoredAny>("/").await.map(drop) };
            assert_eq!(
                create(&api, request).await.ok(),
                expected,
                "{before:?} {during:?}"
            );
        }
    }
}
