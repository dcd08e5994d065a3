use gatepass_api::Token;
use gatepass_client::os::clock::SystemClock;
use gatepass_client::testing::revoked::revoked_response;
use time::OffsetDateTime;

use super::*;
use crate::commands::get_credential::recovery::tests::Client;

async fn list(client: &Client, emergency_credential: Option<ExecCredential>) -> Outcome {
    let server = Server {
        url: client.cluster.url.parse().unwrap(),
        ca: Some(client.cluster.ca.clone()),
        tls_server_name: None,
        proxy: None,
        headers: HeaderMap::new(),
    };
    let target = Ok(Target {
        provides_cluster_info: true,
        invocation: client.invocation(),
        server,
        emergency_credential,
    });
    let context = Context {
        name: "prod".into(),
        target,
    };

    let home = &client.home;
    let services = Services {
        paths: &home.paths,
        store: Ok(&home.store),
        clock: &SystemClock,
        ui: &home.ui,
    };
    let batch = Batch::new(home.context().trusted_issuers(), &[]).unwrap();
    let task = async |api: &Api| Ok(Reply::new(Outcome::Listed, api.get::<Value>("/").await?));
    let (Ok(reply) | Err(reply)) = context.run(services, &batch, &task).await;
    reply.outcome
}

#[tokio::test]
async fn repeats_task_with_renewed_credential_after_401() {
    let client = Client::new(&[401, 200]);
    assert_eq!(list(&client, None).await, Outcome::Listed);
    let tokens = [(); 2].map(|()| client.cluster.next().authorization.unwrap());
    assert_eq!(tokens, ["Bearer old", "Bearer new"]);
}

#[tokio::test]
async fn renews_only_once() {
    let client = Client::new(&[401, 401, 200]);
    assert_eq!(list(&client, None).await, Outcome::Failed);
    assert_eq!(client.requests(), [2, 1]);
}

#[tokio::test]
async fn does_not_renew_after_403() {
    let client = Client::new(&[403, 200]);
    assert_eq!(list(&client, None).await, Outcome::Forbidden);
    assert_eq!(client.requests(), [1, 0]);
}

#[tokio::test]
async fn does_not_replace_rejected_emergency_credential() {
    let client = Client::new(&[401, 200]);
    let emergency =
        ExecCredential::bearer(&Token::new("emergency".into()), OffsetDateTime::UNIX_EPOCH);
    assert_eq!(list(&client, Some(emergency)).await, Outcome::Failed);
    assert_eq!(client.requests(), [1, 0]);
}

#[tokio::test]
async fn rejection_of_revoked_session_starts_no_login() {
    let client = Client::with_issuer(&[401], |_, _| vec![revoked_response(Some(-60))]);
    assert_eq!(list(&client, None).await, Outcome::Failed);
    assert_eq!(client.requests(), [1, 1]);
}
