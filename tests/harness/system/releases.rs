//! The last release, from `tests/releases.txt`.

/// The commit of the last release.
pub fn previous() -> &'static str {
    let mut lines = include_str!("../../releases.txt").lines();
    lines.next_back().expect("there is a release")
}
