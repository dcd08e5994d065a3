//! age plugins: a real one that needs no hardware, and a scriptable fake.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

use data_encoding::BASE64_NOPAD;

use crate::client::machine::Machine;
use crate::system::paths::age;
use crate::system::process::install_script;

/// The fake plugin's recipient: Bech32 with an empty payload.
pub const RECIPIENT: &str = "age1fake1f3suk7";
/// The fake plugin's identity, also with an empty payload.
pub const IDENTITY: &str = "AGE-PLUGIN-FAKE-18YX8DC";

/// The name of the real plugin, which implements post-quantum keys.
pub const PQ: &str = "age-plugin-pq";

/// Generates a post-quantum key in age's native format and returns its recipient.
pub fn generate_native_key(file: &Path) -> String {
    let out = Command::new(age("age-keygen"))
        .arg("-pq")
        .arg("-o")
        .arg(file)
        .output();
    let out = out.expect("age-keygen runs");
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
    let text = fs::read_to_string(file).expect("age-keygen wrote the key file");
    let recipient = text
        .lines()
        .find_map(|line| line.strip_prefix("# public key: "));
    recipient
        .expect("the key file contains the public key")
        .to_owned()
}

/// Converts a native key to an age-plugin-pq identity file.
pub fn write_plugin_identity(native_key_file: &Path, file: &Path) {
    let out = Command::new(age(PQ))
        .args(["-identity", "-o"])
        .args([file, native_key_file])
        .output();
    let out = out.expect("age-plugin-pq runs");
    assert!(
        out.status.success(),
        "{}",
        String::from_utf8_lossy(&out.stderr)
    );
}

/// Installs the real plugin in the machine's `PATH`.
pub fn install_pq(machine: &Machine) {
    symlink(age(PQ), bin_path(machine, PQ)).expect("the link does not exist yet");
}

/// Installs or replaces the fake plugin in the machine's `PATH`. The plugin reads all input from
/// age, runs the shell code `hook`, and then wraps or unwraps the file key without encrypting it.
pub fn install_fake(machine: &Machine, hook: &str) {
    let path = bin_path(machine, "age-plugin-fake");
    install_script(&path, &SCRIPT.replace("HOOK", hook));
}

/// Encodes a stanza body: unpadded base64 in lines of 64 characters, with a shorter last line (age
/// specification, "ABNF definition of file format").
pub fn stanza_body(text: &str) -> String {
    let base64 = BASE64_NOPAD.encode(text.as_bytes());
    let lines = base64.as_bytes().chunks(64).map(String::from_utf8_lossy);
    let mut lines: Vec<_> = lines.collect();
    if base64.len().is_multiple_of(64) {
        lines.push("".into());
    }
    lines.join("\n")
}

fn bin_path(machine: &Machine, program: &str) -> PathBuf {
    machine.dir.join("bin").join(program)
}

/// Implements the C2SP age-plugin protocol. The stanza contains the file key in plaintext.
const SCRIPT: &str = r#"#!/bin/sh
next() { IFS= read -r line || exit 1; }
# Sends a command and its body. Stores the reply in $reply, and the reply's one-line body in $body.
send_command() {
  printf -- '-> %s\n%s\n' "$1" "$2"
  next; reply=$line
  next; body=$line
}
# Reports an error for the first (and only) recipient or identity, and exits.
refuse() {
  send_command "error ${phase%-v1} 0" "$1"
  printf -- '-> done\n\n'
  exit
}
phase=${1#--age-plugin=}
key=
while next; do
  case $line in
    '-> wrap-file-key' | '-> recipient-stanza 0 fake') next; key=$line ;;
    '-> done') next; break ;;
  esac
done
HOOK
case $phase in
  recipient-v1) send_command 'recipient-stanza 0 fake' "$key" ;;
  identity-v1) [ -z "$key" ] || send_command 'file-key 0' "$key" ;;
esac
printf -- '-> done\n\n'
"#;
