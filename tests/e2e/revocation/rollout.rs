//! A replica stops while an API server's webhook call to it is in transit.

use std::io::Write as _;
use std::time::Instant;
use std::{fs, thread};

use harness::client::cert_client::CertClient;
use harness::issuer::Replica;
use harness::issuer::findings::credential_id;
use harness::net::line::Line;
use harness::net::tls;
use harness::operator::Operator;
use harness::system::process::until;
use harness::system::test_dirs::TestDirs;
use harness::world::World;
use serde_json::json;

static DIRS: TestDirs = TestDirs::new("rollout");

struct Rollout {
    world: World,
    /// The path from the API server to one of the webhooks.
    line: Line,
}

impl Rollout {
    fn start(name: &'static str, kubeconfig: &str, failure_policy: &str) -> Self {
        let mut line = None;
        let world = World::with_webhooks(&DIRS, name, |setup| {
            line = Some(setup.put_webhook_behind_line(kubeconfig));
            setup.edit(|config| config["limits"] = json!({"shutdownTimeout": "8s"}));

            // On a busy machine, the line may stall for longer than the usual timeout.
            let file = setup.api_server_files().join("authorization.yaml");
            let text = fs::read_to_string(&file).expect("init wrote the file");
            let text = text.replace("timeout: 3s", "timeout: 30s").replacen(
                "Policy: Deny",
                &format!("Policy: {failure_policy}"),
                1,
            );
            fs::write(file, text).expect("the test owns the file");
        });

        world.cluster.allow_list_pods("dev");
        let line = line.expect("the setup has run");
        Self { world, line }
    }

    fn alice(&self) -> CertClient {
        let world = &self.world;
        let machine = world.machine_without_desktop("alice");
        let alice = CertClient::from_machine(&machine, &world.issuer, &world.cluster);
        alice.wait_for_status(200, Instant::now());
        alice
    }

    /// Holds up the webhook call for a request of `client` until the old replica has closed its
    /// connection. Returns the status of the request.
    fn replace_replica_during_request(&self, successor: &Replica, client: &CertClient) -> u16 {
        let Self { world, line } = self;
        line.stall();
        let (bytes, closes) = (line.bytes_from_clients(), line.closes_by_servers());

        thread::scope(|scope| {
            let request = scope.spawn(|| client.list_pods().status);
            until("the call is in transit", || {
                line.bytes_from_clients() > bytes
            });

            line.switch_to(successor.webhook_port);
            world.issuer.signal("TERM");
            until("the old replica closes", || {
                line.closes_by_servers() > closes
            });
            line.resume();

            request.join().expect("the API server responds")
        })
    }
}

#[test]
fn blocked_user_stays_out_even_if_the_webhook_fails_open() {
    let rollout = Rollout::start("fail-open", "authorize.kubeconfig", "NoOpinion");
    let alice = rollout.alice();
    let successor = rollout.world.issuer.replica("successor");
    // `revoke` waits for the webhook probe, whose call must not be taken for Alice's.
    let operator = Operator::new(&rollout.world);
    operator
        .run(&["revoke", "--user=alice", "--block"])
        .expect_ok();
    alice.wait_for_status(403, Instant::now());

    assert_eq!(
        rollout.replace_replica_during_request(&successor, &alice),
        403
    );
}

#[test]
fn user_gets_in_although_a_client_delays_the_stop() {
    let rollout = Rollout::start("default-policy", "authorize.kubeconfig", "Deny");
    let (alice, issuer) = (rollout.alice(), &rollout.world.issuer);
    let successor = issuer.replica("successor");

    let address = format!("localhost:{}", issuer.direct_port());
    let mut silent_client = tls::connect(&issuer.serving_ca, None, &address);
    silent_client.flush().expect("the handshake succeeds");

    assert_eq!(
        rollout.replace_replica_during_request(&successor, &alice),
        200
    );
}

#[test]
fn audit_events_reach_the_next_replica() {
    let rollout = Rollout::start("audit", "audit.kubeconfig", "NoOpinion");
    let World {
        issuer, cluster, ..
    } = &rollout.world;
    let [earlier, later] = ["earlier", "later"].map(|name| {
        let identity =
            cluster.issue_certificate(&format!("break-glass:{name}"), &["gatepass:break-glass"]);
        (credential_id(&identity), CertClient::new(identity, cluster))
    });
    let successor = issuer.replica("successor");
    earlier.1.list_pods();
    until("the API server has a connection to the old replica", || {
        issuer.log().contains(&earlier.0)
    });

    rollout.replace_replica_during_request(&successor, &later.1);

    until("a replica reports the certificate", || {
        issuer.log().contains(&later.0) || successor.log().contains(&later.0)
    });
}
