//! Checks the values that an operator gives to `revoke`. They are compared exactly, so a mistyped
//! one would revoke nobody.
//!
//! Without `--exact`, a name is refused if it contains an invisible character, such as the carriage
//! return from a Windows list, or if it starts or ends with a space, a quote or one of `<>,;`.
//! Balanced quotes around part of a name, as in `Project "Atlas"`, are accepted.

use data_encoding::BASE32_NOPAD;
use gatepass_api::revocation::Target;
use gatepass_api::revocation::spread::MAX_SPREAD;
use gatepass_api::revocation::status::Account;
use gatepass_api::revocation::verdict::Verdict;
use gatepass_escape::{Escaped, check_typed_name};

use crate::cli::RevokeArgs;

const SUBJECT_ID_BYTES: usize = 16;

/// Why the command must not create its revocations, if that is so.
pub fn refusal(command: &RevokeArgs, targets: &[Target]) -> Option<String> {
    if !command.exact
        && let Err(problem) = check_targets(targets)
    {
        return Some(format!(
            "{problem}. Correct it, or add --exact if that is really its spelling"
        ));
    }

    if command.accounts.len() > MAX_SPREAD {
        return Some(format!("--account can be given at most {MAX_SPREAD} times"));
    }
    for reported in &command.accounts {
        if let Err(problem) = check_account(reported.account()) {
            return Some(format!(
                "--account: {problem}. Copy the value from a retry command. To block an account by \
                 its `sub` claim, use --subject SUB --subject-issuer URL --block"
            ));
        }
    }

    targets.iter().find_map(Verdict::refusal)
}

pub fn check_targets(targets: &[Target]) -> Result<(), String> {
    for target in targets {
        check_typed_name(target.value())?;
        check_single_name(target.value())?;
        if let Target::Subject(subject) = target {
            check_provider(&subject.issuer)?;
        }
    }
    Ok(())
}

/// Refuses `alice,bob`. Real names have a separator too, but before a space, as in `Doe, Jane`, or
/// between the parts of an LDAP name, as in `CN=dev,DC=example`.
fn check_single_name(name: &str) -> Result<(), String> {
    let is_ldap_name = name.contains('=');
    let mut later_parts = name.split([',', ';']).skip(1);
    if !is_ldap_name && later_parts.any(|part| !part.starts_with(' ')) {
        return Err(format!(
            "\"{}\" looks like a list, but each name needs its own command",
            Escaped(name)
        ));
    }
    Ok(())
}

fn check_account(account: &Account) -> Result<(), String> {
    let id = &account.subject_id;
    let hash = BASE32_NOPAD
        .decode(id.to_ascii_uppercase().as_bytes())
        .unwrap_or_default();
    if hash.len() != SUBJECT_ID_BYTES || id.contains(char::is_uppercase) {
        return Err(format!(
            "\"{}\" is not a subject ID, which is the first half of a session ID",
            Escaped(id)
        ));
    }

    check_provider(&account.provider)?;
    check_typed_name(&account.uid)?;
    Target::Uid(account.uid.clone())
        .check()
        .map_err(|error| error.to_string())
}

fn check_provider(url: &str) -> Result<(), String> {
    check_typed_name(url)?;
    if !url.starts_with("https://") {
        return Err(format!(
            "\"{url}\" is not an OIDC issuer URL, which starts with https://"
        ));
    }
    Ok(())
}
