//! Builds fleet files, which list the clusters for `setup --fleet`.

use std::process::Command;

use crate::client::machine::Machine;
use crate::issuer::Issuer;
use crate::system::panics::CheckedOutput as _;
use crate::system::paths::binary;
use crate::system::process::write_atomically;

/// Returns the output of `gatepass-issuer fleet-entry` with these flags.
pub fn fleet_entry(issuer: &Issuer, flags: &[&str]) -> String {
    let mut command = Command::new(binary("gatepass-issuer"));
    command
        .args(["fleet-entry", "--config"])
        .arg(issuer.dir().join("issuer.yaml"));
    let output = command.args(flags).checked_output();
    assert!(
        output.status.success(),
        "{}",
        String::from_utf8_lossy(&output.stderr)
    );
    String::from_utf8(output.stdout).expect("YAML is UTF-8")
}

/// Writes `fleet.yaml` into the machine's working directory.
pub fn write_fleet(machine: &Machine, entries: &[String]) {
    let file = machine.dir.join("home/fleet.yaml");
    write_atomically(&file, &format!("clusters:\n{}", entries.concat()));
}
