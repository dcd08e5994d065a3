//! The complete environment of one test: an identity provider, an issuer, an API server and client
//! machines.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use crate::client::machine::{Browser, Context, Machine, kubeconfig};
use crate::idp::Idp;
use crate::issuer::{Issuer, IssuerSetup};
use crate::kubernetes::cluster::Cluster;
use crate::net::ingress::{Ingress, IngressConfig};
use crate::system::clock::Clock;
use crate::system::test_dirs::TestDirs;

impl TestDirs {
    /// Returns the API server shared by all tests that do not need their own. Starting one takes
    /// three seconds, compared with half a second for an identity provider and an issuer. Its files
    /// are in the directory of the first caller.
    pub fn shared_cluster(&self) -> &'static Arc<Cluster> {
        static SHARED: OnceLock<Arc<Cluster>> = OnceLock::new();
        SHARED.get_or_init(|| Arc::new(Cluster::start(&self.dir("shared-cluster"))))
    }
}

/// An identity provider, the issuer that trusts it, and the API server that trusts the issuer.
pub struct World {
    // Fields are dropped in this order, so the issuer can finish its work while the identity
    // provider and API server still respond.
    pub issuer: Issuer,
    pub idp: Idp,
    pub cluster: Arc<Cluster>,
    /// The fake clock that the components share. It does not affect Go programs, such as the API
    /// server and kubectl.
    pub clock: Option<Clock>,
    /// The directory that contains this environment's files.
    pub dir: PathBuf,
}

impl World {
    /// Starts an environment with the real clock and the issuer configuration that `init`
    /// generates.
    pub fn new(dirs: &TestDirs, name: &'static str) -> Self {
        Self::with_setup(dirs, name, |_| {})
    }

    /// Like `new`, with a fake clock that is `clock_offset` seconds ahead.
    pub fn with_clock(dirs: &TestDirs, name: &'static str, clock_offset: i64) -> Self {
        Self::start(dirs, name, Some(clock_offset), |setup, _| {
            shared_cluster_trusting(dirs, setup)
        })
    }

    /// Like `new`, but applies `configure` to the issuer before it starts.
    pub fn with_setup(
        dirs: &TestDirs,
        name: &'static str,
        configure: impl FnOnce(&IssuerSetup),
    ) -> Self {
        Self::start(dirs, name, None, |setup, _| {
            configure(setup);
            shared_cluster_trusting(dirs, setup)
        })
    }

    /// Starts an environment whose issuer is also the gateway to the API server.
    pub fn behind_gateway(dirs: &TestDirs, name: &'static str) -> Self {
        Self::with_setup(dirs, name, IssuerSetup::enable_gateway)
    }

    /// Like `behind_gateway`, with a real proxy in front of the gateway.
    pub fn behind_ingress(
        dirs: &TestDirs,
        name: &'static str,
        proxy: IngressConfig<'_>,
    ) -> (Self, Ingress) {
        let mut ingress = None;
        let world = Self::with_setup(dirs, name, |setup| {
            ingress = Some(setup.behind_ingress(proxy))
        });
        let ingress = ingress.expect("the setup has run");
        world.issuer.wait_for_public_url();
        (world, ingress)
    }

    /// Like `behind_gateway`, with a dedicated API server that has these flags.
    pub fn behind_gateway_with(dirs: &TestDirs, name: &'static str, flags: &[&str]) -> Self {
        Self::start(dirs, name, None, |setup, dir| {
            setup.enable_gateway();
            Arc::new(Cluster::start_with(&dir.join("cluster"), flags))
        })
    }

    /// Starts an environment with a dedicated API server that calls the issuer's authorization and
    /// audit webhooks.
    pub fn with_webhooks(
        dirs: &TestDirs,
        name: &'static str,
        configure: impl FnOnce(&IssuerSetup),
    ) -> Self {
        Self::start(dirs, name, None, |setup, dir| {
            configure(setup);
            cluster_with_webhooks(setup, dir)
        })
    }

