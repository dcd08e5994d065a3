use aws_lc_rs::rand::SystemRandom;
use serde_json::{Value, json};

use super::*;
use crate::kubernetes::store::fake::FakeApiServer;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

/// A cluster where the chart has just been installed.
fn fresh_cluster() -> FakeApiServer {
    let api_server = FakeApiServer::default();
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "keys"}});
    api_server.state().insert("keys", secret);
    api_server
}

fn secret_data(api_server: &FakeApiServer) -> Value {
    api_server.state().objects["keys"]["data"].clone()
}

/// A replica with its own empty directory.
fn replica(api_server: &FakeApiServer) -> (KeySecret, tempfile::TempDir) {
    let directory = tempfile::tempdir().unwrap();
    let keys = KeySecret {
        secrets: Api::default_namespaced(api_server.client()),
        name: "keys".into(),
        directory: directory.path().to_owned(),
        changed: Arc::default(),
    };
    (keys, directory)
}

async fn start((replica, _): &(KeySecret, tempfile::TempDir)) -> Files {
    replica.load_or_generate(NOW, &SystemRandom::new()).await.unwrap();
    replica.read_local().unwrap()
}

#[tokio::test(start_paused = true)]
async fn concurrent_replicas_agree_on_keys() {
    let api_server = fresh_cluster();
    let replicas = [(); 3].map(|()| replica(&api_server));
    let [first, second, third] = &replicas;
    let (first_keys, second_keys, third_keys) = tokio::join!(start(first), start(second), start(third));
    assert!(first_keys == second_keys && second_keys == third_keys && first_keys.len() > 8);
    let data_before = secret_data(&api_server);
    assert!(start(&replica(&api_server)).await == first_keys);
    assert_eq!(secret_data(&api_server), data_before);
}

#[tokio::test(start_paused = true)]
async fn running_replica_restores_emptied_secret() {
    let api_server = fresh_cluster();
    let running = replica(&api_server);
    let keys = start(&running).await;
    let (running, _directory) = running;
    tokio::spawn(running.sync_forever());
    let empty_secret = json!({"metadata": {"name": "keys"}});
    api_server.state().insert("keys", empty_secret);
    assert!(start(&replica(&api_server)).await == keys);
}

#[tokio::test(start_paused = true)]
async fn copies_changed_keys() {
    let api_server = fresh_cluster();
    let replica = replica(&api_server);
    start(&replica).await;
    let mut secret = api_server.state().objects["keys"].clone();
    secret["data"] = json!({"marker.key": "bmV3"});
    api_server.state().insert("keys", secret);
    assert!(start(&replica).await == Files::from([("marker.key".into(), ByteString(b"new".into()))]));
}
