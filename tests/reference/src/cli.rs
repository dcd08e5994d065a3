//! Generates `cli.md` from the clap definitions of the plugin and the issuer.

use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory as _};

use crate::page::{assert_current, prose, table};

const INTRODUCTION: &str = "\
# CLI

These are the commands of the plugin, [`kubectl gatepass`](#kubectl-gatepass), and of the issuer, [`gatepass-issuer`](#gatepass-issuer).
Each command prints the same text with `--help`. [Plugin](plugin.md) lists the plugin's settings, environment variables and exit codes.
";

#[test]
fn cli_page_is_current() {
    let mut page = INTRODUCTION.to_owned();
    for program in [
        kubectl_gatepass::cli::Cli::command(),
        gatepass_issuer::cli::Cli::command(),
    ] {
        let name = program
            .get_bin_name()
            .unwrap_or(program.get_name())
            .to_owned();
        let mut program = program.bin_name(name).disable_help_subcommand(true);
        program.build();
        add_command(&mut page, &program, "##");
    }
    assert_current("cli", "plugin/src/cli and issuer/src/cli.rs", &page);
}

fn add_command(page: &mut String, command: &Command, heading: &str) {
    *page += &format!("\n{heading} {}\n", command.get_bin_name().unwrap());
    for paragraph in plain_text(command.get_long_about().or(command.get_about())).split("\n\n") {
        *page += &format!("\n{}\n", prose(paragraph));
    }
    let usage = command.clone().render_usage().to_string();
    *page += &format!("\n```text\n{}\n```\n", usage.trim_start_matches("Usage: "));

    let subcommands = || {
        command
            .get_subcommands()
            .filter(|command| !command.is_hide_set())
    };
    if command.has_subcommands() {
        let rows = subcommands().map(|command| {
            let anchor = command.get_bin_name().unwrap().replace(' ', "-");
            let link = format!("[`{}`](#{anchor})", command.get_name());
            [link, prose(&plain_text(command.get_about()))]
        });
        *page += &table(["Command", "Description"], rows);
    }
    let is_listed =
        |arg: &&Arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str());
    let rows: Vec<_> = command
        .get_arguments()
        .filter(is_listed)
        .map(argument_row)
        .collect();
    if !rows.is_empty() {
        *page += &table(["Argument", "Default", "Description"], rows);
    }
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        *page += &format!("\n```text\n{notes}\n```\n");
    }
    for subcommand in subcommands() {
        add_command(page, subcommand, "###");
    }
}

fn argument_row(arg: &Arg) -> [String; 3] {
    let short = arg.get_short().map(|letter| format!("-{letter}, "));
    let help = plain_text(arg.get_long_help().or(arg.get_help()));
    assert!(!help.is_empty(), "{arg} needs a doc comment");
    // A default that is computed at run time is unknown to clap, so the help text states it as
    // `[default: …]`.
    let (help, stated_default) = match help.split_once(" [default: ") {
        Some((help, default)) => (help, Some(default.trim_end_matches([']', '.']))),
        None => (&*help, None),
    };
    let takes_values = arg.get_action().takes_values();
    let default = match (stated_default, arg.get_default_values()) {
        (Some(stated), _) => stated.to_owned(),
        _ if arg.is_required_set() => "(required)".into(),
        (_, [value]) if takes_values && !value.is_empty() => {
            format!("`{}`", value.to_string_lossy())
        }
        _ => String::new(),
    };
    let mut description = prose(help);
    for value in arg.get_possible_values() {
        if let Some(help) = value.get_help() {
            description += &format!("<br>`{}`: {}", value.get_name(), prose(&help.to_string()));
        }
    }
    [
        format!("`{}{arg}`", short.unwrap_or_default()),
        default,
        description,
    ]
}

fn plain_text(styled: Option<&StyledStr>) -> String {
    styled.map(ToString::to_string).unwrap_or_default()
}
