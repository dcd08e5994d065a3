//! Builds the commands that an operator is told to run next.

use std::fmt;

use gatepass_client::config::settings::Environment;
use gatepass_client::text::escape::{Escaped, argument};
use gatepass_client::text::hints::contexts_flags;

use crate::cli::ConnectionArgs;

/// A shell-quoted command line, initially without the flags that select contexts. A value that
/// cannot be quoted becomes a placeholder such as `<USER>`, which the shell rejects, so that the
/// command cannot run with the wrong value.
#[derive(Clone)]
pub struct CommandLine(String);

impl CommandLine {
    pub fn new(command: &str) -> Self {
        Self(format!("kubectl gatepass {command}"))
    }

    /// Adds `--name=value`, so that a value that starts with `-` cannot become a flag.
    pub fn option(mut self, name: &str, value: Option<impl AsRef<str>>) -> Self {
        if let Some(value) = value {
            self.0 += &format!(
                " --{name}={}",
                argument(value.as_ref(), &format!("<{}>", name.to_uppercase()))
            );
        }
        self
    }

    pub fn flag(mut self, name: &str, is_set: bool) -> Self {
        if is_set {
            self.0 += &format!(" --{name}");
        }
        self
    }

    pub fn arguments(mut self, values: &[String]) -> Self {
        for value in values {
            self.0 += &format!(" {}", argument(value, "<NAME>"));
        }
        self
    }

    /// Adds kubectl's connection options.
    pub fn with_connection(self, connection: &ConnectionArgs) -> Self {
        connection
            .options()
            .fold(self, |line, (name, value)| line.option(name, Some(value)))
    }

    /// The complete command for these contexts.
    pub fn for_contexts(&self, contexts: &[&str], connection: &ConnectionArgs) -> Self {
        Self(self.clone().with_connection(connection).0 + &contexts_flags(contexts))
    }

    /// Wraps this command in `kubectl gatepass sudo` for a single context.
    pub fn with_sudo(
        &self,
        context: &str,
        roles: &[String],
        connection: &ConnectionArgs,
    ) -> String {
        let needs_role = !roles.is_empty();
        let sudo = Self::new("sudo")
            .option("context", Some(context))
            .option("kubeconfig", connection.kubeconfig.as_ref())
            .option("role", needs_role.then_some("ROLE"));

        let mut prefix = String::new();
        if needs_role {
            prefix += &format!(
                "replace ROLE with one of {}, and run: ",
                Escaped(roles.join(", "))
            );
        }

        format!("{prefix}{} --reason WHY -- {}", sudo.0, self.0)
    }
}

/// kubectl's connection options, each after a space, for the end of a command.
pub fn connection_flags(connection: &ConnectionArgs) -> String {
    CommandLine(String::new()).with_connection(connection).0
}

/// Adds the user's `--kubeconfig` to the commands in a hint, which would otherwise act on another
/// kubeconfig. Most hints come from code that knows nothing of the command line.
pub fn repeat_kubeconfig(hint: String, env: &Environment) -> String {
    const COMMANDS: [&str; 9] = [
        "kubectl gatepass doctor",
        "kubectl gatepass lend",
        "kubectl gatepass login",
        "kubectl gatepass logout",
        "kubectl gatepass setup",
        "kubectl gatepass status",
        "kubectl gatepass sudo",
        "kubectl config get-contexts",
        " auth whoami",
    ];

    let flag = CommandLine(String::new()).option("kubeconfig", env.kubeconfig_flag.as_ref());
    COMMANDS.iter().fold(hint, |hint, command| {
        hint.replace(command, &format!("{command}{flag}"))
    })
}

impl fmt::Display for CommandLine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hint_repeats_kubeconfig_except_for_a_scoped_program() {
        let mut env = Environment::default();
        env.kubeconfig_flag = Some("my file".into());

        for hint in [
            "run: kubectl gatepass status FLAG; or: kubectl gatepass logout FLAG --all",
            "to log in, run: kubectl --context prod auth whoami FLAG",
            "run: kubectl gatepass lend FLAG --read -- kubectl get pods",
            "ask your platform team to run: kubectl gatepass revoke --user NAME",
        ] {
            assert_eq!(
                repeat_kubeconfig(hint.replace(" FLAG", ""), &env),
                hint.replace("FLAG", r#"--kubeconfig="my file""#)
            );
        }
    }

    #[test]
    fn unquotable_value_becomes_invalid_placeholder() {
        let line = CommandLine::new("revoke").option("user", Some("a\u{200b}"));
        assert_eq!(line.0, "kubectl gatepass revoke --user=<USER>");
    }
}
