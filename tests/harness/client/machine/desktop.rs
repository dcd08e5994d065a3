//! A user's desktop: a keyring and a browser.

use std::collections::BTreeMap;
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::LazyLock;

use crate::idp::Provider;
use crate::system::optional::{require, require_linux};
use crate::system::paths::{asset, node_modules, program, python, search_path};
use crate::system::process::{
    ManagedProcess, StopSignal, install_script, open_for_append, send_signal, write_atomically,
};

/// The browser that handles logins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Browser {
    /// A scripted HTTP client that follows forms and redirects. A login takes a quarter of a
    /// second.
    Fast,
    /// Debian's Chromium, headless.
    Chromium,
    /// Like `Fast`, but denies consent.
    Denying,
    /// Leaves the login pending until [`super::Machine::finish_login`] is called.
    Idle,
}

/// The state of the desktop keyring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keyring {
    /// gnome-keyring, unlocked as after a desktop login. [`super::Machine`] can lock and stop it.
    Unlocked,
    /// gnome-keyring without a password, as on a desktop that logs in automatically. It is a text
    /// file.
    NoPassword,
    /// gnome-keyring that was never set up.
    NoCollection,
    /// D-Bus denies access to the keyring.
    Denied,
    /// D-Bus runs, but there is no keyring service.
    NoService,
    /// There is no D-Bus.
    NoBus,
}

/// The file that names the account to log in with.
pub(super) const BROWSER_USER_FILE: &str = "browser.user";
/// The file with the CAs that the browser trusts.
pub(super) const BROWSER_CA_FILE: &str = "browser.ca";

/// Whether a private gnome-keyring starts here. In a container it may be installed and yet fail.
pub(super) fn has_secret_service() -> bool {
    static STARTS: LazyLock<bool> = LazyLock::new(|| {
        let probe = Command::new(asset("keyring/headless-keyring.sh"))
            .arg("true")
            .output();
        probe.is_ok_and(|output| output.status.success())
    });
    *STARTS
}

pub(super) fn require_secret_service() {
    require_linux();
    require(has_secret_service(), "gnome-keyring and D-Bus");
}

/// A running desktop keyring.
pub(super) struct Desktop {
    pub(super) environment: BTreeMap<String, String>,
    pid_file: PathBuf,
    log: PathBuf,
    _process: ManagedProcess,
}

impl Desktop {
    /// Starts a private D-Bus and a keyring in the given state.
    pub(super) fn start(dir: &Path, keyring: Keyring) -> Self {
        let mode = match keyring {
            Keyring::Unlocked => "--unlocked",
            Keyring::NoPassword => "--no-password",
            Keyring::NoCollection => "--no-login",
            Keyring::Denied => "--denied",
            Keyring::NoService => "--no-service",
            Keyring::NoBus => "--no-bus",
        };
        require_linux();
        if keyring != Keyring::NoBus {
            require_secret_service();
        }

        // The wrapped command prints its environment, then sleeps until the managed process is
        // stopped.
        let mut command = Command::new("bash");
        command.arg(asset("keyring/headless-keyring.sh")).args([
            mode,
            "--",
            "sh",
            "-c",
            "env; echo; exec sleep infinity",
        ]);
        let log = dir.join("keyring.log");
        let mut process = ManagedProcess::spawn(
            "the keyring",
            &command,
            &log,
            Some(Stdio::piped()),
            StopSignal::Term,
        );
        let stdout = process.take_stdout().expect("the stream is piped");
        let lines = BufReader::new(stdout)
            .lines()
            .map_while(Result::ok)
            .take_while(|line| !line.is_empty());
        let mut variables: BTreeMap<_, _> = lines
            .filter_map(|line| {
                line.split_once('=')
                    .map(|(name, value)| (name.to_owned(), value.to_owned()))
            })
            .collect();
        let pid_file = variables.remove("KEYRING_PID_FILE");
        let bus_variable = (keyring != Keyring::NoBus).then_some("DBUS_SESSION_BUS_ADDRESS");
        let environment: BTreeMap<_, _> = ["XDG_RUNTIME_DIR", "XDG_DATA_HOME"]
            .into_iter()
            .chain(bus_variable)
            .filter_map(|name| Some((name.to_owned(), variables.remove(name)?)))
            .collect();
        assert!(
            pid_file.is_some() && environment.len() == 2 + bus_variable.iter().len(),
            "the keyring did not start: see {}",
            log.display()
        );
        Self {
            environment,
            pid_file: pid_file.expect("the PID file is set").into(),
            log,
            _process: process,
        }
    }

