//! Runs the Windows builds of kubectl and the plugin under Wine.

use std::fs;
use std::io::Read as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;

use super::Machine;
use super::desktop::{quote, quote_path, write_script};
use crate::system::paths::root;

impl Machine {
    /// Switches this machine to the Windows builds of kubectl and the plugin, with Credential
    /// Manager and the default browser.
    pub fn switch_to_windows(&self) {
        let build_dir = root().join("target/windows");
        keep_wine_running(&build_dir.join("wine"));

        let plugin_dir = build_dir.join("cargo/x86_64-pc-windows-gnu/debug");
        for (name, program) in [
            ("kubectl", build_dir.join("kubectl.exe")),
            ("kubectl-gatepass", plugin_dir.join("kubectl-gatepass.exe")),
        ] {
            assert!(
                program.exists(),
                "{} is missing: run tests/scripts/other-systems build",
                program.display()
            );
            let _ = fs::remove_file(self.dir.join("bin").join(name));
            // Run `stty` first: Wine applies the same terminal settings itself, but input may
            // arrive before Wine has started.
            let script = format!(
                "#!/bin/sh\n[ ! -t 0 ] || stty -icanon -icrnl -echo\n\
                 export WINEPREFIX={} WINEDEBUG=-all WINEPATH={} \
                 XDG_CONFIG_HOME=Z:$XDG_CONFIG_HOME XDG_STATE_HOME=Z:$XDG_STATE_HOME\n\
                 exec wine {} \"$@\"\n",
                quote_path(&build_dir.join("wine")),
                quote(&format!(
                    "Z:{};Z:{}",
                    plugin_dir.display(),
                    build_dir.display()
                )),
                quote_path(&program),
            );
            write_script(&self.dir, name, &script);
        }
        // Wine opens URLs with the host's `xdg-open`, so redirect that to the test browser.
        write_script(
            &self.dir,
            "xdg-open",
            "#!/bin/sh\nexec browser \"$@\" >/dev/null 2>&1\n",
        );
        self.configure(|config| {
            config
                .as_object_mut()
                .expect("settings")
                .remove("browserCommand");
        });
    }
}

/// The first program under Wine starts its services, which inherit that program's terminal and keep
/// it open while any other program runs. So the first one is a shell without a terminal. It exits
/// when this process does, because its input then ends.
fn keep_wine_running(prefix: &Path) {
    static SHELL: OnceLock<Child> = OnceLock::new();

    SHELL.get_or_init(|| {
        let mut shell = Command::new("wine")
            .arg("cmd")
            .env("WINEPREFIX", prefix)
            .env("WINEDEBUG", "-all")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .expect("Wine is installed");

        let output = shell.stdout.as_mut().expect("a pipe");
        output.read_exact(&mut [0]).expect("the shell prompts");
        shell
    });
}
