//! Starts a program with a pseudo-terminal as its controlling terminal, on Linux and macOS.

use std::fs::File;
use std::process::Command;

use rustix::fs::{Mode, OFlags, open};
use rustix::pty::{grantpt, ptsname, unlockpt};

use crate::system::paths::python;

/// Does what would need `unsafe` between fork and exec. A shell's background job ignores the first
/// two signals. Python itself ignores the other two, and sets `LC_CTYPE`.
const LAUNCHER: &str = "
import fcntl, os, signal, sys, termios
os.setsid()
fcntl.ioctl(0, termios.TIOCSCTTY, 0)
for number in signal.SIGINT, signal.SIGQUIT, signal.SIGPIPE, signal.SIGXFSZ:
    signal.signal(number, signal.SIG_DFL)
os.environ.pop('LC_CTYPE', None)
os.execvp(sys.argv[1], sys.argv[1:])
";

/// Returns the controlling end of a new terminal, and a command that runs `program` in it. The
/// program's environment is `defaults` and what was set on it; nothing is inherited.
///
/// The command holds the terminal's other end, so reads return EOF only after it is dropped.
pub(crate) fn attach(program: &Command, defaults: &[(&str, &str)]) -> (File, Command) {
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let controller =
        open("/dev/ptmx", flags, Mode::empty()).expect("a pseudo-terminal is available");
    grantpt(&controller).expect("the test owns the pseudo-terminal");
    unlockpt(&controller).expect("the test owns the pseudo-terminal");

    let path = ptsname(&controller, Vec::new()).expect("the pseudo-terminal has a name");
    let device = || open(&path, flags, Mode::empty()).expect("the terminal can be opened");

    let variables = program
        .get_envs()
        .filter_map(|(name, value)| Some((name, value?)));
    let mut command = Command::new(python());
    command
        .args(["-I", "-S", "-c", LAUNCHER])
        .arg(program.get_program())
        .args(program.get_args())
        .env_clear()
        .envs(defaults.iter().copied())
        .envs(variables)
        .stdin(device())
        .stdout(device())
        .stderr(device());
    if let Some(dir) = program.get_current_dir() {
        command.current_dir(dir);
    }

    (controller.into(), command)
}
