//! Tests of issuer pinning.

use gatepass_api::Flow;

use super::*;
use crate::testing::fixtures::{idp, info, pinned, url};
use crate::testing::private_tempdir;

fn changed_pin(change: impl Fn(&mut ClusterInfo)) -> Option<&'static str> {
    let mut current = info();
    change(&mut current);
    match check_pins(&pinned(), &url("https://a"), &current) {
        Ok(_) => None,
        Err(TrustError::PinChanged { what, .. }) => Some(what),
        Err(other) => panic!("{other}"),
    }
}

#[test]
fn rejects_changed_pins() {
    assert_eq!(changed_pin(|_| {}), None);
    assert_eq!(
        changed_pin(|info| info.cluster_id = "prod-2".into()),
        Some("the cluster ID")
    );
    assert_eq!(
        changed_pin(|info| info.identity_providers = vec![idp("https://evil")]),
        Some("the identity provider")
    );
    assert_eq!(
        changed_pin(|info| info.identity_providers[0].client_id = "x".into()),
        Some("the identity provider")
    );
    assert_eq!(
        changed_pin(|info| info.identity_providers[0].binding = Binding::Off),
        Some("binding ID tokens to a key")
    );
    let workloads_only = |info: &mut ClusterInfo| {
        info.identity_providers[0].binding = Binding::Off;
        info.identity_providers[0].flows = vec![Flow::Workload];
    };
    assert_eq!(
        changed_pin(workloads_only),
        None,
        "workloads need no binding"
    );
}

#[test]
fn allows_new_providers_or_scopes() {
    assert_eq!(
        changed_pin(|info| info.identity_providers.push(idp("https://second"))),
        None
    );
    assert_eq!(
        changed_pin(|info| info.identity_providers[0].scopes = vec!["openid".into(), "more".into()]),
        None
    );
}

#[test]
fn clamps_stored_clock_offset() {
    let mut trusted = pinned();
    trusted.measured_offset = Duration::MAX;
    assert_eq!(trusted.clock_offset(), MAX_OFFSET);
}

#[test]
fn persists_trusted_issuers() {
    let dir = private_tempdir();
    let file = TrustedIssuersFile::new(dir.path());
    assert_eq!(file.all().unwrap(), []);
    file.save(pinned(), &url("https://a"), None).unwrap();
    let mut updated = pinned();
    updated.shown.insert("work".into(), "login".into());
    file.save(updated.clone(), &url("https://a"), None).unwrap();
    assert_eq!(file.all().unwrap(), [updated.clone()]);
    assert_eq!(file.find(&url("https://a")).unwrap(), Some(updated));
    assert_eq!(file.find(&url("https://other")).unwrap(), None);
}

#[test]
fn refresh_uses_ca_trusted_at_login() {
    let settings = Settings::default();
    let mut idp = pinned().identity_provider;
    idp.certificate_authority = Some("another issuer's".into());
    for (login_ca, expected) in [
        (
            Some(LoginCa::Pem("the login's".into())),
            Some("the login's"),
        ),
        (Some(LoginCa::System), None),
        // If a stored session has no CA, the pinned CA is used.
        (None, Some("another issuer's")),
    ] {
        let ca = idp.ca_for_session(login_ca.as_ref(), &settings).unwrap();
        assert_eq!(ca.as_deref(), expected);
    }
}
