//! Checks the repository's generated files.

use std::fs;
use std::path::Path;

/// Asserts that `file` has the given contents. Under `make generate`, writes them instead.
#[track_caller]
pub fn assert_current(file: &Path, contents: &str) {
    if fs::read_to_string(file).is_ok_and(|current| current == contents) {
        return;
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "this variable configures only tests"
    )]
    let may_rewrite = std::env::var_os("REWRITE_GENERATED").is_some();
    assert!(
        may_rewrite,
        "{} is out of date: run `make generate`, and review the result",
        file.display()
    );
    fs::write(file, contents).expect("the file is writable");
}
