//! Assembles the files of container images without an image builder.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::{Value, json};

/// A parsed Containerfile.
pub(super) struct Image {
    copies: Vec<(String, String)>,
    /// The user and the entrypoint.
    pub(super) config: Value,
}

impl Image {
    /// Parses a Containerfile that only copies files into `scratch`.
    pub(super) fn read(file: &Path) -> Self {
        let text = fs::read_to_string(file).expect("the container file can be read");
        let (mut copies, mut config) = (Vec::new(), json!({}));
        for line in text.lines().filter(|line| !line.starts_with('#')) {
            match line.split_ascii_whitespace().collect::<Vec<_>>()[..] {
                ["FROM", "scratch"] => {}
                ["COPY", source, destination] => {
                    copies.push((source.to_owned(), destination.to_owned()))
                }
                ["USER", user] => config["User"] = user.into(),
                ["ENTRYPOINT", program] => {
                    config["Entrypoint"] =
                        serde_json::from_str(program).expect("ENTRYPOINT is in exec (JSON) form");
                }
                _ => panic!(
                    "{}: the test harness does not support this instruction: {line}",
                    file.display()
                ),
            }
        }
        Self { copies, config }
    }

    /// Writes the image's files under `root`. `context` maps a name in the build context to a local
    /// file.
    pub(super) fn unpack(&self, root: &Path, context: impl Fn(&str) -> PathBuf) {
        for (source, destination) in &self.copies {
            copy_with_libraries(root, &context(source), destination);
        }
    }
}

/// Copies a program and its shared libraries. The release binary is static, but the test build is
/// not.
pub(super) fn copy_with_libraries(root: &Path, source: &Path, destination: &str) {
    let out = Command::new("ldd").arg(source).output().expect("ldd runs");
    let text = String::from_utf8_lossy(&out.stdout).into_owned();
    let words = text.split_ascii_whitespace();
    let libraries = words.filter(|word| word.starts_with('/') && !word.ends_with(':'));
    let library_copies = libraries.map(|library| (Path::new(library), library));
    for (source, destination) in library_copies.chain([(source, destination)]) {
        let target = root.join(destination.trim_start_matches('/'));
        fs::create_dir_all(target.parent().expect("the file has a parent directory"))
            .expect("the test directory is writable");
        fs::copy(source, &target).unwrap_or_else(|error| panic!("{}: {error}", source.display()));
    }
}
