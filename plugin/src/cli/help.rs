//! The top-level help, which lists the commands in groups. clap can only print a single list.

use clap::Command;

const GROUPS: [(&str, &[&str]); 5] = [
    (
        "Everyday",
        &["setup", "login", "status", "doctor", "logout", "ssh"],
    ),
    ("Gateway", &["lend", "sudo", "requests", "approve"]),
    ("Operator", &["who", "revoke", "unrevoke", "revocations"]),
    ("Emergency", &["break-glass"]),
    ("Other", &["get-credential", "version"]),
];

pub(super) const EXAMPLES: &str = "\
To get started, run the setup command from your platform team, then use kubectl:
  kubectl gatepass setup https://gatepass.example.com --use
  kubectl get pods

Use `kubectl gatepass help <COMMAND>` for more information about a command.";

pub(super) fn with_groups(program: Command) -> Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (group, names) in GROUPS {
        template += &format!("\n{header}{group} commands:{header:#}\n");
        for name in names {
            let about = program.find_subcommand(name).and_then(Command::get_about);
            let about = about.map(ToString::to_string).unwrap_or_default();
            template += &format!("  {literal}{name:16}{literal:#}{about}\n");
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");

    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;
    use crate::cli::Cli;

    #[test]
    fn groups_list_every_command_in_order() {
        let program = Cli::command();
        let visible = program
            .get_subcommands()
            .filter(|command| !command.is_hide_set());
        let names: Vec<_> = visible.map(Command::get_name).collect();
        assert_eq!(names, GROUPS.map(|(_, names)| names).concat());
    }

    #[test]
    fn help_fits_in_80_columns() {
        let help = with_groups(Cli::command()).render_help().to_string();
        assert!(
            help.contains("Everyday commands:\n  setup           Set up"),
            "{help}"
        );
        assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    }
}
