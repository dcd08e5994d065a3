//! The configuration tests, by topic. Each starts from the files that `init` writes.

mod audit;
mod drain;
mod expiry;
mod files;
mod loading;
mod providers;
mod proxies;
mod schema;
mod serving_chain;
mod serving_key;
mod settings;

use std::os::unix::fs::PermissionsExt as _;
use std::time::Duration;

use gatepass_core::timestamp::Timestamp;
use serde_json::Value;

use super::*;
use crate::commands::init;

const NOW: Timestamp = Timestamp::from_unix(1_790_000_000);

struct Fixture {
    dir: tempfile::TempDir,
    yaml: String,
}

impl Fixture {
    fn new() -> Self {
        Self::created_at(NOW)
    }

    fn created_at(now: Timestamp) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_str().unwrap();
        let arguments = [
            "gatepass-issuer",
            "init",
            "--dir",
            path,
            "--idp",
            "https://idp.test",
            "--client-id",
            "gatepass",
            "--username-claim",
            "preferred_username",
            "--username-prefix",
            "idp:",
            "--groups-claim",
            "groups",
        ];
        let crate::cli::Command::Init(options) =
            <crate::cli::Cli as clap::Parser>::parse_from(arguments).command
        else {
            panic!()
        };
        init::init(&options, now).unwrap();
        let yaml = std::fs::read_to_string(dir.path().join("issuer.yaml")).unwrap();
        Self { dir, yaml }
    }

    fn read(&self, yaml: &str) -> Result<Configuration, String> {
        let file = self.dir.path().join("issuer.yaml");
        std::fs::write(&file, yaml).unwrap();
        Configuration::read(&file).map_err(|error| error.problem.to_string())
    }

    fn parse(&self, yaml: &str) -> Result<RuntimeConfig, String> {
        self.parse_at(yaml, NOW)
    }

    fn parse_at(&self, yaml: &str, now: Timestamp) -> Result<RuntimeConfig, String> {
        RuntimeConfig::new(&self.read(yaml)?, now).map_err(|error| error.problem.to_string())
    }

    /// The key that is reported as invalid after replacing `old` with `new`.
    #[track_caller]
    fn invalid_key(&self, old: &str, new: &str) -> String {
        assert!(self.yaml.contains(old), "{old:?} is not in the file");
        let file = self.dir.path().join("issuer.yaml");
        std::fs::write(&file, self.yaml.replacen(old, new, 1)).unwrap();
        RuntimeConfig::load(&file, NOW)
            .unwrap_err()
            .problem
            .key
            .unwrap()
    }

    /// The error message after replacing `old` with `new`.
    #[track_caller]
    fn problem(&self, old: &str, new: &str) -> String {
        assert!(self.yaml.contains(old), "{old:?} is not in the file");
        self.parse(&self.yaml.replacen(old, new, 1)).unwrap_err()
    }
}