    /// Sends a signal to gnome-keyring. If the daemon exits, `headless-keyring.sh` restarts it
    /// unlocked.
    pub(super) fn signal(&self, signal: &str) {
        let pid = fs::read_to_string(&self.pid_file).expect("this keyring runs a daemon");
        assert!(send_signal(signal, pid.trim()));
    }
}

impl Drop for Desktop {
    fn drop(&mut self) {
        // `tests/run` looks for a crash of the daemon in the output of a failed test.
        if std::thread::panicking() {
            eprint!("{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

/// Writes `bin/simulated-user`, which opens a URL in the chosen browser and logs in. Also writes
/// `bin/browser`, which records each URL and then, except with [`Browser::Idle`], passes it to
/// `bin/simulated-user`.
pub(super) fn write_browser(dir: &Path, user: &str, idp: &Provider, browser: Browser) {
    let path = search_path();
    // Search the PATH, because a test may switch to a user who cannot read this interpreter.
    let python_dir = python()
        .parent()
        .expect("the interpreter is in a directory");
    // The script needs only the standard library, and -S saves the time to scan the installed
    // packages.
    let script = format!(
        r#"env PATH={}:"$PATH" python3 -S {}"#,
        quote_path(python_dir),
        quote_path(&asset("idp/browser-http.py"))
    );
    let browser_command = match browser {
        Browser::Fast | Browser::Idle => script,
        Browser::Chromium => {
            program("chromium");
            format!("node {}", quote_path(&asset("idp/browser-chromium.mjs")))
        }
        Browser::Denying => format!("{script} --deny"),
    };
    let login_script = format!(
        "#!/bin/sh\nPATH={path} IDP_USER=$(cat {user}) IDP_CA={ca} IDP_SPKI={pin} \
         IDP_MODULES={modules} \\\n  exec {browser_command} \"$@\" >> {out} 2>&1\n",
        path = quote(&path.to_string_lossy()),
        user = quote_path(&dir.join(BROWSER_USER_FILE)),
        ca = quote_path(&dir.join(BROWSER_CA_FILE)),
        pin = quote_path(&idp.pin_file),
        modules = quote_path(&node_modules()),
        out = quote_path(&dir.join("browser.out")),
    );
    write_atomically(&dir.join(BROWSER_USER_FILE), user);
    write_atomically(&dir.join(BROWSER_CA_FILE), &idp.ca);
    write_script(dir, "simulated-user", &login_script);
    let next_command = match browser {
        Browser::Idle => String::new(),
        _ => format!(
            "exec {} \"$@\"\n",
            quote_path(&dir.join("bin/simulated-user"))
        ),
    };
    write_logging_browser(dir, &next_command);
}

/// Writes a `bin/browser` that logs each URL without opening it.
pub(super) fn write_noop_browser(dir: &Path) {
    write_logging_browser(dir, "");
}

fn write_logging_browser(dir: &Path, next_command: &str) {
    let log = dir.join("browser.log");
    let browser = format!(
        "#!/bin/sh\nprintf '%s\\n' \"$*\" >> {}\n{next_command}",
        quote_path(&log)
    );
    write_script(dir, "browser", &browser);
    drop(open_for_append(&log));
}

pub(super) fn write_script(dir: &Path, name: &str, script: &str) {
    install_script(&dir.join("bin").join(name), script);
}

/// Quotes a word for a POSIX shell.
pub(super) fn quote(text: &str) -> String {
    format!("'{}'", text.replace('\'', r"'\''"))
}

pub(super) fn quote_path(path: &Path) -> String {
    quote(&path.display().to_string())
}
