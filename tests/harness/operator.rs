//! A cluster operator, who has a separate kubeconfig with permission to create revocations.

use std::path::{Path, PathBuf};

use crate::client::machine::{CommandOutput, Machine};
use crate::idp::Provider;
use crate::world::World;

/// Runs `kubectl gatepass` as a cluster operator.
pub struct Operator {
    machine: Machine,
    kubeconfig: PathBuf,
}

impl Operator {
    /// Creates an operator who is the administrator of `world.cluster`.
    pub fn new(world: &World) -> Self {
        let dir = world.dir.join("operator");
        Self::with_kubeconfig(&dir, &world.idp, world.cluster.admin_kubeconfig())
    }

    /// Creates an operator with their own directory and kubeconfig.
    pub fn with_kubeconfig(dir: &Path, idp: &Provider, kubeconfig: PathBuf) -> Self {
        Self {
            machine: Machine::without_desktop(dir, "operator", idp, None),
            kubeconfig,
        }
    }

    /// Runs `kubectl gatepass` with `args`.
    pub fn run(&self, args: &[&str]) -> CommandOutput {
        let mut command = self.machine.command("kubectl");
        command
            .arg("gatepass")
            .args(args)
            .env("KUBECONFIG", &self.kubeconfig);
        self.machine.run(&mut command)
    }
}
