//! The objects of `priority.enabled`.

use std::collections::HashSet;

use harness::system::paths::{helm_versions, root};
use harness::system::process::combined_output;
use serde_json::{Value, json};

use super::{Rendered, run_helm};

const KINDS: [&str; 3] = ["PriorityLevelConfiguration", "FlowSchema", "PriorityClass"];

#[test]
#[ignore = "chart: needs Helm"]
fn defaults_need_no_permission_for_priorities() {
    let rendered = Rendered::new(&json!({}));

    for kind in KINDS {
        assert_eq!(rendered.get(kind), &Value::Null);
    }
    assert_eq!(rendered.pod()["priorityClassName"], Value::Null);
}

#[test]
#[ignore = "chart: needs Helm"]
fn pods_get_the_charts_class_unless_another_is_named() {
    let rendered = Rendered::new(&json!({"priority": {"enabled": true}}));
    let class = rendered.get("PriorityClass");
    assert!(class["value"].is_number() && class["globalDefault"].is_null());
    assert_eq!(
        rendered.pod()["priorityClassName"],
        class["metadata"]["name"]
    );

    let named = json!({"priorityClassName": "own"});
    for mut values in [json!({"global": named}), named] {
        values["priority"] = json!({"enabled": true});
        let rendered = Rendered::new(&values);
        assert_eq!(rendered.pod()["priorityClassName"], "own");
        assert_eq!(rendered.get("PriorityClass"), &Value::Null);
        assert!(rendered.get("FlowSchema").is_object());
    }
}

#[test]
#[ignore = "chart: needs Helm"]
fn names_differ_between_releases_and_from_the_static_schema() {
    let chart = root().join("deploy/chart");
    let values = json!({"priority": {"enabled": true}});
    let mut names = HashSet::from([("FlowSchema", json!("gatepass"))]);

    for (namespace, release) in [
        ("gatepass", "gatepass"),
        ("a-b", "c"),
        ("a", "b-c"),
        ("a", "c"),
    ] {
        let flag = format!("--namespace={namespace}");
        let rendered = Rendered::try_named(release, &chart, &values, &[&flag]);
        for object in rendered.expect("valid values").0 {
            if let Some(kind) = KINDS.into_iter().find(|kind| object["kind"] == *kind) {
                let name = object["metadata"]["name"].clone();
                assert!(names.insert((kind, name)), "{object}");
            }
        }
    }
    assert_eq!(names.len(), 1 + 4 * 4);
}

#[test]
#[ignore = "chart: needs Helm"]
fn helm_and_argo_cd_create_the_level_before_its_schema() {
    let rendered = Rendered::new(&json!({"priority": {"enabled": true}}));
    let level = rendered.get("PriorityLevelConfiguration");
    let uses_level = |object: &Value| {
        object["spec"]["priorityLevelConfiguration"]["name"] == level["metadata"]["name"]
    };

    let mut after_level = rendered.0.iter().skip_while(|object| *object != level);
    assert!(after_level.any(uses_level));
    assert_eq!(
        level["metadata"]["annotations"]["argocd.argoproj.io/sync-wave"],
        "-1"
    );
}

#[test]
#[ignore = "chart: needs Helm"]
fn objects_pass_a_strict_lint() {
    let chart = root().join("deploy/chart");
    let values = json!({"priority": {"enabled": true}});

    for helm in helm_versions() {
        let lint = ["lint", "--strict", "--kube-version=1.36.0"];
        let output = run_helm(&helm, &lint, &chart, &values, &[]);
        assert!(output.status.success(), "{}", combined_output(&output));
    }
}
