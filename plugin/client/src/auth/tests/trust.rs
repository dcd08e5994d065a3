use super::{cluster_and_home, context};
use crate::auth::login::{LoginOptions, ensure_trusted, propose_pins, trust_for_login};
use crate::config::settings::IssuerSettings;
use crate::testing::fake_cluster::FakeCluster;
use crate::testing::fake_home::FakeHome;

/// A machine whose kubeconfig names the cluster and its CA, but that has no pins.
fn new_home(cluster: &FakeCluster, interactive: bool) -> FakeHome {
    let mut home = FakeHome::new(&cluster.url, interactive);
    home.settings.issuer_ca = Some(cluster.ca.clone());
    home
}

#[tokio::test]
async fn new_issuer_needs_confirmation_at_terminal() {
    let cluster = FakeCluster::start();

    for (interactive, confirms) in [(true, true), (true, false), (false, true)] {
        let mut home = new_home(&cluster, interactive);
        home.ui.confirms = confirms;

        let is_trusted = ensure_trusted(&home.context()).await.is_ok();

        assert_eq!(is_trusted, interactive && confirms);
        assert_eq!(home.context().pinned().is_ok(), is_trusted);
    }
}

#[tokio::test]
async fn configured_issuer_is_trusted_only_with_configured_ca() {
    let cluster = FakeCluster::start();
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, &cluster.ca).unwrap();

    for ca in [Some(file.path()), None] {
        let mut home = new_home(&cluster, false);
        home.settings.file.issuers = vec![IssuerSettings {
            url: cluster.url.clone(),
            certificate_authority: ca.map(Into::into),
            cluster_id: None,
            identity_provider: None,
        }];

        assert_eq!(ensure_trusted(&home.context()).await.is_ok(), ca.is_some());
    }
}

#[tokio::test]
async fn login_trusts_typed_url() {
    let cluster = FakeCluster::start();
    let home = new_home(&cluster, false);
    let args = LoginOptions {
        issuer: Some(cluster.url.clone()),
        ..LoginOptions::default()
    };

    let pins = trust_for_login(&home.context(), &args).await.unwrap();

    assert_eq!(context(&home).pins, pins);
}

#[tokio::test]
async fn login_cannot_change_pinned_provider() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);

    for (idp, is_pinned) in [(cluster.url.as_str(), true), ("https://other", false)] {
        let args = LoginOptions {
            idp: Some(idp.into()),
            ..LoginOptions::default()
        };
        assert_eq!(trust_for_login(&ctx, &args).await.is_ok(), is_pinned);
    }
}

#[tokio::test]
async fn new_pins_keep_ca_only_of_same_provider() {
    let (cluster, home) = cluster_and_home();
    let ctx = context(&home);
    let args = LoginOptions::default();

    for (idp, is_same) in [(cluster.url.as_str(), true), ("https://other", false)] {
        let mut old = ctx.pins.clone();
        old.identity_provider.issuer = idp.into();

        let (new, _) = propose_pins(&ctx, Some(cluster.ca.clone()), &args, Some(&old))
            .await
            .unwrap();

        assert_eq!(
            new.identity_provider.certificate_authority.is_some(),
            is_same
        );
    }
}