    /// Like `with_webhooks`, with the default issuer configuration and a fake clock that is
    /// `clock_offset` seconds ahead.
    pub fn with_webhooks_and_clock(dirs: &TestDirs, name: &'static str, clock_offset: i64) -> Self {
        Self::start(dirs, name, Some(clock_offset), cluster_with_webhooks)
    }

    fn start(
        dirs: &TestDirs,
        name: &'static str,
        clock_offset: Option<i64>,
        make_cluster: impl FnOnce(&IssuerSetup, &Path) -> Arc<Cluster>,
    ) -> Self {
        let dir = dirs.dir(name);
        let clock = clock_offset.map(|clock_offset| Clock::new(&dir, clock_offset));
        let idp = Idp::start_with_clock(&dir.join("idp"), clock.as_ref());
        let setup = IssuerSetup::init_with_clock(&dir.join("issuer"), name, &idp, clock.as_ref());
        let cluster = make_cluster(&setup, &dir);
        let issuer = setup.for_cluster(&cluster).serve_with_clock(clock.as_ref());
        Self {
            issuer,
            idp,
            cluster,
            clock,
            dir,
        }
    }

    /// Starts another issuer for `cluster`, with the same identity provider.
    pub fn another_issuer(&self, name: &'static str, cluster: &Cluster) -> Issuer {
        let setup = IssuerSetup::init_with_clock(
            &self.dir.join(name),
            name,
            &self.idp,
            self.clock.as_ref(),
        );
        cluster.trust_client_ca(&setup.client_ca());
        setup
            .for_cluster(cluster)
            .serve_with_clock(self.clock.as_ref())
    }

    /// Creates a machine for `user` that trusts the issuer and has a kubeconfig for the cluster.
    pub fn machine(&self, user: &'static str) -> Machine {
        self.machine_with(user, Browser::Fast)
    }

    /// Like `machine`, with a choice of browser.
    pub fn machine_with(&self, user: &'static str, browser: Browser) -> Machine {
        self.create_machine(user, user, browser)
    }

    /// Creates a machine for `user` whose kubectl connects through the gateway.
    pub fn machine_via_gateway(&self, user: &'static str) -> Machine {
        let machine = self.machine(user);
        machine.write_kubeconfig(&kubeconfig(vec![self.issuer.gateway_entry("here")]));
        machine
    }

    /// Creates another machine for `user`, in the directory `dir`.
    pub fn machine_named(&self, dir: &'static str, user: &'static str) -> Machine {
        self.create_machine(dir, user, Browser::Fast)
    }

    fn create_machine(&self, dir: &str, user: &str, browser: Browser) -> Machine {
        let machine = Machine::with_browser(
            &self.dir.join(dir),
            user,
            &self.idp,
            browser,
            self.clock.as_ref(),
        );
        self.configure_machine(machine)
    }

    /// Creates a machine for `user` that has no desktop keyring and stores secrets in files.
    pub fn machine_without_desktop(&self, user: &str) -> Machine {
        let machine =
            Machine::without_desktop(&self.dir.join(user), user, &self.idp, self.clock.as_ref());
        self.configure_machine(machine)
    }

    /// Makes a machine trust the issuer, and writes its kubeconfig for the cluster.
    pub fn configure_machine(&self, machine: Machine) -> Machine {
        machine.trust_issuer(&self.issuer);
        machine.write_contexts(&[Context {
            name: "here",
            cluster: &self.cluster,
            issuer: &self.issuer,
        }]);
        machine
    }
}

fn shared_cluster_trusting(dirs: &TestDirs, setup: &IssuerSetup) -> Arc<Cluster> {
    dirs.shared_cluster().trust_client_ca(&setup.client_ca());
    Arc::clone(dirs.shared_cluster())
}

fn cluster_with_webhooks(setup: &IssuerSetup, dir: &Path) -> Arc<Cluster> {
    Arc::new(Cluster::with_webhooks(
        &dir.join("cluster"),
        &setup.client_ca(),
        &setup.api_server_files(),
    ))
}
