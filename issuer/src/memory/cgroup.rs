//! Reads the memory use and limit of the process's cgroup. Systems other than Linux have none of
//! these files, and so no limit.

use std::fs::read_to_string;
use std::path::Path;

/// Where one version of cgroups keeps its figures.
struct Layout {
    /// The controller in `/proc/self/cgroup`, and its directory in `/sys/fs/cgroup`.
    controller: &'static str,
    limit_file: &'static str,
    /// The keys of `memory.stat` to add up. The page cache does not count, because the kernel frees
    /// it when memory is short.
    counters: &'static [&'static str],
}

const V2: Layout = Layout {
    controller: "",
    limit_file: "memory.max",
    counters: &["anon", "sock"],
};
const V1: Layout = Layout {
    controller: "memory",
    limit_file: "memory.limit_in_bytes",
    counters: &["total_rss"],
};

/// Returns the share of the memory limit that is in use, or `None` if there is no limit.
pub(crate) fn used_share() -> Option<f64> {
    let memberships = read_to_string("/proc/self/cgroup").ok()?;
    used_share_in(Path::new("/sys/fs/cgroup"), &memberships)
}

fn used_share_in(mount: &Path, memberships: &str) -> Option<f64> {
    [V2, V1]
        .iter()
        .find_map(|layout| layout.used_share(mount, memberships))
}

impl Layout {
    fn used_share(&self, mount: &Path, memberships: &str) -> Option<f64> {
        // A container may see the host's path of its cgroup, but have that cgroup mounted as the
        // root. Parents are ignored, because their limits also cover other programs.
        let root = mount.join(self.controller);
        let own = root.join(self.own_path(memberships).unwrap_or_default());
        let directory = if own.is_dir() { own } else { root };

        // Without a limit, version 2 has the word `max`, and version 1 a huge number.
        let limit = read_to_string(directory.join(self.limit_file)).ok()?;
        let limit: u64 = limit.trim().parse().ok()?;

        let statistics = read_to_string(directory.join("memory.stat")).ok()?;
        let used: u64 = statistics
            .lines()
            .filter_map(|line| line.split_once(' '))
            .filter(|(key, _)| self.counters.contains(key))
            .filter_map(|(_, bytes)| bytes.parse::<u64>().ok())
            .sum();
        Some(used as f64 / limit as f64)
    }

    /// Each line of `memberships` has the form `ID:CONTROLLER,…:/PATH`.
    fn own_path<'a>(&self, memberships: &'a str) -> Option<&'a str> {
        memberships.lines().find_map(|line| {
            let (controllers, path) = line.split_once(':')?.1.split_once(":/")?;
            let is_match = controllers.split(',').any(|name| name == self.controller);
            is_match.then_some(path)
        })
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    const V2_STATISTICS: &str = "anon 500\nfile 250\nsock 250\nanon_thp 100\n";

    fn share(memberships: &str, files: &[(&str, &str)]) -> Option<f64> {
        let mount = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        used_share_in(mount.path(), memberships)
    }

    #[test]
    fn counts_heap_and_sockets_but_not_the_page_cache() {
        let files = [("memory.max", "1000\n"), ("memory.stat", V2_STATISTICS)];
        assert_eq!(share("0::/\n", &files), Some(0.75));
    }

    #[test]
    fn reads_version_1_in_a_container_that_sees_the_hosts_path() {
        let files = [
            ("memory/memory.limit_in_bytes", "1000\n"),
            (
                "memory/memory.stat",
                "rss 100\ntotal_cache 500\ntotal_rss 500\ntotal_rss_huge 100\n",
            ),
        ];
        assert_eq!(share("4:memory:/kubepods/pod\n0::/\n", &files), Some(0.5));
    }

    #[test]
    fn uses_the_limit_of_its_own_cgroup_only() {
        for (limit, expected) in [("1500\n", Some(0.5)), ("max\n", None)] {
            let files = [
                ("pods/memory.max", "1000\n"),
                ("pods/memory.stat", V2_STATISTICS),
                ("pods/issuer/memory.max", limit),
                ("pods/issuer/memory.stat", V2_STATISTICS),
            ];
            assert_eq!(share("0::/pods/issuer\n", &files), expected);
        }
    }

    #[test]
    fn has_no_limit_without_cgroups() {
        assert_eq!(share("", &[]), None);
    }
}
