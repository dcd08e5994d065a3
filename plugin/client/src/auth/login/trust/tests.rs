use gatepass_api::Flow;
use time::format_description::well_known::Rfc3339;

use super::*;
use crate::config::settings::TokenSource;
use crate::os::clock::{Clock as _, SystemClock};
use crate::testing::fake_home::{FakeHome, UNREACHABLE_URL};
use crate::testing::fake_issuer::{FakeServer, OWN_URL, fake_server};
use crate::testing::fixtures::{idp, info, pinned, test_session, url};

/// An issuer that describes its cluster once.
fn fake_issuer(mut response: ClusterInfo) -> FakeServer {
    response.url = OWN_URL.into();
    response.server_time = SystemClock.now().format(&Rfc3339).unwrap();
    fake_server(vec![(200, serde_json::to_value(response).unwrap())])
}

#[test]
fn rejects_control_characters_or_plain_http() {
    for change in [
        (|info: &mut ClusterInfo| info.cluster_id = "a\u{1b}[2J".into()) as fn(&mut ClusterInfo),
        |info| info.identity_providers[0].client_id = "a\u{202e}".into(),
        |info| info.identity_providers[0].scopes.push("a\n".into()),
        |info| info.identity_providers[0].issuer = "http://idp".into(),
    ] {
        let mut hostile = info();
        change(&mut hostile);
        assert!(matches!(
            pins_from_discovery(&url("https://a"), &hostile, None, None),
            Err(TrustError::NoIdp { .. })
        ));
    }
}

#[test]
fn multiple_providers_require_a_choice() {
    let mut cluster = info();
    cluster.identity_providers.push(idp("https://second"));
    let issuer_url = url("https://a");
    let error = pins_from_discovery(&issuer_url, &cluster, None, None).unwrap_err();
    assert!(error.hint().unwrap().contains("--idp"), "{error}");
    let chosen = pins_from_discovery(&issuer_url, &cluster, Some("https://second"), None).unwrap();
    assert_eq!(chosen.identity_provider.issuer, "https://second");
    let error =
        pins_from_discovery(&issuer_url, &cluster, Some("https://third"), None).unwrap_err();
    assert!(error.to_string().contains("does not accept"), "{error}");
}

#[test]
fn shows_private_provider_ca() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let mut trusted = home.trust(|_| {});
    trusted.identity_provider.certificate_authority = Some("PEM".into());
    show_pins(&home.context(), "new issuer", &trusted);
    let output = home.ui.output();
    assert!(
        output.contains(&format!(
            "identity provider  {UNREACHABLE_URL} (a private CA)"
        )),
        "{output}"
    );
}

#[test]
fn rejects_provider_with_unknown_flow() {
    let mut cluster = info();
    cluster.identity_providers[0].flows = vec![Flow::Other("telepathy".into())];
    assert!(matches!(
        pins_from_discovery(&url("https://a"), &cluster, None, None),
        Err(TrustError::NoIdp { .. })
    ));
}

#[tokio::test]
async fn does_not_trust_issuer_from_environment() {
    let home = FakeHome::new(UNREACHABLE_URL, true);
    let result = trust_for_login(&home.context(), &LoginOptions::default()).await;
    assert!(matches!(
        result,
        Err(Error::Trust(TrustError::NotTrusted(_)))
    ));
}

#[tokio::test]
async fn stale_login_does_not_revert_new_pins() {
    let issuer = fake_issuer(info());
    let home = FakeHome::new(&issuer.url, true);
    let mut stale = home.trusted(|trusted| trusted.identity_provider.issuer = "https://idp".into());
    stale.pins.certificate_authority = Some(issuer.ca.clone());
    let new_pins = home.trust(|trusted| trusted.identity_provider.issuer = "https://other".into());
    refresh_pins(&stale, &LoginOptions::default())
        .await
        .unwrap();
    assert_eq!(home.context().trusted_issuers().all().unwrap(), [new_pins]);
}

/// An issuer that restarts during an outage of the provider does not know that the provider
/// supports `groups`.
#[tokio::test]
async fn keeps_scopes_while_issuer_cannot_reach_provider() {
    let mut discovery = Discovery::new(info(), None);
    discovery.cluster.url = OWN_URL.into();
    discovery.cluster.server_time = SystemClock.now().format(&Rfc3339).unwrap();
    discovery.cluster.identity_providers[0].scopes = vec!["openid".into()];
    discovery.unreachable = vec!["https://idp".into()];
    let issuer = fake_server(vec![(200, serde_json::to_value(discovery).unwrap()); 2]);
    let home = FakeHome::new(&issuer.url, true);
    let ctx = home.trusted(|trusted| {
        trusted.certificate_authority = Some(issuer.ca.clone());
        trusted.identity_provider.issuer = "https://idp".into();
    });
    let args = LoginOptions::default();
    let (_, requested, _) = refresh_pins(&ctx, &args).await.unwrap();
    assert_eq!(requested.scopes, ["openid", "groups"]);
    assert_eq!(home.ui.output(), "");
    let (proposed, _) = propose_pins(&ctx, Some(issuer.ca.clone()), &args, Some(&ctx.pins))
        .await
        .unwrap();
    assert_eq!(proposed.identity_provider.scopes, requested.scopes);
}

