//! Checks whether the break-glass group is still bound to a role in the cluster.

use gatepass_break_glass::certificate::GROUP;
use serde::Deserialize;

use crate::{clients::kubectl, os::runtime::block_on, text::escape::Escaped};

#[derive(Deserialize)]
struct List {
    items: Vec<Item>,
}

#[derive(Deserialize)]
struct Item {
    metadata: Named,
    #[serde(default)]
    subjects: Vec<Named>,
}

#[derive(Deserialize)]
struct Named {
    #[serde(default)]
    kind: String,
    name: String,
}

/// Queries the cluster of kubectl's current context and describes the result.
pub(super) fn describe_bindings() -> String {
    let output = block_on(kubectl::run(&["get", "clusterrolebindings", "-o", "json"]));
    let names = match output {
        Ok(Ok(list)) => binding_names(&list).map_err(|error| error.to_string()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(error) => Err(error.to_string()),
    };
    match names {
        Ok(names) if names.is_empty() => format!(
            "WARNING: no ClusterRoleBinding in the cluster of kubectl's current context binds the group {GROUP}, so an emergency session \
             would have no permissions there.\n  next: in the Gatepass repository, run: kubectl apply -k deploy/break-glass"
        ),
        Ok(names) => format!(
            "The group {GROUP} is bound in the cluster of kubectl's current context (ClusterRoleBindings: {}).",
            Escaped(&names.join(", "))
        ),
        Err(reason) if reason.contains("(Forbidden)") => {
            format!(
                "You may not list ClusterRoleBindings, so the permissions of the group {GROUP} were not checked."
            )
        }
        Err(reason) => {
            format!("Failed to check whether a ClusterRoleBinding binds the group {GROUP}: {reason}")
        }
    }
}

/// The names of the ClusterRoleBindings that have the group as a subject.
fn binding_names(list: &[u8]) -> Result<Vec<String>, serde_json::Error> {
    let list: List = serde_json::from_slice(list)?;
    let is_group = |subject: &Named| subject.kind == "Group" && subject.name == GROUP;
    let bindings = list
        .items
        .into_iter()
        .filter(|item| item.subjects.iter().any(is_group));
    Ok(bindings.map(|item| item.metadata.name).collect())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    #[test]
    fn matches_only_exact_group_subject() {
        let item = |name: &str, kind: &str, subject: &str| json!({"metadata": {"name": name}, "subjects": [{"kind": "User", "name": "x"}, {"kind": kind, "name": subject}]});
        let list = json!({"items": [
            {"metadata": {"name": "none"}},
            item("user", "User", super::GROUP),
            item("other", "Group", "gatepass:break-glas"),
            item("match", "Group", super::GROUP),
        ]});
        assert_eq!(
            super::binding_names(list.to_string().as_bytes()).unwrap(),
            ["match"]
        );
        assert!(super::binding_names(b"nonsense").is_err());
    }
}
