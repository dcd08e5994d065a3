use serde_json::json;

use super::{cluster_and_home, context};
use crate::auth::context::TrustedContext;
use crate::auth::credential::{Credential, Origin};
use crate::auth::login::{self, LoginNeed, LoginOptions, Trigger, lock_login, log_in};
use crate::error::Error;
use crate::oidc::{ErrorKind, account_name};
use crate::testing::fake_cluster::TOKEN_PATH;
use crate::testing::fake_home::UNREACHABLE_URL;

#[cfg(unix)]
mod browser;

/// The login that kubectl starts.
async fn automatic_login(ctx: &TrustedContext<'_>) -> Result<Credential, Error> {
    let need = LoginNeed {
        ctx: ctx.clone(),
        reason: "the session has expired".into(),
        old_fingerprint: login::stored_fingerprint(ctx),
    };
    login::once(need).await?.exchange_and_store().await
}

pub(super) async fn login_command(ctx: &TrustedContext<'_>) -> Result<Credential, Error> {
    let lock = lock_login(ctx, None).await?;
    let logged_in = log_in(ctx, lock, &LoginOptions::default(), Trigger::LoginCommand).await?;
    logged_in.exchange_and_store().await
}

#[tokio::test]
async fn stores_session_and_credential() {
    let (_cluster, home) = cluster_and_home();
    let ctx = context(&home);

    automatic_login(&ctx).await.unwrap();

    let session = ctx.session().unwrap().unwrap();
    let fingerprint = session.fingerprint();
    assert_eq!(
        account_name(&ctx.pins.identity_provider, &session).unwrap(),
        "alice"
    );
    assert!(ctx.credential().unwrap().origin() == Origin::Login(&fingerprint));
    assert_eq!(context(&home).pins.logins, [fingerprint]);
    assert!(
        home.ui
            .output()
            .contains("log in to cluster prod (the session has expired)")
    );
}

#[tokio::test]
async fn only_login_command_switches_account_of_other_clusters() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    home.trust(|other| {
        (other.url, other.cluster_id) = (UNREACHABLE_URL.into(), "other".into());
        other.identity_provider = ctx.pins.identity_provider.clone();
    });
    ctx.save_session(&cluster.session(0), "session");
    cluster.state().account = "bob";

    let automatic = automatic_login(&ctx).await;
    assert!(matches!(automatic, Err(Error::AccountMismatch { .. })));
    assert_eq!(ctx.session().unwrap().unwrap().subject, "alice");

    login_command(&ctx).await.unwrap();
    assert_eq!(ctx.session().unwrap().unwrap().subject, "bob");
}

#[tokio::test]
async fn any_login_switches_account_of_single_cluster() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(0), "session");
    cluster.state().account = "bob";

    automatic_login(&ctx).await.unwrap();

    assert_eq!(ctx.session().unwrap().unwrap().subject, "bob");
}

#[tokio::test]
async fn warns_only_if_profiles_share_an_account() {
    let (cluster, mut home) = cluster_and_home();

    for (profile, account, warns) in [
        ("a", "alice", false),
        ("b", "bob", false),
        ("c", "alice", true),
    ] {
        home.settings.profile = profile.into();
        cluster.state().account = account;

        login_command(&context(&home)).await.unwrap();

        assert_eq!(home.ui.output().contains("use the same account"), warns);
    }
    assert!(home.ui.output().contains("the profiles c and a"));
}

#[tokio::test]
async fn uses_session_of_concurrent_login() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.save_session(&cluster.session(60), "session");
    let lock = lock_login(&ctx, None).await.unwrap();
    let other_login = async {
        ctx.save_session(&cluster.session(0), "session");
        drop(lock);
    };

    tokio::join!(automatic_login(&ctx), other_login).0.unwrap();

    assert!(cluster.requests(TOKEN_PATH).is_empty());
}

