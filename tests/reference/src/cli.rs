//! Generates `cli.md` from the clap definitions of the plugin and the issuer.

use clap::builder::StyledStr;
use clap::{Arg, Command, CommandFactory as _};

use crate::page::{assert_current, prose, table};

const INTRODUCTION: &str = "\
# CLI

These are the commands of the plugin, [`kubectl gatepass`](#kubectl-gatepass), and of the issuer, [`gatepass-issuer`](#gatepass-issuer).
Each command prints the same text with `--help`. [Plugin](plugin.md) lists the plugin's settings, environment variables and exit codes.
";

const HEADER: [&str; 3] = ["Argument", "Default", "Description"];

/// An option that this many commands have in common is described only once.
const MIN_SHARING_COMMANDS: usize = 3;

type Row = [String; 3];

#[test]
fn cli_page_is_current() {
    let programs = [
        build(kubectl_gatepass::cli::Cli::command()),
        build(gatepass_issuer::cli::Cli::command()),
    ];
    let shared = shared_rows(&programs);

    let mut page = INTRODUCTION.to_owned();
    for program in &programs {
        add_command(&mut page, program, "##", &shared);
    }
    page += "\n## Shared options\n";
    page += &table(HEADER, shared);

    assert_current("cli", "plugin/src/cli and issuer/src/cli.rs", &page);
}

fn build(program: Command) -> Command {
    let name = program
        .get_bin_name()
        .unwrap_or(program.get_name())
        .to_owned();
    let mut program = program.bin_name(name).disable_help_subcommand(true);
    program.build();
    program
}

fn shared_rows(programs: &[Command]) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut pending = Vec::from_iter(programs);
    while let Some(command) = pending.pop() {
        rows.extend(argument_rows(command));
        pending.extend(subcommands(command));
    }
    rows.sort();

    let mut shared: Vec<_> = rows
        .chunk_by(Row::eq)
        .filter(|copies| copies.len() >= MIN_SHARING_COMMANDS)
        .map(|copies| copies[0].clone())
        .collect();
    // Commands refer to a shared option by its name, which must therefore be unique.
    shared.dedup_by_key(|[name, ..]| name.clone());
    shared
}

fn add_command(page: &mut String, command: &Command, heading: &str, shared: &[Row]) {
    *page += &format!("\n{heading} {}\n", command.get_bin_name().unwrap());
    for paragraph in plain_text(command.get_long_about().or(command.get_about())).split("\n\n") {
        *page += &format!("\n{}\n", prose(paragraph));
    }
    let usage = command.clone().render_usage().to_string();
    *page += &format!("\n```text\n{}\n```\n", usage.trim_start_matches("Usage: "));

    if command.has_subcommands() {
        let links: Vec<_> = subcommands(command).map(link).collect();
        *page += &format!("\nCommands: {}.\n", links.join(", "));
    }

    let (shared_rows, own_rows): (Vec<_>, Vec<_>) =
        argument_rows(command).partition(|row| shared.contains(row));
    if !own_rows.is_empty() {
        *page += &table(HEADER, own_rows);
    }
    if !shared_rows.is_empty() {
        let names: Vec<_> = shared_rows.into_iter().map(|[name, ..]| name).collect();
        *page += &format!(
            "\n[Shared options](#shared-options): {}.\n",
            names.join(", ")
        );
    }

    // The notes of `get-credential` are the kubeconfig entry, which the README shows.
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help())
        && command.get_name() != "get-credential"
    {
        *page += &format!("\n```text\n{notes}\n```\n");
    }

    for subcommand in subcommands(command) {
        add_command(page, subcommand, "###", shared);
    }
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    command
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
}

fn link(command: &Command) -> String {
    let anchor = command.get_bin_name().unwrap().replace(' ', "-");
    format!("[`{}`](#{anchor})", command.get_name())
}

fn argument_rows(command: &Command) -> impl Iterator<Item = Row> {
    let is_listed =
        |arg: &&Arg| !arg.is_hide_set() && !["help", "version"].contains(&arg.get_id().as_str());
    command.get_arguments().filter(is_listed).map(argument_row)
}

fn argument_row(arg: &Arg) -> Row {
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
