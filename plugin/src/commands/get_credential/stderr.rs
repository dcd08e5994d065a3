//! Detects callers that parse stderr as part of the credential. The fabric8 Java client does this,
//! and logs the private key if parsing fails.

use std::io::{self, IsTerminal as _};

use gatepass_client::exec_credential::ExecInfo;

use crate::cli::GetCredentialArgs;

/// Whether the caller may parse stderr, so that a successful run must keep it empty. client-go
/// never does, and a terminal is not parsed. Any other caller may if it passes `--issuer`, as
/// client libraries do, or if it has merged stderr with stdout.
pub(super) fn may_be_parsed(command: &GetCredentialArgs, info: &ExecInfo) -> bool {
    !info.is_client_go
        && !io::stderr().is_terminal()
        && (command.target.issuer.is_some() || is_merged_with_stdout())
}

/// Whether stderr and stdout are the same pipe, socket or file. Devices such as `/dev/null` are
/// excluded, because no caller parses them.
#[cfg(unix)]
fn is_merged_with_stdout() -> bool {
    use rustix::fs::{FileType, fstat};

    let (Ok(err), Ok(out)) = (fstat(io::stderr()), fstat(io::stdout())) else {
        return false;
    };
    (err.st_dev, err.st_ino) == (out.st_dev, out.st_ino)
        && FileType::from_raw_mode(err.st_mode) != FileType::CharacterDevice
}

/// The standard library cannot compare handles on Windows, so assume that stderr and stdout are the
/// same if both are redirected.
#[cfg(windows)]
fn is_merged_with_stdout() -> bool {
    !io::stdout().is_terminal()
}
