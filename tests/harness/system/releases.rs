//! The earlier releases, from `tests/releases.txt`.

/// The commits of all releases, oldest first.
pub fn all() -> impl DoubleEndedIterator<Item = &'static str> {
    include_str!("../../releases.txt")
        .lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
}

/// The commit of the newest release.
pub fn previous() -> &'static str {
    all().next_back().expect("there is a release")
}
