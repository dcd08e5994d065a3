//! Tracks the structure of streamed JSON. Untrusted clients can make some bodies too large to hold
//! in memory.

/// The number of bytes that are kept from the start of each string. Every member name that callers
/// look for is shorter.
const MAX_STRING_BYTES: usize = 32;

/// A position in JSON text. It does not check that the text is valid JSON: callers run a real
/// parser on the parts that they buffer.
#[derive(Debug, Default)]
pub(crate) struct JsonScanner {
    /// The number of open objects and arrays.
    pub(crate) depth: usize,
    /// The start of the last string, without quotes and still escaped. At a `:`, this is the
    /// member's name.
    pub(crate) last_string: Vec<u8>,
    in_string: bool,
    is_escaped: bool,
}

impl JsonScanner {
    /// Consumes the next byte, and returns it if it is one of `{}[],:` outside a string.
    pub(crate) fn step(&mut self, byte: u8) -> Option<u8> {
        if self.in_string {
            self.step_in_string(byte);
            return None;
        }

        match byte {
            b'"' => {
                self.in_string = true;
                self.last_string.clear();
                return None;
            }
            b'{' | b'[' => self.depth += 1,
            b'}' | b']' => self.depth = self.depth.saturating_sub(1),
            b',' | b':' => {}
            _ => return None,
        }

        Some(byte)
    }

    fn step_in_string(&mut self, byte: u8) {
        if self.is_escaped {
            self.is_escaped = false;
        } else if byte == b'\\' {
            self.is_escaped = true;
        } else if byte == b'"' {
            self.in_string = false;
            return;
        }

        if self.last_string.len() < MAX_STRING_BYTES {
            self.last_string.push(byte);
        }
    }
}
