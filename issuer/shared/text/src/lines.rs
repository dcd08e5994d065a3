//! Streams a log that may be too large for memory.

use std::io::{self, BufRead as _, BufReader, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

use crate::MIB;

const MAX_LINE_MIB: u64 = 16;

/// Calls `visit` with each line. Only the length of a line is limited. Nothing else is refused, and
/// undecodable bytes become U+FFFD, because a log may include the output of other programs, or zero
/// bytes from a crash.
pub fn lines(source: impl Read, mut visit: impl FnMut(&str)) -> io::Result<()> {
    let mut utf8 = BufReader::new(DecodeReaderBytesBuilder::new().build(source));

    let max_len = MAX_LINE_MIB * MIB;
    let mut line = Vec::new();
    while utf8
        .by_ref()
        .take(max_len + 1)
        .read_until(b'\n', &mut line)?
        > 0
    {
        if line.len() as u64 > max_len {
            let message = format!(
                "a line exceeds the limit of {MAX_LINE_MIB} MiB; check that it is the right file"
            );
            return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
        }

        String::from_utf8_lossy(&line).lines().for_each(&mut visit);
        line.clear();
    }
    Ok(())
}
