//! The chart's values for break-glass kits.

use std::fs;

use fakes::quorum::Quorum;
use harness::system::markdown::code_blocks;
use harness::system::paths::root;
use serde_json::json;

use super::{Rendered, expect_rejected};

fn cluster_kit() -> String {
    let quorum = Quorum::new("https://gatepass.example.com", None);
    quorum.kit.file_contents()
}

fn fleet_kit() -> String {
    Quorum::for_fleet().kit.file_contents()
}

/// An operator may copy a kit from its BEGIN line, without the sentence that says what it is for,
/// and with Windows line endings.
fn copied(kit: &str) -> String {
    let start = kit.find("-----BEGIN").expect("a kit");
    kit[start..].replace('\n', "\r\n")
}

/// Renders the chart with `flag=FILE`, where the file has these contents.
fn render_with_file(flag: &str, contents: &str) -> Rendered {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let file = dir.path().join("file");
    fs::write(&file, contents).expect("the directory is writable");

    let flag = format!("{flag}={}", file.display());
    Rendered::try_new(&root().join("deploy/chart"), &json!({}), &[&flag]).expect("valid values")
}

#[test]
#[ignore = "chart: needs Helm"]
fn chart_has_no_break_glass_by_default() {
    let objects = json!(Rendered::new(&json!({})).0).to_string();

    assert!(!objects.contains("break-glass"), "{objects}");
}

#[test]
#[ignore = "chart: needs Helm"]
fn chart_configures_kit_with_its_binding() {
    let kit = cluster_kit();
    let rendered = render_with_file("--set-file=breakGlass[0].kit", &kit);

    let mut objects = rendered.0.iter();
    let binding = objects.find(|object| object["subjects"][0]["name"] == "gatepass:break-glass");
    assert_eq!(
        binding.expect("a binding")["roleRef"]["name"],
        "cluster-admin"
    );

    let config = rendered.config();
    let file_name = config["breakGlass"][0]["kit"].as_str().expect("a name");
    assert_eq!(rendered.get("ConfigMap")["data"][file_name], kit);
}

#[test]
#[ignore = "chart: needs Helm"]
fn cluster_opts_in_to_fleet_kit() {
    let values = json!({"breakGlass": [{"kit": copied(&fleet_kit()), "fleet": true}]});

    let config = Rendered::new(&values).config();

    assert_eq!(config["breakGlass"][0]["fleet"], true);
}

#[test]
#[ignore = "chart: needs Helm"]
fn documented_fleet_values_keep_cluster_kit() {
    let indented = |kit: &str| copied(kit).trim().replace('\n', "\n    ");
    let values = code_blocks("docs/break-glass.md", "yaml")
        .into_iter()
        .find(|block| block.contains("fleet: true"))
        .expect("the page has values for a fleet")
        .replace("FLEET-KIT-FILE-CONTENTS", &indented(&fleet_kit()))
        .replace("KIT-FILE-CONTENTS", &indented(&cluster_kit()));

    let objects = json!(render_with_file("--values", &format!("{values}\n")).0).to_string();

    let kit_count = objects.matches("BEGIN GATEPASS KIT").count();
    assert_eq!(kit_count, 2, "{objects}");
}

#[test]
#[ignore = "chart: needs Helm"]
fn rejects_kits_that_cannot_work() {
    let kit = copied(&cluster_kit());
    let share = format!("{}-----BEGIN AGE ENCRYPTED FILE-----\n", cluster_kit());

    for (entry, expected) in [
        (json!({"kit": copied(&fleet_kit())}), "is for a fleet"),
        (
            json!({"kit": kit, "fleet": true}),
            "is for a single cluster",
        ),
        (json!({"kit": "prod.kit"}), "paste them"),
        (json!({"kit": share}), "share file"),
    ] {
        expect_rejected(&json!({"breakGlass": [entry]}), expected);
    }

    let direct_mode = json!({"breakGlass": [{"kit": kit}], "apiServer": "https://api.example.com"});
    expect_rejected(&direct_mode, "needs the gateway");
}
