//! Reads the memory use and limit of the process's cgroup. Systems other than Linux have none of
//! these files, and so no limit.

use std::fs::read_to_string;
use std::path::Path;

use super::SocketMemory;

/// Where one version of cgroups keeps its figures.
struct Layout {
    /// The controller in `/proc/self/cgroup`, and its directory in `/sys/fs/cgroup`.
    controller: &'static str,
    limit_file: &'static str,
    /// The key of `memory.stat` for the process's own memory. The page cache does not count,
    /// because the kernel frees it when memory is short.
    heap_key: &'static str,
    /// The key for socket buffers, if they count against the limit.
    sockets_key: Option<&'static str>,
}

const V2: Layout = Layout {
    controller: "",
    limit_file: "memory.max",
    heap_key: "anon",
    sockets_key: Some("sock"),
};
const V1: Layout = Layout {
    controller: "memory",
    limit_file: "memory.limit_in_bytes",
    heap_key: "total_rss",
    sockets_key: None,
};

/// Returns the share of the memory limit that is in use, or `None` if there is no limit.
pub fn used_share() -> Option<f64> {
    Some(sample()?.used_share())
}

/// Returns `None` if there is no limit, or if sockets do not count against it.
pub fn socket_memory() -> Option<SocketMemory> {
    sample()?.socket_memory()
}

/// A cgroup's figures, in bytes.
struct Sample {
    limit: i64,
    heap: i64,
    sockets: Option<i64>,
}

impl Sample {
    fn used(&self) -> i64 {
        self.heap + self.sockets.unwrap_or(0)
    }

    fn used_share(&self) -> f64 {
        self.used() as f64 / self.limit as f64
    }

    fn socket_memory(&self) -> Option<SocketMemory> {
        Some(SocketMemory {
            held: self.sockets?,
            free: self.limit - self.used(),
        })
    }
}

fn sample() -> Option<Sample> {
    let memberships = read_to_string("/proc/self/cgroup").ok()?;
    sample_in(Path::new("/sys/fs/cgroup"), &memberships)
}

fn sample_in(mount: &Path, memberships: &str) -> Option<Sample> {
    [V2, V1]
        .iter()
        .find_map(|layout| layout.sample(mount, memberships))
}

impl Layout {
    fn sample(&self, mount: &Path, memberships: &str) -> Option<Sample> {
        // A container may see the host's path of its cgroup, but have that cgroup mounted as the
        // root. Parents are ignored, because their limits also cover other programs.
        let root = mount.join(self.controller);
        let own = root.join(self.own_path(memberships).unwrap_or_default());
        let directory = if own.is_dir() { own } else { root };

        // Without a limit, version 2 has the word `max`, and version 1 a huge number.
        let limit = read_to_string(directory.join(self.limit_file)).ok()?;
        let limit = limit.trim().parse().ok()?;

        let statistics = read_to_string(directory.join("memory.stat")).ok()?;
        let counter = |key: &str| {
            let mut counters = statistics.lines().filter_map(|line| line.split_once(' '));
            let (_, bytes) = counters.find(|(name, _)| *name == key)?;
            bytes.parse().ok()
        };
        Some(Sample {
            limit,
            heap: counter(self.heap_key).unwrap_or(0),
            sockets: self.sockets_key.and_then(counter),
        })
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
        Some(sample_of(memberships, files)?.used_share())
    }

    fn sample_of(memberships: &str, files: &[(&str, &str)]) -> Option<Sample> {
        let mount = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = mount.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        sample_in(mount.path(), memberships)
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
    fn reports_sockets_only_where_they_count_against_the_limit() {
        let version_2 = [("memory.max", "2000\n"), ("memory.stat", V2_STATISTICS)];
        let version_1 = [
            ("memory/memory.limit_in_bytes", "2000\n"),
            ("memory/memory.stat", "total_rss 500\n"),
        ];
        let sockets = |files| sample_of("0::/\n", files).unwrap().socket_memory();

        let expected = SocketMemory {
            held: 250,
            free: 1250,
        };
        assert_eq!(sockets(&version_2), Some(expected));
        assert_eq!(sockets(&version_1), None);
    }

    #[test]
    fn has_no_limit_without_cgroups() {
        assert_eq!(share("", &[]), None);
    }
}
