//! The surroundings of a command, which tests replace.

use gatepass_client::auth::context::AuthContext;
use gatepass_client::config::settings::{
    ConfigFile, Environment, IssuerUrl, Settings, SettingsError, TargetOptions,
};
use gatepass_client::os::clock::Clock;
use gatepass_client::os::paths::Paths;
use gatepass_client::os::terminal::Ui;
use gatepass_client::store::Store;

/// Built once for each run, and lent to the command.
pub struct System<'a> {
    pub env: &'a Environment,
    pub paths: Paths,
    pub clock: &'a dyn Clock,
    pub ui: &'a dyn Ui,
}

impl System<'_> {
    pub fn read_config_file(&self) -> Result<ConfigFile, SettingsError> {
        ConfigFile::read(&self.paths.config_file())
    }

    /// The settings for a command that the user runs.
    pub fn read_settings(&self, target: &TargetOptions) -> Result<Settings, SettingsError> {
        Settings::for_user(target, self.env, self.read_config_file()?)
    }

    pub fn auth_context<'a>(
        &'a self,
        issuer: &'a IssuerUrl,
        settings: &'a Settings,
        store: &'a Store,
    ) -> AuthContext<'a> {
        AuthContext::new(issuer, settings, &self.paths, store, self.clock, self.ui)
    }
}

#[cfg(test)]
pub mod tests {
    use std::sync::LazyLock;

    use gatepass_client::os::clock::SystemClock;
    use gatepass_client::os::terminal::Terminal;
    use gatepass_client::testing::fake_home::FakeHome;

    use super::*;

    /// A system without environment variables or a user.
    pub fn system_at(paths: &Paths) -> System<'static> {
        static EMPTY: LazyLock<Environment> = LazyLock::new(Environment::default);

        System {
            env: &EMPTY,
            paths: paths.clone(),
            clock: &SystemClock,
            ui: &Terminal::NON_INTERACTIVE,
        }
    }

    pub fn system_of(home: &FakeHome) -> System<'_> {
        System {
            ui: &home.ui,
            ..system_at(&home.paths)
        }
    }
}
