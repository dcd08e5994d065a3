//! An issuer that watches a cluster's revocations with its own service account, and a client that
//! calls its webhook as an API server does.

use std::path::Path;
use std::process::Output;
use std::sync::OnceLock;

use gatepass_api::path;
use harness::idp::Idp;
use harness::issuer::{Issuer, IssuerSetup, Replica};
use harness::kubernetes::cluster::Cluster;
use harness::net::http::{Http, HttpResponse};
use harness::system::process::{until, write_atomically};
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

pub(super) static DIRS: TestDirs = TestDirs::new("store");

/// A cluster with the Revocation CRD, shared by the tests that do not need their own.
pub(super) fn cluster_with_crd() -> &'static Cluster {
    static CLUSTER: OnceLock<Cluster> = OnceLock::new();
    CLUSTER.get_or_init(|| {
        let cluster = Cluster::start(&DIRS.dir("cluster"));
        install_crd(&cluster);
        cluster
    })
}

/// Creates the Revocation CRD and the issuer's service account.
pub(super) fn install_crd(cluster: &Cluster) {
    cluster.issuer_kubeconfig();
}

fn output_text(out: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&out.stdout),
        String::from_utf8_lossy(&out.stderr)
    )
}

pub(super) fn try_apply(cluster: &Cluster, name: &str, spec: &Value) -> Output {
    let object = json!({
        "apiVersion": "gatepass.dev/v1alpha1",
        "kind": "Revocation",
        "metadata": {"name": name},
        "spec": spec,
    });
    let file = cluster
        .admin_kubeconfig()
        .with_file_name(format!("{name}.json"));
    write_atomically(&file, &object.to_string());
    cluster.admin(&["apply", "-f", &file.display().to_string()])
}

pub(super) fn apply(cluster: &Cluster, name: &str, spec: &Value) {
    let out = try_apply(cluster, name, spec);
    assert!(out.status.success(), "{name}: {}", output_text(&out));
}

/// Asserts that the API server rejects the revocation, and returns kubectl's output.
pub(super) fn apply_rejected(cluster: &Cluster, name: &str, spec: &Value) -> String {
    let out = try_apply(cluster, name, spec);
    assert!(
        !out.status.success(),
        "{name} was accepted: {}",
        output_text(&out)
    );
    output_text(&out)
}

pub(super) fn delete(cluster: &Cluster, name: &str) {
    let out = cluster.admin(&["delete", "revocation", name]);
    assert!(out.status.success(), "{name}: {}", output_text(&out));
}

pub(super) fn revocation(cluster: &Cluster, name: &str) -> Value {
    let out = cluster.admin(&["get", "revocation", name, "-o", "json"]);
    assert!(out.status.success(), "{name}: {}", output_text(&out));
    serde_json::from_slice(&out.stdout).expect("kubectl prints JSON")
}

/// An authenticated client of an issuer's authorization webhook.
pub(crate) struct Webhook {
    http: Http,
    url: String,
}

pub(super) struct Fixture<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) issuer: Issuer,
    pub(super) webhook: Webhook,
    replicas: std::sync::Mutex<Vec<Replica>>,
    _idp: Idp,
}

impl<'a> Fixture<'a> {
    pub(super) fn new(
        name: &'static str,
        cluster: &'a Cluster,
        edit_config: impl FnOnce(&mut Value),
    ) -> Self {
        let dir = DIRS.dir(name);
        let idp = Idp::start(&dir.join("idp"));
        let setup = IssuerSetup::init(&dir.join("issuer"), name, &idp).for_cluster(cluster);
        setup.edit(edit_config);
        let files = setup.api_server_files();
        let issuer = setup.serve();
        let webhook = Webhook::from_files(&files);
        until("the issuer has loaded the revocations", || {
            webhook.review("nobody", "", "", "").status == 200
        });
        Self {
            cluster,
            issuer,
            webhook,
            replicas: std::sync::Mutex::default(),
            _idp: idp,
        }
    }

    /// Starts another replica with the same configuration, and returns a client of its webhook.
    pub(super) fn start_replica(&self, name: &str) -> Webhook {
        let replica = self.issuer.replica(name);
        let webhook = Webhook::from_files(&replica.api_server_files);
        self.replicas
            .lock()
            .expect("no thread panics while holding the lock")
            .push(replica);
        until("the issuer has loaded the revocations", || {
            webhook.review("nobody", "", "", "").status == 200
        });
        webhook
    }

    /// Waits until the revocation's `Accepted` condition has this status.
    #[track_caller]
    pub(super) fn wait_for_accepted_condition(&self, name: &str, status: &str) {
        until("the Accepted condition is set", || {
            let object = revocation(self.cluster, name);
            let condition = &object["status"]["conditions"][0];
            condition["type"] == "Accepted" && condition["status"] == status
        });
    }
}

impl Webhook {
    /// Reads the webhook kubeconfig that `init` writes for API servers.
    pub(crate) fn from_files(files: &Path) -> Self {
        let text = std::fs::read_to_string(files.join("authorize.kubeconfig"))
            .expect("init wrote the kubeconfig");
        let kubeconfig: Value = serde_saphyr::from_str(&text).expect("YAML");
        let (cluster, user) = (
            &kubeconfig["clusters"][0]["cluster"],
            &kubeconfig["users"][0]["user"],
        );
        let pem = |data: &Value| {
            let data = data.as_str().expect("base64");
            let bytes = data_encoding::BASE64.decode(data.as_bytes());
            String::from_utf8(bytes.expect("base64")).expect("PEM")
        };
        let url = cluster["server"].as_str().expect("a URL");
        assert!(url.ends_with(path::AUTHORIZE), "{url}");
        Self {
            http: Http::with_client_cert(
                &pem(&cluster["certificate-authority-data"]),
                &pem(&user["client-certificate-data"]),
                &pem(&user["client-key-data"]),
            ),
            url: url.to_owned(),
        }
    }

    /// Sends a SubjectAccessReview, as an API server does.
    pub(super) fn review(
        &self,
        user: &str,
        uid: &str,
        group: &str,
        credential_id: &str,
    ) -> HttpResponse {
        let review = json!({
            "apiVersion": "authorization.k8s.io/v1",
            "kind": "SubjectAccessReview",
            "metadata": {},
            "spec": {
                "user": user,
                "uid": uid,
                "groups": [group, "system:authenticated"],
                "extra": {"authentication.kubernetes.io/credential-id": [credential_id]},
                "resourceAttributes": {
                    "namespace": "default",
                    "verb": "list",
                    "version": "v1",
                    "resource": "pods",
                },
            },
            "status": {"allowed": false},
        });
        let headers = [("content-type", "application/json")];
        self.http
            .send("POST", &self.url, &headers, review.to_string().into_bytes())
            .expect("the issuer responds")
    }

    /// The reason if the request is denied, or `None`.
    pub(crate) fn denial_reason(
        &self,
        user: &str,
        uid: &str,
        group: &str,
        credential_id: &str,
    ) -> Option<String> {
        let response = self.review(user, uid, group, credential_id);
        assert_eq!(
            response.status,
            200,
            "{}",
            String::from_utf8_lossy(&response.body)
        );
        let status = response.json()["status"].take();
        (status["denied"] == true).then(|| status["reason"].as_str().expect("a reason").to_owned())
    }

    /// Waits until the request is denied, and returns the reason.
    #[track_caller]
    pub(crate) fn until_denied(
        &self,
        user: &str,
        uid: &str,
        group: &str,
        credential_id: &str,
    ) -> String {
        until("the request is denied", || {
            self.denial_reason(user, uid, group, credential_id)
        })
    }
}
