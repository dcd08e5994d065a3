//! The log of the ceremonies on this machine.

use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write};
use std::path::{Path, PathBuf};

use gatepass_client::os::files::open_regular;
use gatepass_client::os::paths::{Paths, create_private_dir};

use super::error::BreakGlassError;

pub fn path(paths: &Paths) -> PathBuf {
    paths.break_glass_dir().join("log.jsonl")
}

/// Reads the log. A missing log is empty.
pub fn read(paths: &Paths) -> Result<String, BreakGlassError> {
    let path = path(paths);
    let mut bytes = Vec::new();
    let result = open_regular(&path, OpenOptions::new().read(true))
        .and_then(|mut log| log.read_to_end(&mut bytes));
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
        Err(source) => Err(BreakGlassError::File { path, source }),
        Ok(_) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
    }
}

/// Appends `line`, which must end with a newline. It uses a single write, so that concurrent
/// processes do not interleave their lines.
pub fn append(path: &Path, line: &str) -> io::Result<()> {
    if let Some(dir) = path.parent() {
        create_private_dir(dir).map_err(io::Error::other)?;
    }
    let mut log = open_regular(
        path,
        OpenOptions::new().read(true).append(true).create(true),
    )?;
    let separator = if has_partial_last_line(&mut log)? {
        "\n"
    } else {
        ""
    };
    log.write_all(format!("{separator}{line}").as_bytes())?;
    log.sync_all()
}

/// Whether the log ends with a partial line, which happens if a process is killed during a write.
fn has_partial_last_line(log: &mut File) -> io::Result<bool> {
    if log.metadata()?.len() == 0 {
        return Ok(false);
    }
    let mut last_byte = [0];
    log.seek(SeekFrom::End(-1))?;
    log.read_exact(&mut last_byte)?;
    Ok(last_byte != *b"\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_on_new_line_after_partial_write() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gatepass/log.jsonl");
        append(&path, "one\n").unwrap();
        append(&path, "tw").unwrap();
        append(&path, "three\n").unwrap();
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "one\ntw\nthree\n");
    }
}
