//! Creates objects in bulk by writing directly to etcd, which is twenty times faster than one API
//! request per object.

use std::ops::Range;
use std::time::Duration;

use serde_json::{Value, json};

use super::{Cluster, base64};
use crate::net::http::Http;
use crate::system::process::within;

/// Objects per transaction. etcd allows 128 operations and 1.5 MB.
const BATCH_SIZE: usize = 100;

impl Cluster {
    /// Creates a pod through the API server. It is never scheduled, and has an annotation of
    /// `annotation_size` bytes.
    ///
    /// Call this only once per cluster: it also creates the `default` service account, and fails if
    /// that exists.
    pub fn add_pod(&self, name: &str, annotation_size: usize) {
        self.admin_ok(&["create", "serviceaccount", "default"]);
        let file = self.dir.join("pod.json");
        std::fs::write(&file, pod(name, annotation_size).to_string())
            .expect("the test directory is writable");
        self.admin_ok(&["create", "-f", &file.display().to_string()]);
    }

    /// Writes one pod per number directly to etcd. The pods are like the one that `add_pod`
    /// creates.
    pub fn add_pods(&self, numbers: Range<usize>, annotation_size: usize) {
        let pods = numbers.map(|number| pod(&format!("p{number}"), annotation_size));
        self.write_to_etcd("pods/default", "/api/v1/namespaces/default/pods", pods);
    }

    /// Writes objects under `prefix` in etcd, and waits until the API server's cache serves the
    /// last one at `path`.
    pub fn write_to_etcd(&self, prefix: &str, path: &str, objects: impl Iterator<Item = Value>) {
        let (http, mut objects, mut last_name) = (Http::plain(), objects.peekable(), String::new());
        while objects.peek().is_some() {
            let puts = objects.by_ref().take(BATCH_SIZE).map(|mut object| {
                let metadata = &mut object["metadata"];
                last_name = metadata["name"].as_str().expect("a name").to_owned();
                metadata["uid"] = last_name.clone().into();
                metadata["creationTimestamp"] = "2026-01-01T00:00:00Z".into();
                let key = format!("/registry/{prefix}/{last_name}");
                json!({"requestPut": {"key": base64(&key), "value": base64(&object.to_string())}})
            });
            let transaction = json!({"success": puts.collect::<Vec<_>>()});
            http.post_json(&format!("{}/v3/kv/txn", self.etcd_url), &transaction);
        }
        let cache_query =
            format!("{path}?resourceVersion=0&fieldSelector=metadata.name={last_name}");
        within(
            Duration::from_secs(300),
            "the API server's cache contains the new objects",
            || {
                let list = self.admin(&["get", "--raw", &cache_query]).stdout;
                String::from_utf8_lossy(&list).contains(&last_name)
            },
        );
    }
}

fn pod(name: &str, annotation_size: usize) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            "name": name,
            "namespace": "default",
            "annotations": {"a": "x".repeat(annotation_size)},
        },
        "spec": {
            "schedulerName": "nobody",
            "automountServiceAccountToken": false,
            "containers": [{"name": "c", "image": "i"}],
        },
    })
}
