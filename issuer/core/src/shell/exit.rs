//! The exit code of `exec`. Protocol versions 4 and 5 report it in a `Status` object on the status
//! channel.

use serde_json::Value;

use super::frames::{Channel, Decoder};

/// The maximum size of a `Status` object, in bytes. It can be large because it quotes the command,
/// which may be as long as a URL.
const MAX_STATUS_LEN: usize = 128 * 1024;

/// The data of the status channel.
#[derive(Debug, Default)]
pub struct ExitStatus(Vec<u8>);

impl ExitStatus {
    pub fn extend(&mut self, data: &[u8]) {
        let capacity_left = MAX_STATUS_LEN - self.0.len();
        self.0.extend(data.iter().take(capacity_left));
    }

    /// The exit code; `None` if the command has not exited or could not be started, or if the
    /// protocol version is below 4.
    pub fn code(&self) -> Option<i32> {
        let status: Value = serde_json::from_slice(&self.0).ok()?;
        if status["status"] == "Success" {
            return Some(0);
        }

        let causes = status["details"]["causes"].as_array()?;
        let cause = causes.iter().find(|cause| cause["reason"] == "ExitCode")?;
        cause["message"].as_str()?.parse().ok()
    }

    /// The server's message if it reported a failure without an exit code, for example because the
    /// command does not exist.
    pub fn failure(&self) -> Option<String> {
        if self.code().is_some() {
            return None;
        }

        let status: Value = serde_json::from_slice(&self.0).ok()?;
        Some(status["message"].as_str()?.to_owned())
    }
}

/// Extracts the `Status` object from the data that the API server sends, and skips all other
/// channels.
#[derive(Debug, Default)]
pub struct ExitStatusReader {
    decoder: Decoder,
    status: ExitStatus,
}

impl ExitStatusReader {
    /// Inspects the next bytes from the server.
    pub fn inspect(&mut self, bytes: &[u8]) {
        // After a decoding error, the exit code stays unknown.
        let _ignored = self.decoder.decode(bytes, |channel, data| {
            if channel == Channel::Status {
                self.status.extend(data);
            }
        });
    }

    pub fn code(&self) -> Option<i32> {
        self.status.code()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_exit_code() {
        let failure =
            r#"{"status":"Failure","details":{"causes":[{"reason":"ExitCode","message":"7"}]}}"#;
        for (status_json, code) in [
            (r#"{"metadata":{},"status":"Success"}"#, Some(0)),
            (failure, Some(7)),
            (
                r#"{"status":"Failure","details":{"causes":[{"message":"7"}]}}"#,
                None,
            ),
            ("command terminated with non-zero exit code", None),
            ("", None),
        ] {
            let mut status = ExitStatusReader::default();
            status.inspect(&Channel::Stdout.frame(br#"{"status":"Success"}"#));
            for chunk in Channel::Status.frame(status_json.as_bytes()).chunks(5) {
                status.inspect(chunk);
            }
            assert_eq!(status.code(), code, "{status_json}");
        }
    }
}
