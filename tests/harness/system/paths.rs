//! Locates the tests' dependencies. If one is missing, the test fails and says how to install it.
//! Environment variables can select other programs.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;

use crate::system::optional::{require_linux, skip};
use crate::system::releases;

/// The repository's root.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .parent()
        .expect("tests/ is in the repository")
}

/// A file under `tests/components`.
pub fn asset(path: &str) -> PathBuf {
    root().join("tests/components").join(path)
}

/// Reads one variable of the environment that the tests were started with.
#[expect(
    clippy::disallowed_methods,
    reason = "environment variables configure the harness"
)]
pub fn env_var(name: &str) -> Option<OsString> {
    std::env::var_os(name).filter(|value| !value.is_empty())
}

/// Returns the programs in a colon-separated environment variable.
pub fn programs_from_env(variable: &str) -> impl Iterator<Item = PathBuf> {
    let programs = env_var(variable).map(|list| std::env::split_paths(&list).collect::<Vec<_>>());
    programs.into_iter().flatten()
}

/// The path of a control plane binary. `KUBEBUILDER_ASSETS` takes precedence over the binaries that
/// `tests/setup` installs.
pub fn control_plane(program: &str) -> PathBuf {
    match env_var("KUBEBUILDER_ASSETS") {
        Some(dir) => require_installed(PathBuf::from(dir).join(program)),
        None => default_control_plane(program),
    }
}

/// A binary of the control plane that `tests/setup` installs for the standard tier.
pub fn default_control_plane(program: &str) -> PathBuf {
    require_installed(root().join("target/kubernetes/default").join(program))
}

/// The path of a node binary, or of a client that is installed with the node.
pub fn node_program(program: &str) -> PathBuf {
    extended_dependency("kubernetes/1.37").join(program)
}

pub fn helm4() -> PathBuf {
    extended_dependency("helm4/bin/helm")
}

/// The programs of Helm 3 and Helm 4.
pub fn helm_versions() -> [PathBuf; 2] {
    [extended_dependency("helm3/bin/helm"), helm4()]
}

pub fn kubeadm() -> PathBuf {
    extended_dependency("kubeadm/bin/kubeadm")
}

pub fn controller_manager() -> PathBuf {
    extended_dependency("kubeadm/bin/kube-controller-manager")
}

/// The directory that has OpenTofu in `bin`, and its Kubernetes provider in `plugins`.
pub fn opentofu() -> PathBuf {
    extended_dependency("opentofu")
}

/// The plugin directories with versions 2 and 3 of Terraform's Kubernetes provider.
pub fn terraform_providers() -> [PathBuf; 2] {
    ["terraform-provider-2/plugins", "opentofu/plugins"].map(extended_dependency)
}

/// One of age's programs.
pub fn age(program: &str) -> PathBuf {
    extended_dependency("age").join(program)
}

/// A container registry.
pub fn registry() -> PathBuf {
    extended_dependency("registry/usr/bin/docker-registry")
}

/// The directory with the CRDs of Gateway API and Traefik.
pub fn crds() -> PathBuf {
    extended_dependency("crds")
}

/// A Gatepass binary of the previous release.
pub fn released(program: &str) -> PathBuf {
    extended_dependency(&format!("releases/{}/{program}", releases::previous()))
}

/// The root directory of a Linux system.
pub fn userland(name: &str) -> PathBuf {
    extended_dependency(&format!("userlands/{name}"))
}

/// The output of `deploy/release/pack`: the directory in `GATEPASS_RELEASE` if set, otherwise the
/// one that `make static-packages` builds.
pub fn release_packages() -> PathBuf {
    let dir = env_var("GATEPASS_RELEASE").unwrap_or_else(|| "target/static/release".into());
    let dir = root().join(dir);
    assert!(
        dir.exists(),
        "{} is missing: run make static-packages",
        dir.display()
    );
    dir
}

/// Headlamp's frontend: the directory in `HEADLAMP` if set, otherwise the one that
/// `tests/components/headlamp` builds.
pub fn headlamp() -> PathBuf {
    env_var("HEADLAMP").map_or_else(|| extended_dependency("headlamp/dist"), PathBuf::from)
}

/// Keycloak's launcher script.
pub fn keycloak() -> PathBuf {
    extended_dependency("keycloak/bin/kc.sh")
}

pub fn k9s() -> PathBuf {
    extended_dependency("k9s/bin/k9s")
}

/// krew, kubectl's package manager.
pub fn krew() -> PathBuf {
    extended_dependency("krew/krew")
}

/// The directory whose `node_modules` holds the identity provider's packages.
pub fn node_modules() -> PathBuf {
    require_installed(root().join("target/idp"))
}

/// The Python interpreter that has nanoidp (the second identity provider) and the Kubernetes client
/// installed.
pub fn nanoidp_python() -> PathBuf {
    extended_dependency("nanoidp/bin/python3")
}

