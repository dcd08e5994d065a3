//! Decides whether zsh's startup files are plainly harmless to the scoped variables.
//!
//! The files are searched for words, and not parsed. A false alarm only gives the program our
//! `ZDOTDIR`, whereas a missed assignment gives it the user's own access. So any doubt counts as a
//! change.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use gatepass_client::config::settings::Environment;

/// Text that selects other startup files, or sets the variables of the current directory.
const INDIRECT_CHANGES: [&str; 4] = ["ZDOTDIR=", "ZDOTDIR:=", "direnv export", "mise"];

/// Programs whose output sets no scoped variable, each with its first argument.
const HARMLESS_TO_EVALUATE: [(&str, &str); 4] = [
    ("brew", "shellenv"),
    ("path_helper", "-s"),
    ("pyenv", "init"),
    ("rbenv", "init"),
];

/// How to treat code that a file runs, but that cannot be found by reading the file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HiddenCode {
    MayChange,
    /// Nearly every `.zshrc` has such code. The user's terminal has run it, so the environment
    /// shows what it exports.
    Ignore,
}

/// Whether a zsh under the program may end up with another value in one of these variables.
pub(super) fn zsh_may_change(names: &[&str], program_name: &OsStr, env: &Environment) -> bool {
    let is_at_terminal = has_parent_shell(env) && env.var("TERM").is_some();
    let is_any_set = names.iter().any(|name| env.var(name).is_some());
    let Some(mut search) = Search::new(names, env).filter(|_| is_at_terminal && !is_any_set) else {
        return true;
    };

    let own_dir = Path::new(search.own_dir);
    let system_files = |name| ["/etc", "/etc/zsh"].map(|dir| Path::new(dir).join(name));
    let (mut strict, mut lenient) = (Vec::new(), Vec::from(system_files("zshrc")));
    for name in ["zshenv", "zprofile", "zlogin"] {
        strict.push(own_dir.join(format!(".{name}")));
        strict.extend(system_files(name));
    }
    match env.var("SHELL") {
        Some(shell) if !shell.ends_with("zsh") => strict.push(own_dir.join(".zshrc")),
        _ => lenient.push(own_dir.join(".zshrc")),
    }
    if program_name == "bash" {
        // This file may end with `exec zsh`.
        lenient.push(Path::new(search.home).join(".bashrc"));
    }

    // Each file is read only once, so the strict search comes first.
    let mut any_may_change = |files: Vec<PathBuf>, hidden| {
        files
            .iter()
            .any(|file| search.file_may_change(file, hidden))
    };
    any_may_change(strict, HiddenCode::MayChange) || any_may_change(lenient, HiddenCode::Ignore)
}

pub(super) fn has_parent_shell(env: &Environment) -> bool {
    let level = env.var("SHLVL").and_then(|level| level.parse::<u32>().ok());
    level.is_some_and(|level| level > 0)
}

struct Search<'a> {
    names: &'a [&'a str],
    home: &'a str,
    /// The directory of the user's startup files.
    own_dir: &'a str,
    visited: BTreeSet<PathBuf>,
}

impl<'a> Search<'a> {
    fn new(names: &'a [&'a str], env: &'a Environment) -> Option<Self> {
        let home = env.var("HOME")?;
        Some(Self {
            names,
            home,
            own_dir: env.var("ZDOTDIR").unwrap_or(home),
            visited: BTreeSet::new(),
        })
    }

    fn file_may_change(&mut self, path: &Path, hidden: HiddenCode) -> bool {
        if !self.visited.insert(path.into()) {
            return false;
        }

        // A password manager may provide a named pipe, which must not be read.
        let bytes = match fs::metadata(path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return false,
            Ok(metadata) if metadata.is_file() => fs::read(path).ok(),
            _ => None,
        };
        let Some(bytes) = bytes else {
            return true;
        };

        String::from_utf8_lossy(&bytes)
            .lines()
            .filter(|line| !line.trim_start().starts_with('#'))
            .flat_map(|line| line.split([';', '&', '|']))
            .any(|command| self.command_may_change(command, hidden))
    }

    fn command_may_change(&mut self, command: &str, hidden: HiddenCode) -> bool {
        let mut changes = self.names.iter().chain(&INDIRECT_CHANGES);
        if changes.any(|text| command.contains(text)) {
            return true;
        }

        let words = command.split([' ', '\t', '(', ')']);
        let words: Vec<_> = words.filter(|word| !word.is_empty()).collect();
        words.iter().enumerate().any(|(index, word)| {
            let arguments = &words[index + 1..];
            let is_hidden = match word.trim_start_matches(['\\', '"', '\'', '{']) {
                "source" | "." => match arguments.first().and_then(|word| self.resolve(word)) {
                    Some(path) => return self.file_may_change(&path, hidden),
                    None => true,
                },
                "eval" => !is_harmless_to_evaluate(arguments),
                "export" | "declare" | "typeset" => has_computed_name(arguments),
                "autoload" | "emulate" => true,
                _ => false,
            };
            is_hidden && hidden == HiddenCode::MayChange
        })
    }

    /// The file that a word names. `None` unless that is an absolute path which needs no expansion
    /// but that of the home directory or `ZDOTDIR`.
    fn resolve(&self, word: &str) -> Option<PathBuf> {
        // With an open quote, the path continues in the next word.
        let is_complete = |quote| word.matches(quote).count().is_multiple_of(2);
        let is_complete = is_complete('"') && is_complete('\'');

        let word = word.replace(['"', '\''], "");
        let (start, rest) = word.split_once('/')?;
        let dir = match start {
            "" => "",
            "~" | "$HOME" | "${HOME}" => self.home,
            "${ZDOTDIR:-$HOME}" | "${ZDOTDIR:-${HOME}}" => self.own_dir,
            _ => return None,
        };
        let is_plain = |c: char| c.is_alphanumeric() || "/._-+@".contains(c);
        (is_complete && rest.chars().all(is_plain)).then(|| format!("{dir}/{rest}").into())
    }
}

fn is_harmless_to_evaluate(arguments: &[&str]) -> bool {
    let mut words = arguments
        .iter()
        .map(|word| word.trim_matches(['"', '`', '$']))
        .filter(|word| !word.is_empty());
    let program = words.next().and_then(|path| path.rsplit('/').next());
    let call = program.zip(words.next());
    call.is_some_and(|call| HARMLESS_TO_EVALUATE.contains(&call))
}

/// Recognizes `export "$line"` and `export A=1 $(cat .env)`.
fn has_computed_name(arguments: &[&str]) -> bool {
    let first = arguments.iter().find(|word| !word.starts_with('-'));
    let name = first.and_then(|word| word.split('=').next());
    let is_substitution = |word: &&str| *word == "$" || word.starts_with('`');

    name.is_some_and(|name| name.contains(['$', '`'])) || arguments.iter().any(is_substitution)
}

#[cfg(unix)]
#[cfg(test)]
mod tests;
