//! Requests under `sudo`, and the hint that suggests it.

use super::*;

#[tokio::test]
async fn adds_sudo_group_only_while_role_is_available() {
    let (fixture, _) = sudo_fixture().await;
    let (_, upstream_headers) = fixture.list_pods(&[]).await;
    assert_eq!(
        upstream_headers["impersonate-group"],
        json!(["dev", "gatepass:sudo:debug"])
    );
    let self_impersonation = [
        ("impersonate-user", "idp:alice"),
        ("impersonate-group", "gatepass:sudo:root"),
    ];
    let (_, refusal) = fixture.list_pods(&self_impersonation).await;
    assert!(
        refusal["message"]
            .as_str()
            .unwrap()
            .contains("cannot impersonate `gatepass:"),
        "{refusal}"
    );
    fixture
        .issuer
        .reload(|yaml| yaml.replace("role: debug, for: [dev]", "role: debug, for: [dba]"));
    assert_eq!(fixture.list_pods(&[]).await.0, 401);
}

#[tokio::test]
async fn revoking_either_session_ends_sudo() {
    for index in 0..2 {
        let (fixture, sessions) = sudo_fixture().await;
        fixture
            .issuer
            .revoke(Target::Session(sessions[index].clone()))
            .await;
        assert_eq!(fixture.list_pods(&[]).await.0, 403);
    }
}

#[tokio::test]
async fn suggests_sudo_to_eligible_users_on_403() {
    let sudo_hint = async |fixture: &GatewayFixture, headers: &[(&str, &str)]| {
        let response = fixture.start_request(Request::get("/api"), headers).await;
        let warning = response.headers().get("warning");
        warning.map(|warning| warning.to_str().unwrap().to_owned())
    };
    let (fixture, force_403) = (
        GatewayFixture::with_api_routes(|_| authorizing_api_server(|_| true)).await,
        ("x-status", "403"),
    );
    assert!(
        sudo_hint(&fixture, &[force_403])
            .await
            .unwrap()
            .contains("sudo --role admin|root|debug|lax --reason")
    );
    assert_eq!(sudo_hint(&fixture, &[]).await, None);
    assert_eq!(
        sudo_hint(&fixture, &[force_403, ("impersonate-user", "bob")]).await,
        None
    );
    assert_eq!(
        sudo_hint(&delegation::with_delegation(fixture).await, &[force_403]).await,
        None
    );
    let hint_with_roles = async |roles| {
        let issuer =
            TestIssuer::configured(|yaml| format!("{yaml}gateway: {{}}\nsudo: [{roles}]\n"));
        sudo_hint(
            &GatewayFixture::with_issuer(issuer, |_| Router::new()).await,
            &[force_403],
        )
        .await
    };
    assert!(
        hint_with_roles("{role: only, for: [dev]}")
            .await
            .unwrap()
            .contains("sudo --reason")
    );
    assert_eq!(hint_with_roles("").await, None);
}