#[tokio::test]
async fn workload_rejects_changed_cluster_id() {
    for (cluster_id, is_same) in [("prod-1", true), ("other", false)] {
        let mut response = info();
        response.cluster_id = cluster_id.into();
        response.identity_providers[0].flows = vec![Flow::Workload];
        let issuer = fake_issuer(response);
        let mut home = FakeHome::new(&issuer.url, false);
        home.trust(|trusted| trusted.certificate_authority = Some(issuer.ca.clone()));
        home.settings.workload = Some(TokenSource::Command(Vec::new()));
        assert_eq!(trust_for_workload(&home.context()).await.is_ok(), is_same);
    }
}

#[tokio::test]
async fn keeps_only_granted_scopes_of_other_clusters() {
    let issuer = fake_issuer(info());
    let home = FakeHome::new(&issuer.url, true);
    let ctx = home.trusted(|trusted| {
        trusted.certificate_authority = Some(issuer.ca.clone());
        trusted.identity_provider.issuer = "https://idp".into();
    });
    home.trust(|other| {
        (other.url, other.cluster_id) = (UNREACHABLE_URL.into(), "other".into());
        other.identity_provider.issuer = "https://idp".into();
        other.identity_provider.scopes = vec!["email".into(), "never-granted".into()];
    });
    let mut session = test_session("alice", SystemClock.now(), "t");
    session.scopes = vec!["openid".into(), "email".into(), "of-no-cluster".into()];
    ctx.save_session(&session, "session");
    let (_, requested, _) = refresh_pins(&ctx, &LoginOptions::default()).await.unwrap();
    assert_eq!(requested.scopes, ["openid", "groups", "email"]);
}

#[tokio::test]
async fn other_cluster_does_not_keep_offline_access_alive() {
    let issuer = fake_issuer(info());
    let home = FakeHome::new(&issuer.url, true);
    let ctx = home.trusted(|trusted| {
        trusted.certificate_authority = Some(issuer.ca.clone());
        trusted.identity_provider.issuer = "https://idp".into();
    });
    let offline = vec!["openid".to_owned(), "offline_access".to_owned()];
    home.trust(|other| {
        (other.url, other.cluster_id) = (UNREACHABLE_URL.into(), "other".into());
        other.identity_provider.issuer = "https://idp".into();
        other.identity_provider.scopes = offline.clone();
    });
    let mut session = test_session("alice", SystemClock.now(), "t");
    session.scopes = offline.clone();
    session.refresh_token = Some(gatepass_api::Token::new("refresh".into()));
    ctx.save_session(&session, "session");

    let (_, requested, _) = refresh_pins(&ctx, &LoginOptions::default()).await.unwrap();

    assert_eq!(requested.scopes, ["openid", "groups"]);
    session.scopes = requested.scopes;
    assert_eq!(session.missing_scopes(&offline), None);
    session.refresh_token = None;
    assert_eq!(session.missing_scopes(&offline).unwrap(), "offline_access");
}

#[tokio::test]
async fn checks_existing_pins_against_configuration() {
    let mut home = FakeHome::new(UNREACHABLE_URL, true);
    home.trust(|_| {});
    let entry = |cluster_id: &str, idp: &str| IssuerSettings {
        url: UNREACHABLE_URL.into(),
        certificate_authority: None,
        cluster_id: Some(cluster_id.into()),
        identity_provider: Some(idp.into()),
    };
    home.settings.file.issuers = vec![entry("prod-1", UNREACHABLE_URL)];
    assert!(ensure_trusted(&home.context()).await.is_ok());
    home.settings.file.issuers = vec![entry("other", UNREACHABLE_URL)];
    let other_cluster = ensure_trusted(&home.context()).await;
    assert!(matches!(
        other_cluster,
        Err(Error::Trust(TrustError::ClusterMismatch { .. }))
    ));
    let changed_pin = async |home: &FakeHome| match ensure_trusted(&home.context()).await {
        Err(Error::Trust(TrustError::PinChanged { what, .. })) => what,
        other => panic!("{:?}", other.err()),
    };
    home.settings.file.issuers = vec![entry("prod-1", "https://other")];
    assert_eq!(changed_pin(&home).await, "the identity provider");
    home.settings.file.issuers.clear();
    home.settings.issuer_ca = Some("OTHER".into());
    assert_eq!(changed_pin(&home).await, "its CA");
}

/// A bundle of two CAs, in both orders.
fn reordered_bundles() -> [Option<String>; 2] {
    let [old, new] = ["old", "new"].map(|name| pem::encode(&pem::Pem::new("CERTIFICATE", name)));
    [Some(format!("{old}{new}")), Some(format!("{new}{old}"))]
}

#[test]
fn kubeconfig_may_list_pinned_cas_in_any_order() {
    let [pinned, reordered] = reordered_bundles();
    let mut home = FakeHome::new(UNREACHABLE_URL, false);
    home.settings.issuer_ca = reordered;

    assert!(check_ca(&home.context(), pinned.as_deref()).is_ok());
    let error = check_ca(&home.context(), Some("another CA")).unwrap_err();
    assert!(error.to_string().contains("was a private CA"), "{error}");
    let error = check_ca(&home.context(), None).unwrap_err();
    assert!(error.to_string().contains("was a system CA"), "{error}");
}

#[test]
fn reordered_cas_do_not_change_pins() {
    let [existing, mut proposed] = reordered_bundles().map(|bundle| {
        let mut pins = pinned();
        pins.certificate_authority.clone_from(&bundle);
        pins.identity_provider.certificate_authority = bundle;
        pins
    });

    carry_over(&existing, &mut proposed);

    assert_eq!(proposed, existing);
}
