//! Tells an emergency session's own permissions from those of every user. A SelfSubjectRulesReview
//! lists both, but the SelfSubjectAccessReview of an action names the subject that is allowed it.

use serde_json::{Value, json};

pub(super) const DEFAULT_NAMESPACE: &str = "default";

/// The resource attributes that only an administrator is allowed.
pub(super) fn everything(namespace: &str) -> Value {
    json!({"namespace": namespace, "verb": "*", "group": "*", "resource": "*"})
}

/// The resource attributes of the actions that a SelfSubjectRulesReview lists.
pub(super) fn listed_in(review: &Value, namespace: &str) -> Vec<Value> {
    let mut actions = Vec::new();
    for rule in items(&review["status"]["resourceRules"]) {
        let resources = items(&rule["resources"]).filter_map(Value::as_str);

        // Every user may create SelfSubjectReviews and the like.
        for resource in resources.filter(|resource| !resource.starts_with("selfsubject")) {
            let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
            for group in items(&rule["apiGroups"]) {
                actions.extend(items(&rule["verbs"]).map(|verb| {
                    json!({
                        "namespace": namespace, "verb": verb, "group": group, "resource": resource,
                        "subresource": subresource, "name": rule["resourceNames"][0],
                    })
                }));
            }
        }
    }

    // What every user may do is mostly reading, so a write ends the search soonest.
    actions.sort_by_key(|action| matches!(action["verb"].as_str(), Some("get" | "list" | "watch")));
    actions
}

/// Whether a SelfSubjectAccessReview allows its action, and not through a binding for every user.
pub(super) fn is_granted_to_session(review: &Value) -> bool {
    let reason = review["status"]["reason"].as_str().unwrap_or_default();
    review["status"]["allowed"] == true && !reason.ends_with(r#"to Group "system:authenticated""#)
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}
