//! End-to-end test harness: runs `gatepass-issuer` and `kubectl-gatepass` against a real control
//! plane, identity provider, keyring and browser.
//!
//! Most tests start a [`world::World`] and run kubectl on one of its [`client::machine::Machine`]s.
//! Each module below depends only on those listed before it:
//!
//! - [`system`]: installed programs, child processes, terminals, fake clocks and working
//!   directories
//! - [`net`]: HTTP and TLS clients, test CAs, proxies and virtual networks
//! - [`idp`]: OIDC identity providers, and a fake CI platform that issues workload tokens
//! - [`kubernetes`]: etcd and kube-apiserver, a node that runs pods, and the Helm chart
//! - [`issuer`]: `gatepass-issuer` and its replicas, and a second client for its protocol
//! - [`client`]: a user's machine with the plugin, Chromium, and other Kubernetes clients
//! - [`fleet`]: the files that list the clusters for `setup --fleet`
//! - [`signers`]: PKCS #11 tokens, OpenBao and a fake AWS KMS
//! - [`recordings`]: an auditor who reads session recordings, and an S3-compatible server
//! - [`break_glass`]: a break-glass CA, and the participants who hold shares of its key
//! - [`world`]: an identity provider, an issuer and an API server, configured to work together
//! - [`operator`]: a cluster operator who runs `kubectl gatepass`
//! - [`demo`]: code shared by `make demo`, `make drill`, `make playground` and `make cluster`
//! - [`rounds`]: alternating measurements and their quartiles, for `make bench`
//!
//! Child processes never outlive the test process ([`system::process::ManagedProcess`]). Tests poll
//! for a condition instead of sleeping ([`system::process::until`]). If a component is not
//! installed, the test fails and names it ([`system::paths`]). If the machine lacks something
//! optional, it is skipped ([`system::optional`]).
#![expect(
    clippy::missing_panics_doc,
    reason = "the harness fails a test by panicking"
)]

pub mod break_glass;
pub mod client;
pub mod demo;
pub mod fleet;
pub mod idp;
pub mod issuer;
pub mod kubernetes;
pub mod net;
pub mod operator;
pub mod recordings;
pub mod rounds;
pub mod signers;
pub mod system;
pub mod world;
