//! A user's Chromium, driven by `idp/browser-remote.mjs`. The browser exits when its last tab is
//! dropped.

use std::cell::RefCell;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::rc::Rc;

use serde_json::{Value, json};

use crate::net::addresses::{host_address, node_address};
use crate::system::paths::{asset, node_modules, program};
use crate::system::process::open_for_append;

struct Chromium {
    driver: Child,
    tab_count: usize,
    dir: PathBuf,
}

impl Drop for Chromium {
    fn drop(&mut self) {
        // `wait` closes the driver's stdin, which makes the driver exit.
        let _ = self.driver.wait();
    }
}

/// A browser tab. A wait that times out fails the test and shows the page's text.
pub struct Tab(Rc<RefCell<Chromium>>, usize);

impl Tab {
    /// Opens a URL in a new browser, which writes its log and screenshots to `dir`.
    #[track_caller]
    pub fn start(dir: &Path, url: &str) -> Self {
        let mut node = Command::new(program("node"));
        node.arg(asset("idp/browser-remote.mjs"))
            .env("IDP_MODULES", node_modules());
        node.env("CHROMIUM", program("chromium"))
            .env("NODE_ADDRESS", node_address())
            .env("OWN_ADDRESS", host_address());
        node.stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(open_for_append(&dir.join("chromium.log")));
        let browser = Chromium {
            driver: node.spawn().expect("node runs"),
            tab_count: 0,
            dir: dir.to_owned(),
        };
        Self(Rc::new(browser.into()), 0).new_tab(url)
    }

    /// Opens a URL in a new tab of the same browser.
    #[track_caller]
    pub fn new_tab(&self, url: &str) -> Self {
        self.0.borrow_mut().tab_count += 1;
        let tab = Self(Rc::clone(&self.0), self.0.borrow().tab_count);
        tab.open(url);
        tab
    }

    #[track_caller]
    fn call(&self, action: &str, argument: impl Into<Value>) -> Value {
        let driver = &mut self.0.borrow_mut().driver;
        writeln!(
            driver.stdin.as_mut().expect("the stream is piped"),
            "{}",
            json!([self.1, action, argument.into()])
        )
        .expect("the process reads its stdin");
        let line = BufReader::new(driver.stdout.as_mut().expect("the stream is piped"))
            .lines()
            .next();
        let mut response: Value = serde_json::from_str(
            &line
                .expect("the browser driver responds (see chromium.log)")
                .expect("UTF-8 text"),
        )
        .expect("JSON");
        assert!(
            response["error"].is_null(),
            "{}",
            response["error"].as_str().unwrap_or_default()
        );
        response["value"].take()
    }

    /// Navigates to a URL.
    #[track_caller]
    pub fn open(&self, url: &str) -> &Self {
        self.call("open", url);
        self
    }

    /// Clicks the button or link with this name.
    #[track_caller]
    pub fn click(&self, name: &str) -> &Self {
        self.call("click", name);
        self
    }

    /// Activates a button or link with the keyboard only, and waits for the next page.
    #[track_caller]
    pub fn press(&self, name: &str) -> &Self {
        self.call("press", name);
        self
    }

    /// Types into Headlamp's terminal.
    #[track_caller]
    pub fn type_keys(&self, keys: &str) -> &Self {
        self.call("type", keys);
        self
    }

    /// Logs in at the identity provider's page.
    #[track_caller]
    pub fn log_in(&self, user: &str) -> &Self {
        self.call("logIn", user);
        self
    }

    /// Waits until the page contains `expected`, and returns the page's text.
    #[track_caller]
    pub fn wait_for_text(&self, expected: &str) -> String {
        self.call("shows", expected)
            .as_str()
            .expect("a string")
            .to_owned()
    }

    /// Evaluates a JavaScript expression in the page.
    #[track_caller]
    pub fn run(&self, script: &str) -> Value {
        self.call("run", script)
    }

    pub fn url(&self) -> String {
        self.call("url", ()).as_str().expect("a string").to_owned()
    }

    /// Returns the number of page loads in this tab.
    pub fn load_count(&self) -> u64 {
        self.call("loads", ()).as_u64().expect("a number")
    }

    /// Returns the browser's Gatepass cookies.
    pub fn cookies(&self) -> Vec<Value> {
        let mut cookies: Vec<Value> =
            serde_json::from_value(self.call("cookies", ())).expect("a list");
        cookies.retain(|cookie| cookie["name"].to_string().contains("gatepass"));
        cookies
    }

    pub fn set_cookies(&self, cookies: &[Value]) {
        self.call("setCookies", cookies);
    }

    /// Takes screenshots in light and dark mode at phone and desktop size, and asserts that
    /// axe-core reports no violations.
    #[track_caller]
    pub fn check_accessibility(&self, name: &str) -> &Self {
        let prefix = self.0.borrow().dir.join(name);
        assert_eq!(self.call("inspect", prefix.to_string_lossy()), json!([]));
        self
    }
}
