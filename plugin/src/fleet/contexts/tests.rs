use gatepass_api::Token;
use gatepass_api::kubeconfig::EXTENSION;
use gatepass_client::os::clock::SystemClock;
use gatepass_client::testing::revoked::revoked_response;
use serde_json::{Value, json};
use time::OffsetDateTime;

use super::*;
use crate::credential::recovery::tests::Client;
use crate::kubernetes::kubeconfig::tests::context;

async fn list(client: &Client, emergency_credential: Option<ExecCredential>) -> Outcome {
    let server = ApiSettings {
        endpoint: Endpoint::new(&client.cluster.url, Some(&client.cluster.ca)),
        headers: HeaderMap::new(),
    };
    let access = Ok(Access {
        provides_cluster_info: true,
        namespace: None,
        invocation: client.invocation(),
        server,
        emergency_credential,
    });
    let context = FleetContext {
        name: "prod".into(),
        is_hidden: false,
        access,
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

#[test]
fn recognizes_opaque_command_by_its_cluster() {
    let script = json!({"command": "login.sh"});
    let issuers = ["https://gateway.test".to_owned()];
    for cluster in [
        json!({"server": "https://GATEWAY.test:443/"}),
        json!({"extensions": [{"name": EXTENSION, "extension": {"issuer": "https://a.test"}}]}),
        json!({"extensions": [{"name": "gatepass.dev/fleet", "extension": {"name": "a"}}]}),
    ] {
        assert!(
            is_gatepass(&context(&cluster, &script), &issuers),
            "{cluster}"
        );
    }
}

#[test]
fn ignores_other_plugins() {
    let cluster = json!({"server": "https://api.test"});
    let is_selected = |script: &str| {
        let exec = json!({"command": "sh", "args": ["-c", script]});
        is_gatepass(&context(&cluster, &exec), &["https://a.test".into()])
    };

    assert!(is_selected("exec kubectl gatepass get-credential"));
    assert!(!is_selected("aws eks get-token --cluster-name gatepass"));
}

#[test]
fn warns_if_a_repeated_name_hides_a_gatepass_cluster() {
    let [eu, us, unrelated] = ["https://eu.test", "https://us.test", "https://kind.test"];
    for (context, cluster, server, repeated_name) in [
        ("prod", "us", us, Some("prod")),
        ("other", "eu", us, Some("eu")),
        ("other", "us", us, None),
        ("prod", "eu", eu, None),
        ("prod", "kind", unrelated, None),
    ] {
        let config = json!({
            "contexts": [
                {"name": "prod", "context": {"cluster": "eu"}},
                {"name": context, "context": {"cluster": cluster}},
            ],
            "clusters": [
                {"name": "eu", "cluster": {"server": eu}},
                {"name": cluster, "cluster": {"server": server}},
            ],
        });
        let config = Config::parse(&config.to_string()).unwrap();

        let issuers = [eu.into(), us.into()];
        let hidden = hidden_clusters(&config.contexts, &config.shadowed, &issuers);

        let names = hidden.iter().map(|(server, entry)| (*server, &*entry.name));
        let expected = repeated_name.map(|name| (us, name));
        assert_eq!(Vec::from_iter(names), Vec::from_iter(expected));
    }
}
