//! The lock that allows one login at a time, and the URL of the login in progress.
//!
//! An editor can start a login in the background, where its URL is not visible. Commands that wait
//! for that login show the URL.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::process;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use url::Url;

use super::{LoginOptions, browser, total_timeout};
use crate::auth::context::TrustedContext;
use crate::error::Error;
use crate::os::files::LockGuard;
use crate::os::state_file::StateFile;
use crate::store::lock::LockKind;
use crate::text::escape::Escaped;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The URL of a login in progress, and the process that is waiting for the user to complete it.
#[derive(PartialEq, Eq, Serialize, Deserialize)]
struct LoginPage {
    url: String,
    pid: u32,
    /// Whether a browser has opened the page.
    #[serde(default)]
    opened: bool,
    /// The code to type on the page, in the device flow.
    user_code: Option<String>,
}

impl LoginPage {
    /// Prints the URL, and opens it if the user ran `login` explicitly.
    fn show(&self, ctx: &TrustedContext<'_>, args: Option<&LoginOptions>) {
        let Ok(url) = Url::parse(&self.url) else {
            return;
        };
        let waiting = format!(
            "process {} is waiting for you to log in; stop it to cancel the login",
            self.pid
        );

        if let Some(code) = &self.user_code {
            ctx.prompt(&format!(
                "{waiting}, or type {} on this page:\n  {url}",
                Escaped(code)
            ));
            return;
        }

        let message =
            format!("{waiting}, or open this page in a browser on this machine:\n  {url}");
        browser::show_url(ctx, &message, self.opened);
        if let Some(args) = args {
            browser::open(ctx, args, &url);
        }
    }
}

/// Reads and writes the record of one session's login in progress.
pub(super) struct PendingLogin {
    file: StateFile<BTreeMap<String, LoginPage>>,
    key: String,
}

impl PendingLogin {
    pub(super) fn new(ctx: &TrustedContext<'_>) -> Self {
        let dir = ctx.store.metadata_dir();
        Self {
            file: StateFile::new(dir.join("pending.json")),
            key: ctx.session_entry().key(&dir),
        }
    }

    /// Publishes the URL to waiting commands. The caller must hold the lock from [`lock_login`].
    pub(super) fn publish(&self, url: &Url, opened: bool) {
        self.write(LoginPage {
            url: url.to_string(),
            pid: process::id(),
            opened,
            user_code: None,
        });
    }

    /// Like [`Self::publish`], for the device flow.
    pub(super) fn publish_code(&self, url: &Url, user_code: &str) {
        self.write(LoginPage {
            url: url.to_string(),
            pid: process::id(),
            opened: false,
            user_code: Some(user_code.into()),
        });
    }

    fn write(&self, page: LoginPage) {
        // If this fails, other commands wait without the URL.
        let _ = self
            .file
            .update(|pages| pages.insert(self.key.clone(), page));
    }

    pub(super) fn clear(&self) {
        if self.page().is_some() {
            let _ = self.file.update(|pages| pages.remove(&self.key));
        }
    }

    fn page(&self) -> Option<LoginPage> {
        self.file.read().ok()?.remove(&self.key)
    }

    /// Shows each published page once.
    async fn show_urls(&self, ctx: &TrustedContext<'_>, args: Option<&LoginOptions>) -> Infallible {
        let mut shown = None;
        loop {
            // Sleep first, so that a new lock holder can clear the URL that a killed process left
            // behind.
            sleep(POLL_INTERVAL).await;
            if let Some(page) = self.page()
                && shown.as_ref() != Some(&page)
            {
                page.show(ctx, args);
                shown = Some(page);
            }
        }
    }
}

/// Acquires the login lock, so that one process prompts the user while the others wait. `args`
/// holds the arguments if the caller is the `login` command.
pub async fn lock_login(
    ctx: &TrustedContext<'_>,
    args: Option<&LoginOptions>,
) -> Result<LockGuard, Error> {
    let entry = ctx.session_entry();
    let locks = ctx.locks();
    let pending = PendingLogin::new(ctx);
    let guard = match locks.try_acquire(&entry, LockKind::Login) {
        Some(guard) => guard,
        None => {
            ctx.say("waiting for the login that another command started");
            tokio::select! {
                guard = locks.acquire(&entry, LockKind::Login, total_timeout(ctx.settings)) => guard?,
                never = pending.show_urls(ctx, args), if ctx.ui.interactive() => match never {},
                never = browser::reveal_url_later(ctx) => match never {},
            }
        }
    };
    pending.clear();
    Ok(guard)
}
