//! Terraform's Kubernetes and Helm providers ignore `KUBECONFIG`, and have variables of their own.
//! Those are changed only if that cannot move Terraform to another cluster.

use std::env::split_paths;
use std::path::PathBuf;

use gatepass_client::config::settings::Environment;
use gatepass_client::text::document::expand_tilde;
use gatepass_client::text::escape::Escaped;
use gatepass_client::text::server::same_url;

use crate::kubernetes::kubeconfig::{Config, Context, KubeconfigError};

const PATH_VARIABLE: &str = "KUBE_CONFIG_PATH";
const LIST_VARIABLE: &str = "KUBE_CONFIG_PATHS";
/// The variables that replace a part of the context.
const OVERRIDES: [&str; 3] = ["KUBE_HOST", "KUBE_CTX_CLUSTER", "KUBE_CTX_AUTH_INFO"];

/// Why Terraform may not be using the selected context.
#[derive(Debug, thiserror::Error)]
enum Mismatch {
    #[error("{0} overrides its current context")]
    Overridden(&'static str),
    #[error("a relative path depends on Terraform's working directory")]
    RelativePath,
    #[error("it does not name regular files")]
    NotRegular,
    #[error(transparent)]
    Kubeconfig(#[from] KubeconfigError),
    #[error("its current context is {}", Escaped(.0))]
    OtherContext(String),
    #[error("its current context has the server {}", Escaped(.0))]
    OtherServer(String),
}

/// The variables to point to the scoped kubeconfig. Reports the decision for each one that is set.
pub(super) fn variables_to_redirect(
    selected: &Context,
    env: &Environment,
    say: impl Fn(&str),
) -> Vec<&'static str> {
    let mut variables = Vec::new();
    for name in [PATH_VARIABLE, LIST_VARIABLE] {
        let paths = match env.var(name) {
            Some(list) if name == LIST_VARIABLE => split_paths(list).collect(),
            Some(path) => vec![path.into()],
            None => continue,
        };

        match check(&paths, selected, env) {
            Ok(()) => {
                say(&format!(
                    "{name} points to the new kubeconfig, so that Terraform uses this access"
                ));
                variables.push(name);
            }
            Err(mismatch) => say(&format!(
                "WARNING: Terraform will not use this access. {name} is unchanged: {mismatch}"
            )),
        }
    }
    variables
}

fn check(paths: &[PathBuf], selected: &Context, env: &Environment) -> Result<(), Mismatch> {
    if let Some(name) = OVERRIDES.into_iter().find(|name| env.var(name).is_some()) {
        return Err(Mismatch::Overridden(name));
    }
    if env
        .var("KUBE_CTX")
        .is_some_and(|name| name != selected.name)
    {
        return Err(Mismatch::Overridden("KUBE_CTX"));
    }

    let paths: Vec<_> = paths
        .iter()
        .filter(|path| !path.as_os_str().is_empty())
        .map(|path| expand_tilde(path))
        .collect();
    if paths.iter().any(|path| path.is_relative()) {
        return Err(Mismatch::RelativePath);
    }
    // Reading a pipe would leave nothing for Terraform.
    if paths.iter().any(|path| path.exists() && !path.is_file()) {
        return Err(Mismatch::NotRegular);
    }

    // Do not ask kubectl, which may be a wrapper with a kubeconfig of its own.
    let config = Config::read_files(paths)?;
    let current = config.context(None)?;
    if current.name != selected.name {
        return Err(Mismatch::OtherContext(current.name.clone()));
    }
    if !same_url(current.cluster.server(), selected.cluster.server()) {
        return Err(Mismatch::OtherServer(current.cluster.server().into()));
    }
    Ok(())
}

#[cfg(test)]
#[cfg(unix)]
mod tests {
    use std::cell::RefCell;

    use serde_json::json;

    use super::*;

    fn kubeconfig(context: &str, server: &str) -> String {
        json!({
            "current-context": context,
            "contexts": [{"name": context, "context": {"cluster": context}}],
            "clusters": [{"name": context, "cluster": {"server": server}}],
        })
        .to_string()
    }

    /// Selects the context `prod`, and returns the redirected variables and the messages. `DIR` in
    /// the assignments stands for a directory of kubeconfigs.
    fn redirect(assignments: &str) -> (Vec<&'static str>, String) {
        let dir = tempfile::tempdir().unwrap();
        let prod = kubeconfig("prod", "https://prod.test");
        for (name, text) in [
            ("prod", prod.clone()),
            ("admin", kubeconfig("admin", "https://prod.test")),
            ("namesake", kubeconfig("prod", "https://other.test")),
            ("broken", "{".into()),
        ] {
            std::fs::write(dir.path().join(name), text).unwrap();
        }

        let env = Environment::new(assignments.split(' ').map(|assignment| {
            let (name, value) = assignment.split_once('=').unwrap();
            let value = value.replace("DIR", dir.path().to_str().unwrap());
            (name.into(), value.into())
        }));
        let config = Config::parse(&prod).unwrap();
        let messages = RefCell::new(String::new());
        let say = |message: &str| messages.borrow_mut().push_str(message);

        let variables = variables_to_redirect(config.context(None).unwrap(), &env, say);
        (variables, messages.into_inner())
    }

    #[track_caller]
    fn assert_unchanged(assignments: &str, cause: &str) {
        let (variables, messages) = redirect(assignments);
        assert!(variables.is_empty(), "{messages}");
        assert!(messages.contains(cause), "{messages}");
    }

    #[test]
    fn redirects_variable_that_selects_the_same_context() {
        for (assignments, name) in [
            ("KUBE_CONFIG_PATH=DIR/prod", PATH_VARIABLE),
            ("KUBE_CONFIG_PATH=DIR/prod KUBE_CTX=prod", PATH_VARIABLE),
            (
                "KUBE_CONFIG_PATHS=DIR/no:DIR/prod:DIR/admin:",
                LIST_VARIABLE,
            ),
        ] {
            let (variables, messages) = redirect(assignments);
            assert_eq!(variables, [name], "{messages}");
            assert!(messages.starts_with(name), "{messages}");
        }
    }

    #[test]
    fn ignores_unset_variables() {
        assert_eq!(redirect("KUBE_CONFIG_PATH="), (vec![], String::new()));
    }

    #[test]
    fn keeps_another_context() {
        assert_unchanged("KUBE_CONFIG_PATH=DIR/admin", "context is admin");
        assert_unchanged("KUBE_CONFIG_PATHS=DIR/admin:DIR/prod", "context is admin");
    }

    #[test]
    fn keeps_another_server() {
        assert_unchanged("KUBE_CONFIG_PATH=DIR/namesake", "https://other.test");
    }

    #[test]
    fn keeps_overridden_context() {
        assert_unchanged("KUBE_CONFIG_PATH=DIR/prod KUBE_CTX=admin", "KUBE_CTX");
        assert_unchanged("KUBE_CONFIG_PATH=DIR/prod KUBE_HOST=other", "KUBE_HOST");
    }

    #[test]
    fn keeps_kubeconfig_that_cannot_be_checked() {
        assert_unchanged("KUBE_CONFIG_PATH=prod", "relative path");
        assert_unchanged("KUBE_CONFIG_PATH=/dev/null", "regular files");
        assert_unchanged("KUBE_CONFIG_PATH=DIR/broken", "cannot read");
        assert_unchanged("KUBE_CONFIG_PATH=DIR/missing", "no current context");
    }
}
