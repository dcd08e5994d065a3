//! The interactive part of `make playground` and `make cluster`, which uses the user's own browser.

use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::{Path, PathBuf};
use std::{fs, io};

use tokio::signal::unix::{SignalKind, signal};

use crate::demo::print_line;
use crate::idp::Provider;
use crate::net::http::runtime;
use crate::system::paths::{asset, binary, control_plane, env_var};

/// Sets up a user who logs in at `idp`, prints the commands to try, including `setup_command` and
/// `extra_commands`, and waits for Ctrl-C.
pub fn run_interactive(
    dir: &Path,
    idp: &Provider,
    setup_command: &str,
    extra_commands: &[&str],
    admin_kubeconfig: &Path,
) -> io::Result<()> {
    let user_env = UserEnv::new(dir, idp)?;
    let runtime = runtime();
    let mut interrupt = {
        let _needed_for_signals = runtime.enter();
        signal(SignalKind::interrupt())?
    };
    user_env.print_instructions(setup_command, extra_commands, admin_kubeconfig)?;
    runtime.block_on(interrupt.recv());
    print_line("\nStopping …")
}

/// The interactive user's files.
struct UserEnv {
    dir: PathBuf,
}

impl UserEnv {
    fn new(dir: &Path, idp: &Provider) -> io::Result<Self> {
        for subdir in ["bin", "config/gatepass", "state"] {
            fs::create_dir_all(dir.join(subdir))?;
        }
        for (name, target) in [
            ("kubectl", control_plane("kubectl")),
            ("kubectl-gatepass", binary("kubectl-gatepass")),
        ] {
            symlink(std::path::absolute(target)?, dir.join("bin").join(name))?;
        }
        let user_env = Self {
            dir: dir.to_owned(),
        };
        fs::write(dir.join("env"), user_env.env_script())?;
        fs::write(
            dir.join("config/gatepass/config.yaml"),
            user_env.config(idp),
        )?;

        let browser = dir.join("bin/browser");
        fs::write(dir.join("bin/browser.env"), user_env.browser_env(idp)?)?;
        fs::write(&browser, include_str!("browser.sh"))?;
        fs::set_permissions(&browser, fs::Permissions::from_mode(0o755))?;
        Ok(user_env)
    }

    /// Returns the script that the user's shell sources.
    fn env_script(&self) -> String {
        let dir = quote(&self.dir);
        format!(
            "export PATH={dir}/bin:\"$PATH\"\nexport KUBECONFIG={dir}/kubeconfig\n\
             export KUBERC=off XDG_CONFIG_HOME={dir}/config XDG_STATE_HOME={dir}/state\n"
        )
    }

    fn config(&self, idp: &Provider) -> String {
        let yaml_string = |path: &Path| serde_json::Value::from(path.display().to_string());
        format!(
            "identityProviders:\n\
             - issuer: {}\n  certificateAuthority: {}\n\
             browserCommand: [{}]\n\
             # The file store needs no desktop, and these test credentials need no keyring.\n\
             store: file\n",
            idp.issuer,
            yaml_string(&idp.ca_file),
            yaml_string(&self.dir.join("bin/browser")),
        )
    }

    /// Returns the variables that `browser.sh` sources.
    fn browser_env(&self, idp: &Provider) -> io::Result<String> {
        let pin = fs::read_to_string(&idp.pin_file)?;
        let settings = [
            ("UNATTENDED_BROWSER", asset("idp/browser-http.py")),
            ("IDP_CA", idp.ca_file.clone()),
            ("IDP_PIN", pin.trim().into()),
            ("BROWSER_PROFILE", self.dir.join("chromium")),
            ("BROWSER_LOG", self.dir.join("browser.log")),
        ]
        .map(|(name, value)| format!("{name}={}\n", quote(&value)));

        // The browser needs the user's own directories, which `env_script` has replaced.
        let restore_xdg = ["XDG_CONFIG_HOME", "XDG_STATE_HOME"].map(|name| match env_var(name) {
            Some(value) => format!("export {name}={}\n", quote(Path::new(&value))),
            None => format!("unset {name}\n"),
        });
        Ok(settings.concat() + &restore_xdg.concat())
    }

    fn print_instructions(
        &self,
        setup_command: &str,
        extra_commands: &[&str],
        admin_kubeconfig: &Path,
    ) -> io::Result<()> {
        let source_command = format!(". {}", quote(&self.dir.join("env")));
        print_line("\nReady. In another terminal, run:\n")?;
        [
            &source_command,
            setup_command,
            "kubectl auth whoami",
            "kubectl get pods",
        ]
        .iter()
        .chain(extra_commands)
        .chain(&["kubectl gatepass status", "kubectl gatepass logout"])
        .try_for_each(|line| print_line(format!("   $ {line}")))?;
        print_line(format!(
            "\nThe first command adds kubectl and the plugin to that terminal's PATH. Your own \
             settings are not changed.\n\
             The identity provider knows user alice with password alice-pw, and user bob with \
             password bob-pw.\n\nYour browser does not trust the provider's certificate. Chromium \
             and Chrome open with a profile that trusts it;\n\
             other browsers show a warning that you can accept. Without a display, alice logs in \
             unattended.\n\nTo revoke alice's access and close her open connections, run this as \
             the cluster administrator:\n   KUBECONFIG={} kubectl gatepass revoke --user alice\n\n\
             All logs are under {}\nCtrl-C here stops all components.",
            quote(admin_kubeconfig),
            self.dir.parent().unwrap_or(&self.dir).display(),
        ))
    }
}

/// Quotes a path for a shell.
fn quote(path: &Path) -> String {
    format!("'{}'", path.display().to_string().replace('\'', r"'\''"))
}