#[tokio::test]
async fn user_at_terminal_logs_in_after_logout() {
    let (_cluster, home) = cluster_and_home();
    let ctx = context(&home);
    ctx.session_attempts().record_session_ended();
    ctx.attempts().record_browser_opened();

    automatic_login(&ctx).await.unwrap();

    assert_eq!(ctx.session_attempts().since_session_ended(), None);
}

#[tokio::test]
async fn background_command_neither_undoes_logout_nor_repeats_pages() {
    let events: [fn(&TrustedContext<'_>); 3] = [
        |ctx| ctx.session_attempts().record_session_ended(),
        |ctx| assert!(ctx.attempts().record_browser_opened()),
        |ctx| (0..3).for_each(|_| ctx.session_attempts().record_unanswered_page()),
    ];

    for event in events {
        let (cluster, mut home) = cluster_and_home();
        home.ui.non_interactive = true;
        let ctx = context(&home);
        event(&ctx);

        let outcome = automatic_login(&ctx).await;

        assert!(matches!(outcome, Err(Error::LoginRequired { .. })));
        assert!(cluster.requests(gatepass_api::path::CLUSTER).is_empty());
    }
}

#[tokio::test]
async fn remembers_only_permanent_rejection() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);

    for (code, is_permanent) in [("rate_limited", false), ("session_ended", true)] {
        cluster.refuse_once(code);

        let error = login_command(&ctx).await.err().unwrap();

        let session = ctx.session().unwrap().unwrap();
        assert_eq!(matches!(error, Error::RejectedAfterLogin(_)), is_permanent);
        assert_eq!(
            ctx.attempts().would_reject_login(&session, None),
            is_permanent
        );
    }
}

#[tokio::test]
async fn skewed_provider_clock_stores_no_session() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    cluster.state().token_age = 3000;

    let outcome = login_command(&ctx).await;

    assert!(matches!(outcome, Err(Error::ClockSkew { .. })));
    assert!(ctx.session().unwrap().is_none());
}

#[test]
fn version_probe_must_not_log_in() {
    let (_cluster, mut home) = cluster_and_home();
    assert!(!login::is_unwanted(&home.settings));

    home.settings.is_version_probe = true;
    assert!(login::is_unwanted(&home.settings));
}

#[cfg(unix)]
#[tokio::test]
async fn workload_caches_credential_only_if_allowed() {
    let (cluster, mut home) = cluster_and_home();
    home.settings.workload = Some(crate::config::settings::TokenSource::Command(vec![
        "echo".into(),
        "token".into(),
    ]));

    for (caches, total_certificates) in [(false, 2), (true, 3)] {
        home.settings.caches_credentials = caches;

        for _ in 0..2 {
            let credential = login_command(&context(&home)).await.unwrap();
            assert!(credential.origin() == Origin::Job);
        }

        assert_eq!(
            cluster.requests(gatepass_api::path::CERTIFICATES).len(),
            total_certificates
        );
    }
}

#[tokio::test]
async fn shows_no_device_code_for_another_site() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    let own = cluster.url.as_str();

    for (page, qr_code) in [
        ("https://other.test", own),
        (own, "https://other.test"),
        ("http://127.0.0.1", own),
    ] {
        let code = json!({
            "device_code": "d", "user_code": "u", "expires_in": 600,
            "verification_uri": page, "verification_uri_complete": qr_code,
        });
        cluster.respond_once("/device", (200, code));

        let error = login_command(&ctx).await.err().unwrap();
        assert!(error.to_string().contains("on its own host"), "{error}");
        assert_eq!(home.ui.output(), "");
    }
}

#[tokio::test]
async fn tells_refused_scopes_from_refused_flow() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);

    for (code, kind) in [
        ("invalid_scope", ErrorKind::Scopes),
        ("unauthorized_client", ErrorKind::Device),
    ] {
        // The second request is without PKCE.
        cluster.respond_once("/device", (400, json!({"error": code})));
        cluster.respond_once("/device", (400, json!({"error": code})));

        let outcome = login_command(&ctx).await;

        assert!(matches!(outcome, Err(Error::Oidc(error)) if error.kind == kind));
    }
}
