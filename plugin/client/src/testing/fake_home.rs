//! A fake client machine for tests, with its own files, keyring and user.

use std::sync::Mutex;

use time::Duration;

use crate::auth::context::{AuthContext, TrustedContext};
use crate::auth::credential::Credential;
use crate::config::settings::{ConfigFile, Environment, Settings, TargetOptions};
use crate::config::trusted_issuers::TrustedIssuer;
use crate::os::clock::{Clock as _, SystemClock};
use crate::os::paths::Paths;
use crate::os::terminal::Ui;
use crate::store::{Store, StoreKind};
use crate::testing::fixtures::{issuer_response, pinned, test_credential};

/// Nothing listens at this address, so every request fails immediately.
pub const UNREACHABLE_URL: &str = "https://127.0.0.1:1";

/// Records all messages and prompts, and responds to every confirmation prompt with `confirms`.
#[derive(Default)]
pub struct FakeUi {
    /// Makes the UI non-interactive.
    pub non_interactive: bool,
    /// Whether a login may open a browser without a terminal.
    pub opens_browser: bool,
    pub confirms: bool,
    pub output: Mutex<Vec<String>>,
}

impl FakeUi {
    pub fn output(&self) -> String {
        self.output.lock().unwrap().join("\n")
    }
}

impl Ui for FakeUi {
    fn say(&self, text: &str) {
        self.output.lock().unwrap().push(text.into());
    }

    fn interactive(&self) -> bool {
        !self.non_interactive
    }

    fn can_log_in(&self) -> bool {
        self.interactive() || self.opens_browser
    }

    fn confirm(&self, question: &str) -> bool {
        self.say(question);
        self.confirms
    }
}

pub struct FakeHome {
    pub settings: Settings,
    pub paths: Paths,
    pub store: Store,
    pub ui: FakeUi,
    _dir: tempfile::TempDir,
}

impl FakeHome {
    /// Creates a home configured for the issuer at `url`.
    pub fn new(url: &str, interactive: bool) -> Self {
        let target = TargetOptions {
            issuer: Some(url.into()),
            ..TargetOptions::default()
        };
        let mut home = Self::for_target(&target);
        home.ui.non_interactive = !interactive;
        home
    }

    pub fn for_target(target: &TargetOptions) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::from_env(|_| Some(dir.path().to_path_buf())).unwrap();
        let config_file = ConfigFile {
            store: StoreKind::File,
            ..ConfigFile::default()
        };
        let settings = Settings::for_user(target, &Environment::default(), config_file).unwrap();
        Self {
            store: settings.store(&paths).unwrap(),
            settings,
            paths,
            ui: FakeUi::default(),
            _dir: dir,
        }
    }

    pub fn context(&self) -> AuthContext<'_> {
        let Self {
            settings,
            paths,
            store,
            ui,
            ..
        } = self;
        AuthContext::new(
            settings.issuer().unwrap(),
            settings,
            paths,
            store,
            &SystemClock,
            ui,
        )
    }

    /// Stores default pins for the issuer, modified by `change`.
    pub fn trust(&self, change: impl FnOnce(&mut TrustedIssuer)) -> TrustedIssuer {
        let context = self.context();
        let mut trusted = TrustedIssuer {
            url: context.issuer.as_str().into(),
            ..pinned()
        };
        trusted.identity_provider.issuer = UNREACHABLE_URL.into();
        change(&mut trusted);
        context
            .trusted_issuers()
            .save(trusted.clone(), context.issuer, None)
            .unwrap();
        trusted
    }

    pub fn trusted(&self, change: impl FnOnce(&mut TrustedIssuer)) -> TrustedContext<'_> {
        self.context().with_pins(self.trust(change))
    }
}

/// A credential that was just issued.
pub fn fresh_credential(username: &str) -> Credential {
    test_credential(issuer_response(username), SystemClock.now())
}

/// A credential that is due for renewal.
pub fn due_credential(username: &str) -> Credential {
    fresh_credential(username).postpone_renewal(SystemClock.now() - Duration::minutes(1))
}