/// The `PATH` that the tests were started with, after any Node.js that `tests/setup` downloaded.
pub fn search_path() -> OsString {
    let mut path = root().join("target/nodejs/bin").into_os_string();
    path.push(":");
    path.push(env_var("PATH").unwrap_or_default());
    path
}

/// A `PATH` with the standard utilities, which NixOS does not keep in the usual directories.
pub fn utilities_path() -> String {
    let mut path = "/usr/bin:/bin".to_owned();
    for mut dir in ["cat", "grep", "sed"].into_iter().filter_map(find_program) {
        dir.pop();
        path += &format!(":{}", dir.display());
    }
    path
}

/// An optional program on the [`search_path`]. Without it, the test is skipped.
pub fn program(name: &str) -> PathBuf {
    find_program(name).unwrap_or_else(|| skip(name))
}

pub fn nodejs() -> PathBuf {
    find_program("node").expect("Node.js is missing: run tests/setup demo")
}

pub fn nodejs_with_ml_dsa() -> PathBuf {
    extended_dependency("nodejs26/bin/node")
}

fn find_program(name: &str) -> Option<PathBuf> {
    std::env::split_paths(&search_path())
        .map(|dir| dir.join(name))
        .find(|path| path.is_file())
}

/// The Python interpreter itself. A version manager's shim is slower, and needs the user's `HOME`.
pub fn python() -> &'static Path {
    static PYTHON: LazyLock<PathBuf> = LazyLock::new(|| {
        let output = Command::new("python3")
            .args(["-c", "import sys; print(sys.executable)"])
            .output()
            .expect("python3 runs");
        String::from_utf8_lossy(&output.stdout).trim_end().into()
    });
    &PYTHON
}

/// A shared library, where Debian, Fedora or Arch installs it. Without it, the test is skipped.
pub fn library(name: &str) -> PathBuf {
    require_linux();

    let multiarch = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
    [&multiarch, "/usr/lib64", "/usr/lib", "/usr/local/lib"]
        .into_iter()
        .map(|dir| Path::new(dir).join(name))
        .find(|path| path.is_file())
        .unwrap_or_else(|| skip(name))
}

pub fn faketime() -> PathBuf {
    library("faketime/libfaketimeMT.so.1")
}

/// A program for the external signer tests: `bao` (OpenBao), or the `python3` that has moto (an AWS
/// emulator) installed.
pub fn signer_program(program: &str) -> PathBuf {
    extended_dependency(&format!("signers/bin/{program}"))
}

/// A program for the session recording tests: `weed` (SeaweedFS) or `asciinema`.
pub fn recording_program(program: &str) -> PathBuf {
    extended_dependency(&format!("seaweedfs/bin/{program}"))
}

pub fn nginx() -> PathBuf {
    extended_dependency("nginx/usr/sbin/nginx")
}

pub fn traefik() -> PathBuf {
    extended_dependency("traefik/bin/traefik")
}

/// int128/kubelogin.
pub fn kubelogin() -> PathBuf {
    extended_dependency("kubelogin/kubelogin")
}

pub fn haproxy() -> PathBuf {
    require_installed("/usr/sbin/haproxy".into())
}

/// Returns a path under `target/` that only some groups of tests install. `tests/run` names the
/// components of the group that it runs. Any other one panics even if it exists, so that a test
/// which would fail on a new machine also fails on its author's.
fn extended_dependency(path: &str) -> PathBuf {
    let is_installed_by_group = env_var("GATEPASS_COMPONENTS").is_none_or(|components| {
        std::env::split_paths(&components).any(|component| Path::new(path).starts_with(component))
    });
    assert!(
        is_installed_by_group,
        "this test's group does not install target/{path}: see tests/install/groups.py"
    );

    require_installed(root().join("target").join(path))
}

fn require_installed(path: PathBuf) -> PathBuf {
    assert!(
        path.exists(),
        "{} is missing: run tests/setup",
        path.display()
    );
    path
}

/// A Gatepass binary: from the directory in `GATEPASS_BIN`, which `tests/run` and `make bench` set,
/// or else from a debug build of the current source.
pub fn binary(name: &str) -> PathBuf {
    static BUILT: LazyLock<PathBuf> = LazyLock::new(build_programs);
    let path = match env_var("GATEPASS_BIN") {
        Some(dir) => std::path::absolute(dir).expect("a path").join(name),
        None => BUILT.join(name),
    };

    assert!(
        path.is_file(),
        "{} is missing: build it first, for example with `make e2e`",
        path.display()
    );
    path
}

/// Cargo builds only a test's own package, so the programs may be stale. Returns their directory.
fn build_programs() -> PathBuf {
    let target_dir = root().join(env_var("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let status = Command::new(env!("CARGO"))
        .args(["build", "--locked", "--quiet", "--workspace"])
        .args(["--bin=gatepass-issuer", "--bin=kubectl-gatepass"])
        .env("CARGO_TARGET_DIR", &target_dir)
        .current_dir(root())
        .status()
        .expect("Cargo runs");

    assert!(status.success(), "the programs do not build");
    target_dir.join("debug")
}
