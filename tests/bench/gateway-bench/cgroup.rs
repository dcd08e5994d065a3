//! A cgroup with a memory limit, in which a program runs as it would in a container.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use harness::system::process::{combined_output, install_script, until};

/// Joins the cgroup, and shows it to the program as the root of the hierarchy.
const LAUNCHER: &str = r#"#!/bin/sh
set -e
echo $$ >"@DIR@/cgroup.procs"
exec unshare --cgroup --mount sh -c 'mount --bind "$0" "$1" && shift && exec "$@"' \
  "@DIR@" "@MOUNT@" "@PROGRAM@" "$@"
"#;

pub(crate) struct Version {
    pub(crate) name: &'static str,
    /// Whether socket buffers count against the limit.
    pub(crate) counts_sockets: bool,
    mount: &'static str,
    /// What precedes the path in `/proc/self/cgroup`.
    prefix: &'static str,
    limit_file: &'static str,
    /// The file in which 0 turns swapping off.
    swap_file: &'static str,
    /// The file in which a cgroup lists the controllers of its children.
    controllers_file: Option<&'static str>,
}

/// A machine that has both has its memory controller in the first.
static VERSIONS: [Version; 2] = [
    Version {
        name: "v1, whose limit excludes sockets",
        counts_sockets: false,
        mount: "/sys/fs/cgroup/memory",
        prefix: ":memory:/",
        limit_file: "memory.limit_in_bytes",
        swap_file: "memory.swappiness",
        controllers_file: None,
    },
    Version {
        name: "v2",
        counts_sockets: true,
        mount: "/sys/fs/cgroup",
        prefix: "0::/",
        limit_file: "memory.max",
        swap_file: "memory.swap.max",
        controllers_file: Some("cgroup.subtree_control"),
    },
];

/// Dropping it removes the cgroup, once its programs have exited.
pub(crate) struct Cgroup {
    pub(crate) version: &'static Version,
    dir: PathBuf,
}

impl Cgroup {
    /// Creates a cgroup as close below this process's own as possible. Changes no other cgroup.
    pub(crate) fn create(limit_bytes: u64) -> io::Result<Self> {
        let memberships = fs::read_to_string("/proc/self/cgroup")?;
        let (version, parent) = VERSIONS
            .iter()
            .find_map(|version| Some((version, version.find_parent(&memberships)?)))
            .ok_or_else(|| io::Error::other("no cgroup offers the memory controller"))?;

        let dir = parent.join(format!("gateway-bench-{}", std::process::id()));
        fs::create_dir(&dir)?;
        let cgroup = Self { version, dir };

        fs::write(cgroup.dir.join(version.limit_file), limit_bytes.to_string())?;
        let _kernel_without_swap = fs::write(cgroup.dir.join(version.swap_file), "0");
        Ok(cgroup)
    }

    /// Writes a script that runs `program` in this cgroup, and tries it with `--version`.
    pub(crate) fn install_launcher(&self, script: &Path, program: &Path) -> io::Result<()> {
        let text = LAUNCHER
            .replace("@DIR@", &self.dir.to_string_lossy())
            .replace("@MOUNT@", self.version.mount)
            .replace("@PROGRAM@", &program.to_string_lossy());
        install_script(script, &text);

        let output = Command::new(script).arg("--version").output()?;
        if !output.status.success() {
            return Err(io::Error::other(combined_output(&output).trim()));
        }
        Ok(())
    }
}

impl Version {
    fn find_parent(&self, memberships: &str) -> Option<PathBuf> {
        let (_, own_path) = memberships
            .lines()
            .find_map(|line| line.split_once(self.prefix))?;

        let offers_memory = |dir: &PathBuf| match self.controllers_file {
            Some(file) => {
                fs::read_to_string(dir.join(file)).is_ok_and(|names| names.contains("memory"))
            }
            None => dir.join(self.limit_file).exists(),
        };
        Path::new(own_path)
            .ancestors()
            .map(|path| Path::new(self.mount).join(path))
            .find(offers_memory)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        until("the cgroup can be removed", || {
            fs::remove_dir(&self.dir).is_ok()
        });
    }
}
