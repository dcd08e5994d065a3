//! Keeps a ceremony's secrets (shares and single-use nonces) out of core dumps.

use std::io;

/// Disables core dumps for this process and its children.
///
/// The resource limit is not enough: Linux ignores it when core dumps are piped to a program, as
/// they are with systemd. The process is therefore also marked as not dumpable, which stops other
/// processes of the same user from reading its memory as well.
pub(super) fn disable() -> io::Result<()> {
    #[cfg(unix)]
    {
        use rustix::process::{Resource, Rlimit, setrlimit};
        let current = Some(0);
        let maximum = Some(0);
        setrlimit(Resource::Core, Rlimit { current, maximum })?;
    }
    #[cfg(target_os = "linux")]
    rustix::process::set_dumpable_behavior(rustix::process::DumpableBehavior::NotDumpable)?;
    Ok(())
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use rustix::process::{DumpableBehavior, Resource, dumpable_behavior, getrlimit};

    #[test]
    fn disables_core_dumps() {
        super::disable().unwrap();
        let limit = getrlimit(Resource::Core);
        assert_eq!((limit.current, limit.maximum), (Some(0), Some(0)));
        assert_eq!(dumpable_behavior().unwrap(), DumpableBehavior::NotDumpable);
    }
}
