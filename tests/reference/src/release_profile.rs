//! The release profile optimizes for size, except in the packages that it names.

use crate::page::read;

#[test]
fn crates_that_run_for_every_request_are_optimized_for_speed() {
    let manifest = read("Cargo.toml");
    let (_, overrides) = manifest.split_once("[profile.release.package]").unwrap();
    let (overrides, _) = overrides.split_once("\n[").unwrap();

    for name in ["core", "enforcement", "issuer", "transport"] {
        let package = format!("gatepass-{name}");
        let line = overrides.lines().find(|line| line.starts_with(&package));
        assert!(
            line.is_some_and(|line| line.contains("opt-level = 3")),
            "{package}"
        );
    }
}
