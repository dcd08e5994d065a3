//! How much of an `exec`'s command a record has.

use std::num::NonZeroUsize;

use gatepass_core::encoding::escape::sanitize;

use super::ExecCommand;

/// Maximum recorded length of a command, in bytes. Container runtimes split log lines at 16 KiB.
const MAX_COMMAND_LEN: usize = 8 * 1024;

impl ExecCommand {
    /// Keeps only the program's name. Arguments may be passwords, and everyone who may read the
    /// pods' logs can read the records.
    pub(crate) fn without_arguments(command: &[String]) -> Self {
        let Some((first, arguments)) = command.split_first() else {
            return Self::in_full(command);
        };

        // A user may quote the whole command line by mistake, or begin it with `PASSWORD=…`.
        let (program, rest) = first
            .split_once(|c: char| c.is_whitespace() || c == '=')
            .unwrap_or((first, ""));
        let omitted_count = arguments.len() + usize::from(!rest.is_empty());

        Self {
            command: vec![sanitize(program, MAX_COMMAND_LEN).into_owned()],
            omitted_arguments: NonZeroUsize::new(omitted_count),
        }
    }

    /// Escapes the arguments, and truncates the command after about [`MAX_COMMAND_LEN`] bytes.
    pub(crate) fn in_full(command: &[String]) -> Self {
        let mut arguments = Vec::new();
        let mut remaining_len = MAX_COMMAND_LEN;
        for argument in command {
            if remaining_len == 0 {
                arguments.push("…".to_owned());
                break;
            }

            let argument = sanitize(argument, remaining_len).into_owned();
            // In JSON, each argument also needs two quotes and a comma.
            remaining_len = remaining_len.saturating_sub(argument.len() + r#""","#.len());
            arguments.push(argument);
        }

        Self {
            command: arguments,
            omitted_arguments: None,
        }
    }
}
