//! `make cluster`: installs the Helm chart on a Kubernetes node for interactive use with a browser.
//! Runs until Ctrl-C.

use std::io;
use std::process::ExitCode;

use harness::demo::interactive::run_interactive;
use harness::demo::{print_line, run};
use harness::idp::Idp;
use harness::issuer::setup_command;
use harness::kubernetes::helm::Release;
use harness::kubernetes::node::Node;
use harness::system::test_dirs::TestDirs;

static DIRS: TestDirs = TestDirs::new("cluster");

fn main() -> ExitCode {
    run(|| {
        run_cluster()?;
        print_line("Nothing is left running.")?;
        Ok(())
    })
}

fn run_cluster() -> io::Result<()> {
    print_line(
        "Starting a Kubernetes node with Gatepass under target/e2e/cluster. This takes about 30 \
         seconds. Press Ctrl-C to stop the node.",
    )?;
    let dir = DIRS.dir("node");
    let node = Node::start(&dir);
    let idp = Idp::start_for_pods(&dir.join("idp"));
    node.load_issuer(&idp.ca_file);
    let release = Release::new(&node, &idp, "gatepass", 30_443);
    release.helm("install", "--wait");
    release.kubectl("create clusterrolebinding developers --clusterrole=edit --group=dev");
    let check_output = release.kubectl(
        "exec deploy/gatepass -- /gatepass-issuer check --config /etc/gatepass/issuer.yaml",
    );
    run_interactive(
        &dir.join("you"),
        &idp,
        setup_command(&check_output),
        &["kubectl run shell -it --image=busybox:1 -- sh"],
        &node.admin_kubeconfig(),
    )
}
