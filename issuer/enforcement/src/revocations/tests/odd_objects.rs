//! Objects that the API server accepts, but that kube's and serde_json's own types cannot parse.

use axum::body::Body;
use axum::http::Response;
use futures_util::TryStreamExt as _;
use gatepass_transport::api_server::ApiServer;
use kube::api::{DeleteParams, WatchParams};
use proptest::prelude::*;
use proptest::sample::select;
use proptest::test_runner::RngSeed;

use super::*;

/// JSON text, because a deep `Value` would overflow the stack.
fn odd_json() -> impl Strategy<Value = String> {
    let wrappers = select(vec![
        (r#"{"f:a":"#, "}"),
        (r#"{"$serde_json::private::RawValue":"#, "}"),
        ("[", "]"),
    ]);
    let leaves = select(vec![
        "{}",
        "null",
        r#""{""#,
        "1.7976931348623157e+308",
        "5e-324",
    ]);
    let depths = prop_oneof![0..4_usize, 20..160_usize, Just(10_000)];

    (wrappers, leaves, depths).prop_map(|((open, close), leaf, depth)| {
        format!("{}{leaf}{}", open.repeat(depth), close.repeat(depth))
    })
}

/// The issuer enforces a revocation whose `managedFields` have about 10,000 levels, but kubectl
/// fails on it with `exceeded max depth`, and so do `revocations` and `unrevoke`. It is listed with
/// `--all-contexts`, and can be deleted with `kubectl delete --raw`.
fn odd_metadata() -> impl Strategy<Value = String> {
    let times = select(vec![
        "0000-01-01T00:00:00Z",
        "2026-01-01T00:00:00Z",
        "9999-12-31T23:59:59Z",
        "10000-01-01T00:00:00Z",
    ]);

    (times, odd_json(), odd_json()).prop_map(|(time, fields, annotation)| {
        let annotations = json!({(gatepass_api::revocation::spread::ANNOTATION): annotation});
        format!(
            r#"{{"name": "odd", "creationTimestamp": "2026-09-21T14:13:20Z",
                "deletionTimestamp": "{time}", "annotations": {annotations},
                "managedFields": [{{"time": "{time}", "fieldsV1": {fields}}}]}}"#
        )
    })
}

fn responding_with(text: &str) -> ResourceClient {
    let line = text.replace('\n', "");
    let api_server = ApiServer::fake(move |_| Response::new(Body::from(line.clone())));
    ResourceClient::gatepass(api_server.into_client(), KIND)
}

async fn watch_one(event: &str) -> kube::Result<WatchChange> {
    let client = responding_with(event);
    let mut changes = client.watch(&WatchParams::default(), "1").await?;
    changes.try_next().await.map(Option::unwrap)
}

/// Deletes the object, and returns it as a get, a list and two forms of watch event deliver it.
#[tokio::main(flavor = "current_thread")]
async fn read_in_every_way(metadata: &str, spec: &str) -> [Object; 4] {
    let object = format!(r#"{{"metadata": {metadata}, "spec": {spec}}}"#);

    let client = responding_with(&object);
    client
        .delete("odd", &DeleteParams::default())
        .await
        .unwrap();
    let mut objects = vec![client.api.get("odd").await.unwrap()];

    let client = responding_with(&format!(r#"{{"items": [{object}], "metadata": {{}}}}"#));
    let listing = client.list(ListParams::default(), |object| objects.push(object));
    listing.await.unwrap();

    for event in [
        format!(r#"{{"type": "ADDED", "object": {object}}}"#),
        format!(r#"{{"object": {object}, "type": "MODIFIED"}}"#),
    ] {
        if let WatchChange::Applied(object) = watch_one(&event).await.unwrap() {
            objects.push(object);
        }
    }
    objects.try_into().unwrap()
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 64,
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn revocation_with_odd_metadata_is_valid(metadata in odd_metadata()) {
        let spec = json!({"target": {"user": "alice"}, "blockIssuance": true});

        for object in read_in_every_way(&metadata, &spec.to_string()) {
            let object = RevocationObject::new(object);
            let revocation = object.validate().unwrap();
            prop_assert_eq!(&json!(revocation.spec()), &spec);
            prop_assert_eq!(revocation.logged_in_before(), NOW);
        }
    }

    #[test]
    fn odd_spec_fails_no_request(spec in odd_json()) {
        for object in read_in_every_way(r#"{"name": "odd"}"#, &spec) {
            prop_assert_eq!(object.metadata.name.as_deref(), Some("odd"));
        }
    }
}

#[tokio::test]
async fn bookmark_has_its_version() {
    let event = r#"{"type": "BOOKMARK", "object": {"metadata": {"resourceVersion": "7"}}}"#;

    let change = watch_one(event).await;

    assert!(matches!(change, Ok(WatchChange::Bookmark(version)) if version == "7"));
}

#[tokio::test]
async fn error_event_fails_the_watch() {
    let change = watch_one(r#"{"type": "ERROR", "object": {"code": 410}}"#).await;

    assert!(matches!(change, Err(kube::Error::Api(status)) if status.code == 410));
}

#[tokio::test]
async fn malformed_response_is_not_blamed_on_etcd() {
    let error = watch_one("<html>").await.map(drop).unwrap_err();

    assert!(remedy(&error).contains("malformed"));
}
