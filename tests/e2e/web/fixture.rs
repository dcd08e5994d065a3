//! A gateway with the dashboard enabled, in front of the single-node cluster that all tests share.
//! The tests use the namespace `shop`.

use std::path::PathBuf;
use std::sync::Once;

use harness::client::chromium::Tab;
use harness::client::machine::{Machine, kubeconfig};
use harness::idp::{Idp, profiles};
use harness::issuer::{Issuer, IssuerSetup};
use harness::kubernetes::node::Node;
use harness::net::ingress::{Ingress, IngressConfig};
use harness::system::clock::Clock;
use harness::system::paths::headlamp;
use harness::system::process::write_secret;
use harness::system::test_dirs::TestDirs;
use serde_json::{Value, json};

pub(super) static DIRS: TestDirs = TestDirs::new("web");

/// The script of the pod `till`, which writes a log and serves a malicious page that shows the
/// cookies it receives. The script creates `/bin/bash` because Headlamp 0.14 sometimes crashes when
/// it tries several shells in turn.
const POD_SCRIPT: &str = r#"printf '#!/bin/sh\nexec sh' >/bin/bash && chmod +x /bin/bash
mkdir -p /tmp/cgi-bin && cd /tmp && cat >cgi-bin/page <<'END' && chmod +x cgi-bin/page && httpd -p 8080
#!/bin/sh
printf 'Content-Type: text/html\r\nSet-Cookie: __Host-gatepass-0=planted.; Path=/; Secure\r\n\r\n'
echo "the pod got [$HTTP_COOKIE]<script>document.title = 'ran'</script>"
END
while sleep 1; do echo sold; done"#;

/// The shared node with the pod `shop/till`. The group `shop` may edit that namespace, `security`
/// may revoke, and `auditors` may list revocations.
pub(super) fn node_with_shop() -> &'static Node {
    static SET_UP: Once = Once::new();
    let node = Node::shared();
    SET_UP.call_once(|| {
        node.issuer_kubeconfig();
        for command in [
            "create namespace shop",
            "create -n shop rolebinding shop --clusterrole=edit --group=shop",
            "create clusterrole web-revoker --verb=list,create --resource=revocations",
            "create clusterrolebinding security --clusterrole=web-revoker --group=security",
            "create clusterrole auditor --verb=list --resource=revocations",
            "create clusterrolebinding auditors --clusterrole=auditor --group=auditors",
            "wait -n shop --for=create serviceaccount/default",
        ] {
            node.admin_ok(&command.split(' ').collect::<Vec<_>>());
        }
        node.admin_ok(&[
            "run",
            "-n",
            "shop",
            "till",
            "--image=busybox:1",
            "--",
            "sh",
            "-c",
            POD_SCRIPT,
        ]);
        node.admin_ok(&[
            "wait",
            "-n",
            "shop",
            "--for=condition=Ready",
            "--timeout=120s",
            "pod/till",
        ]);
    });
    node
}

pub(super) struct Fixture {
    pub(super) issuer: Issuer,
    pub(super) idp: Idp,
    /// A fake clock. The issuer uses it only if the initial offset is not zero.
    pub(super) clock: Clock,
    pub(super) dir: PathBuf,
    _ingress: Option<Ingress>,
}

impl Fixture {
    pub(super) fn new(name: &'static str) -> Self {
        Self::with_clock(name, 0)
    }

    /// A fixture whose issuer's clock is offset by `clock_offset` seconds.
    pub(super) fn with_clock(name: &'static str, clock_offset: i64) -> Self {
        Self::start(name, clock_offset, None, None)
    }

    /// A fixture whose identity provider imitates the named real one.
    pub(super) fn with_provider(name: &'static str) -> Self {
        Self::start(name, 0, Some(&profiles()[name]), None)
    }

    /// A fixture with a real proxy in front of the issuer.
    pub(super) fn behind_ingress(name: &'static str, proxy: IngressConfig<'_>) -> Self {
        Self::start(name, 0, None, Some(proxy))
    }

    fn start(
        name: &'static str,
        clock_offset: i64,
        profile: Option<&Value>,
        proxy: Option<IngressConfig<'_>>,
    ) -> Self {
        let dir = DIRS.dir(name);
        let (mut idp, clock) = (Idp::start(&dir.join("idp")), Clock::new(&dir, clock_offset));
        if let Some(profile) = profile {
            idp.imitate(profile);
        }
        let fake_clock = Some(&clock).filter(|_| clock_offset != 0);
        let setup = IssuerSetup::init_with_clock(&dir.join("issuer"), name, &idp, fake_clock);
        idp.set(&json!({"webRedirect": format!("{}/v1/callback", setup.url())}));
        write_secret(&setup.dir.join("secret"), "web secret\n");
        setup.enable_gateway();
        let ingress = proxy.map(|proxy| setup.behind_ingress(proxy));
        setup.edit(|config| {
            config["web"] = json!({
                "headlamp": headlamp(),
                "clientId": "gatepass-web",
                "clientSecretFile": "secret",
            });
            config["sudo"] =
                json!([{"role": "cluster-admin", "for": ["dev"], "approval": {"by": ["oncall"]}}]);
        });
        let issuer = setup
            .for_cluster(node_with_shop())
            .serve_with_clock(fake_clock);
        Self {
            issuer,
            idp,
            clock,
            dir,
            _ingress: ingress,
        }
    }

    pub(super) fn url(&self, path: &str) -> String {
        format!("{}{path}", self.issuer.url)
    }

    /// Opens a page in a new browser and logs in as `user`, whose only group is set to `group`.
    #[track_caller]
    pub(super) fn browser(&self, user: &str, group: &str, path: &str) -> Tab {
        self.idp.set_user(user, &json!({"groups": [group]}));
        let tab = Tab::start(&self.dir, &self.url(path));
        tab.log_in(user);
        tab
    }

    pub(super) fn machine(&self, user: &str) -> Machine {
        let machine = Machine::new(&self.dir.join(user), user, &self.idp);
        machine.trust_issuer(&self.issuer);
        machine.write_kubeconfig(&kubeconfig(vec![self.issuer.gateway_entry("here")]));
        machine
    }

    pub(super) fn open_requests(&self) -> usize {
        crate::gateway::open_requests(&self.issuer.metrics())
    }
}

pub(super) fn open_log(opener: &Tab, url: &str) -> Tab {
    let tab = opener.new_tab(&format!("{url}/ui/c/main/pods/shop/till"));
    // Each log line starts with a timestamp.
    tab.click("Show Logs").wait_for_text("Z sold");
    tab
}

pub(super) fn open_shell(opener: &Tab, url: &str) -> Tab {
    let tab = opener.new_tab(&format!("{url}/ui/c/main/pods/shop/till"));
    tab.click("Terminal / Exec").wait_for_text("built-in shell");
    tab.type_keys("echo $((6 * 7))nd\n").wait_for_text("42nd");
    tab
}
