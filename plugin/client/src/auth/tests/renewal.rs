use gatepass_api::Code;
use gatepass_api::path::{CERTIFICATES, CLUSTER};
use serde_json::json;

use super::{cluster_and_home, context, until};
use crate::auth::batch::Batch;
use crate::auth::cache;
use crate::auth::context::{AuthContext, Purpose, TrustedContext};
use crate::auth::credential_renewal::renew;
use crate::auth::exchange::require_scope;
use crate::error::Error;
use crate::testing::fake_cluster::TOKEN_PATH;
use crate::testing::fake_home::{due_credential, fresh_credential};
use crate::testing::fake_issuer::NO_RESPONSE;
use crate::testing::fixtures::{test_id_token, url};
use crate::testing::revoked::seconds_ago;

/// The age in seconds of an ID token that is due for a refresh, but still accepted.
const REFRESH_DUE: i64 = 500;

fn stored_refresh_token(ctx: &TrustedContext<'_>) -> String {
    let session = ctx.session().unwrap().unwrap();
    session.refresh_token.unwrap().expose().into()
}

#[tokio::test]
async fn stores_rotated_token_and_credential() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");

    let renewed = renew(&ctx, None).await.unwrap();

    assert_eq!(stored_refresh_token(&ctx), "rotated");
    assert_eq!(
        ctx.credential().unwrap().credential_id,
        renewed.credential_id
    );
    assert_eq!(
        context(&home).pins.longest_session.unwrap().whole_hours(),
        1
    );
}

#[tokio::test]
async fn keeps_key_of_same_login() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    let first = renew(&ctx, None).await.unwrap();
    ctx.save_credential(&first.clone().postpone_renewal(seconds_ago(60)));

    let second = renew(&ctx, None).await.unwrap();

    assert_ne!(second.credential_id, first.credential_id);
    assert_eq!(second.key, first.key);
    assert!(cluster.requests(TOKEN_PATH).is_empty());
}

#[tokio::test]
async fn concurrent_renewals_share_one_certificate() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");

    let (one, other) = tokio::join!(renew(&ctx, None), renew(&ctx, None));

    assert_eq!(one.unwrap().credential_id, other.unwrap().credential_id);
    assert_eq!(cluster.requests(TOKEN_PATH).len(), 1);
}

#[tokio::test]
async fn uses_refresh_or_login_of_another_process() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    let old = cluster.session(REFRESH_DUE);
    let mut refreshed = old.clone();
    refreshed.apply_refresh(Some(test_id_token("alice", seconds_ago(0), "new")), None);

    for new in [refreshed, cluster.session(0)] {
        ctx.store.delete(&ctx.credential_entry()).unwrap();
        ctx.save_session(&old, "session");
        let lock = ctx.lock_session().await.unwrap();
        let other_process = async {
            ctx.save_session(&new, "session");
            drop(lock);
        };

        tokio::join!(renew(&ctx, None), other_process).0.unwrap();

        assert!(cluster.requests(TOKEN_PATH).is_empty());
    }
}

#[tokio::test]
async fn notices_logout_while_waiting_for_lock() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    let lock = ctx.lock_credential().await.unwrap();
    let logout = async {
        ctx.store.delete(&ctx.session_entry()).unwrap();
        drop(lock);
    };

    let (outcome, ()) = tokio::join!(renew(&ctx, None), logout);

    assert!(matches!(outcome, Err(Error::LoginRequired { .. })));
    assert!(cluster.requests(CERTIFICATES).is_empty());
}

#[tokio::test]
async fn logout_during_renewal_leaves_nothing() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);

    for age in [0, REFRESH_DUE] {
        ctx.save_session(&cluster.session(age), "session");
        let lock = ctx.lock_session().await.unwrap();
        let logout = async {
            ctx.store.delete(&ctx.session_entry()).unwrap();
            drop(lock);
        };

        let _ = tokio::join!(renew(&ctx, None), logout);

        assert!(ctx.session().unwrap().is_none());
        assert!(ctx.credential().is_none());
    }
}

#[tokio::test]
async fn ignores_id_token_of_another_account() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");
    cluster.state().account = "bob";
    ctx.attempts().record_browser_opened();

    renew(&ctx, None).await.unwrap();

    assert!(!ctx.session().unwrap().unwrap().was_refreshed());
    assert_eq!(stored_refresh_token(&ctx), "rotated");
    assert!(ctx.attempts().opened_browser_recently());
}

#[tokio::test]
async fn refreshes_once_if_issuer_wants_newer_token() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    cluster.refuse_once("token_not_fresh");
    cluster.refuse_once("token_not_fresh");

    let outcome = renew(&ctx, None).await;

    assert!(matches!(outcome, Err(Error::LoginRequired { .. })));
    assert_eq!(cluster.requests(TOKEN_PATH).len(), 1);
    assert_eq!(ctx.attempts().last_failure(), None);
}

#[tokio::test]
async fn other_refusal_keeps_cached_credential() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    ctx.save_credential(&due_credential("alice"));
    cluster.refuse_once("no_rule");

    let outcome = renew(&ctx, None).await;

    assert!(matches!(outcome, Err(Error::Issuer(error)) if error.code() == Some(&Code::NoRule)));
    assert!(cache::load(&ctx).valid().is_some());
}

#[tokio::test]
async fn only_commands_share_their_failures() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");

    for (purpose, is_shared) in [(Purpose::Background, false), (Purpose::Command, true)] {
        cluster.respond_once(TOKEN_PATH, (503, json!({})));
        cluster.refuse_once("token_not_fresh");
        let ctx = AuthContext { purpose, ..*ctx }.pinned().unwrap();

        assert!(matches!(renew(&ctx, None).await, Err(Error::Oidc(_))));

        assert_eq!(ctx.attempts().last_failure().is_some(), is_shared);
        assert_eq!(ctx.session_attempts().last_failure().is_some(), is_shared);
    }
}

