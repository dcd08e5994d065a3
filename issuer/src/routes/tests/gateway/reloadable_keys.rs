//! What a reload of each key does to open streams and to remembered names. The rule is that after a
//! reload, every decision is that of a replica that started with the new file, and that a stream
//! outlasts its credential only if the new file has admitted its user.
//!
//! The keys come from the configuration's schema, so a new key fails until it has a row in
//! `changes`.

mod changes;
mod scene;

use std::collections::{BTreeMap, BTreeSet};

use changes::{Change, changes};
use scene::{Scene, Stream};

use super::*;

/// The paths of the keys that have no keys below them. A list adds nothing to a path.
fn keys_in_schema(root: &Value, schema: &Value, path: &str) -> BTreeSet<String> {
    if let Some(reference) = schema["$ref"].as_str() {
        return keys_in_schema(root, root.pointer(&reference[1..]).unwrap(), path);
    }

    let alternatives = ["anyOf", "oneOf"].map(|keyword| schema[keyword].as_array());
    let mut keys = BTreeSet::new();
    for inner in alternatives
        .into_iter()
        .flatten()
        .flatten()
        .chain(schema.get("items"))
    {
        keys.extend(keys_in_schema(root, inner, path));
    }

    for (name, inner) in schema["properties"].as_object().into_iter().flatten() {
        let key = format!("{path}{name}");
        let below = keys_in_schema(root, inner, &format!("{key}."));
        keys.extend(below.is_empty().then_some(key));
        keys.extend(below);
    }
    keys
}

fn reloadable_keys() -> BTreeSet<String> {
    let restart_keys = include_str!("../../../../../deploy/chart/restart-keys.yaml");
    let restart_keys: BTreeMap<String, Vec<String>> = serde_saphyr::from_str(restart_keys).unwrap();
    let is_within = |key: &str, parent: &str| format!("{key}.").starts_with(&format!("{parent}."));
    let needs_restart = |key: &str| {
        restart_keys.iter().any(|(parent, exceptions)| {
            let is_exception = |name| is_within(key, &format!("{parent}.{name}"));
            is_within(key, parent) && !exceptions.iter().any(is_exception)
        })
    };

    let schema = schemars::schema_for!(Configuration).to_value();
    let mut keys = keys_in_schema(&schema, &schema, "");
    keys.retain(|key| !needs_restart(key));
    keys
}

#[tokio::test]
async fn every_reloadable_key_has_a_row() {
    let changes = changes(&Scene::open().await);
    let covered = BTreeSet::from_iter(changes.iter().flat_map(Change::keys));

    let reloadable = reloadable_keys();

    assert!(reloadable.contains("authentication.jwt.claimMappings.groups.prefix"));
    let missing = Vec::from_iter(reloadable.difference(&covered));
    assert!(
        missing.is_empty(),
        "say what a reload of these keys does to streams and names: {missing:?}"
    );
}

#[tokio::test]
async fn reload_does_what_each_row_says() {
    let mut scene = Scene::open().await;

    for change in changes(&scene) {
        let edits = &change.edits;
        scene.reopen().await;

        scene.reload(edits);

        assert_eq!(scene.closed_after(0), change.closes_at_once, "{edits:?}");
        let drainable = [
            Stream::RecordedShell,
            Stream::UnrecordedShell,
            Stream::BearerWatch,
        ];
        if !change.closes_at_once.is_disjoint(&drainable.into()) {
            assert!(scene.stricter_setting().is_some(), "{edits:?}");
        }

        let decisions = scene.decisions().await;
        assert_eq!(scene.remembered_names(), change.keeps_names, "{edits:?}");

        let closed = &change.closes_at_once | &change.closes_after_expiry;
        assert_eq!(scene.closed_after(630), closed, "{edits:?}");

        // A replica that starts with the new file learns names only from the old credentials.
        scene.restart();
        assert_eq!(scene.decisions().await, decisions, "{edits:?}");
        let learned = scene.remembered_names();
        assert!(
            learned.is_subset(&change.keeps_names),
            "{edits:?}: {learned:?}"
        );
    }
}

#[tokio::test]
async fn only_sudo_and_break_glass_end_at_their_expiry_if_nothing_changes() {
    let mut scene = Scene::open().await;
    scene.reopen().await;

    scene.reload(&[]);

    let expired = [Stream::SudoShell, Stream::EmergencyShell];
    assert_eq!(scene.closed_after(11 * 3600), expired.into());
}
