//! What a successful `revoke` says: the result, and then one fact to a line.

use gatepass_api::revocation::{Revocation, Target};
use gatepass_client::os::clock::from_rfc3339;

use super::report;
use crate::cli::RevokeArgs;
use crate::output::{in_words, time_of_day};

/// `notes` are further facts, already escaped.
pub(super) fn describe(
    result: &str,
    command: &RevokeArgs,
    targets: &[Target],
    revocation: &Revocation,
    notes: &[String],
) -> String {
    let mut lines = vec![result.to_owned()];
    let remaining_access = report::remaining_access(targets, command.block);
    lines.extend(remaining_access.into_iter().map(str::to_owned));

    if command.block
        && let Some(duration) = command.duration
        && let Some(expiry) = revocation.spec.expires_at.as_deref().and_then(from_rfc3339)
    {
        lines.push(format!(
            "The block ends in {}, on {} at {}.",
            in_words(duration),
            expiry.date(),
            time_of_day(expiry)
        ));
    }

    lines.extend_from_slice(notes);
    lines.join("\n  ")
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use time::macros::datetime;

    use super::*;
    use crate::cli::{Cli, Command};
    use crate::commands::revocation::{build_revocation, targets};

    fn summary(flags: &str) -> String {
        let line = format!("kubectl-gatepass revoke --user=bob {flags}");
        let Command::Revoke(command) = Cli::parse_from(line.split(' ')).command else {
            panic!("not a revoke command")
        };

        let targets = targets(&command.target).unwrap();
        let now = datetime!(2027-01-01 09:30 UTC);
        let revocation = build_revocation(&command, &targets[0], now).unwrap();
        describe("In effect.", &command, &targets, &revocation, &[])
    }

    #[test]
    fn says_when_a_block_ends() {
        insta::assert_snapshot!(summary("--block"), @"
        In effect.
          New logins are blocked.
        ");
        assert!(summary("--block --for=2h").contains("in 2 hours, on 2027-01-01 at 11:30 UTC"));
        assert!(!summary("--for=2h").contains("block ends"));
    }
}