#[tokio::test]
async fn only_first_refresh_lifts_limit_on_login_pages() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");
    cluster.state().token_age = REFRESH_DUE;

    for is_first in [true, false] {
        ctx.attempts().record_browser_opened();
        ctx.store.delete(&ctx.credential_entry()).unwrap();

        renew(&ctx, None).await.unwrap();

        assert_eq!(ctx.attempts().opened_browser_recently(), !is_first);
    }
}

#[tokio::test]
async fn retries_refresh_without_rejected_scopes() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");
    cluster.respond_once(TOKEN_PATH, (400, json!({"error": "invalid_scope"})));

    renew(&ctx, None).await.unwrap();

    assert_eq!(stored_refresh_token(&ctx), "rotated");
}

#[tokio::test]
async fn explains_refresh_without_id_token() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");
    let tokens = json!({"access_token": "a", "token_type": "Bearer"});
    cluster.respond_once(TOKEN_PATH, (200, tokens));

    renew(&ctx, None).await.unwrap();

    assert!(home.ui.output().contains("no ID token when refreshing"));
    assert_eq!(stored_refresh_token(&ctx), "first");
}

#[test]
fn library_renews_credential_that_kubectl_can_use() {
    let (_cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_credential(&fresh_credential("alice"));
    let is_fresh = |purpose| {
        cache::load(&AuthContext { purpose, ..*ctx })
            .fresh()
            .is_some()
    };

    assert!(is_fresh(Purpose::Command));
    assert!(!is_fresh(Purpose::Library));
}

#[tokio::test]
async fn requires_scope_that_issuer_lists() {
    let (_cluster, home) = cluster_and_home();
    let ctx = context(&home);

    assert!(require_scope(&ctx, "read").await.is_ok());
    assert!(matches!(
        require_scope(&ctx, "sudo").await,
        Err(Error::NoGateway(_))
    ));
}

#[tokio::test]
async fn batch_records_session_only_where_it_may_be_sent() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    for (name, shares_session) in [("sharing", true), ("separate", false), ("unselected", true)] {
        home.trust(|other| {
            (other.url, other.cluster_id) = (format!("https://{name}"), name.into());
            if shares_session {
                other.identity_provider = ctx.pins.identity_provider.clone();
            }
        });
    }
    let selected = [
        ctx.issuer,
        &url("https://sharing"),
        &url("https://separate"),
    ];

    let batch = Batch::new(ctx.trusted_issuers(), &selected).unwrap();
    assert!(batch.credential(&ctx).await.unwrap().is_some());
    batch.finish();

    for issuer in ctx.trusted_issuers().all().unwrap() {
        let id = issuer.cluster_id.as_str();
        assert_eq!(
            issuer.logins.len() == 1,
            ["prod-1", "sharing"].contains(&id),
            "{id}"
        );
        assert_eq!(issuer.longest_session.is_some(), id == "prod-1", "{id}");
    }
}

#[tokio::test]
async fn batch_leaves_curable_refusals_to_standard_renewal() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    let batch = Batch::new(ctx.trusted_issuers(), &[ctx.issuer]).unwrap();

    for (code, falls_back) in [
        ("token_not_fresh", true),
        ("revoked", true),
        ("no_rule", false),
    ] {
        cluster.refuse_once(code);
        assert_eq!(
            matches!(batch.credential(&ctx).await, Ok(None)),
            falls_back,
            "{code}"
        );
    }
}

#[tokio::test]
async fn revocation_is_recorded_until_next_success() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    let session = cluster.session(0);
    ctx.save_session(&session, "session");
    cluster.refuse_once("revoked");

    let error = renew(&ctx, None).await.err().unwrap();
    assert!(error.to_string().contains("revoked"), "{error}");
    assert!(ctx.attempts().is_revoked(&session));

    renew(&ctx, None).await.unwrap();
    assert!(!ctx.attempts().is_revoked(&session));
}

#[tokio::test]
async fn session_without_required_scope_is_not_sent() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    let mut session = cluster.session(0);
    session.scopes = vec!["openid".into()];
    ctx.save_session(&session, "session");
    let batch = Batch::new(ctx.trusted_issuers(), &[ctx.issuer]).unwrap();

    assert!(matches!(batch.credential(&ctx).await, Ok(None)));
    assert!(matches!(
        renew(&ctx, None).await,
        Err(Error::LoginRequired { .. })
    ));
}

#[tokio::test]
async fn connects_to_issuer_during_refresh() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(REFRESH_DUE), "session");
    cluster.respond_once(TOKEN_PATH, NO_RESPONSE);

    tokio::select! {
        _ = renew(&ctx, None) => panic!("the issuer was not contacted during the refresh"),
        body = until(|| cluster.requests(CLUSTER).pop()) => assert_eq!(body, ""),
    }

    assert!(cluster.requests(CERTIFICATES).is_empty());
}

#[tokio::test]
async fn does_not_connect_early_without_refresh() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");

    renew(&ctx, None).await.unwrap();

    assert!(cluster.requests(CLUSTER).is_empty());
}

#[tokio::test]
async fn renews_although_early_connection_fails_or_hangs() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);

    for response in [(404, json!({})), NO_RESPONSE] {
        ctx.save_session(&cluster.session(REFRESH_DUE), "session");
        ctx.store.delete(&ctx.credential_entry()).unwrap();
        cluster.respond_once(CLUSTER, response);

        renew(&ctx, None).await.unwrap();

        assert_eq!(stored_refresh_token(&ctx), "rotated");
    }
}
