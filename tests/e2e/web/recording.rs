//! Session recording of shells that are opened in the dashboard.

use harness::recordings::Auditor;
use harness::system::process::until;

use super::fixture::Fixture;

/// Collects the output that the page's shells receive, and lets the test resize the most recent
/// shell.
const WATCH_SOCKETS: &str = r#"window.received = []; window.WebSocket = class extends WebSocket {
  constructor(url, protocols) {
    super(url, protocols);
    if (!String(url).includes('/exec')) return;
    window.shell = this;
    this.addEventListener('message', ({ data }) => {
      const [channel, ...bytes] = new Uint8Array(data);
      if (channel === 1 || channel === 2) received.push(...bytes);
    });
  }
}; 0"#;

#[test]
#[ignore = "node: needs Chromium and a node"]
fn replay_matches_dashboard_output() {
    let fixture = Fixture::new("recording");
    let auditor = Auditor::new(&fixture.dir, &fixture.dir.join("store").to_string_lossy());
    fixture
        .issuer
        .edit(|config| config["recording"] = auditor.config_section());
    fixture.issuer.send_sighup();
    until("recording is on", || {
        fixture.issuer.log().contains(r#""reloaded""#)
    });

    let tab = fixture.browser("remy", "shop", "/ui/c/main/pods/shop/till");
    tab.wait_for_text("busybox");
    tab.run(WATCH_SOCKETS);
    tab.click("Terminal / Exec").wait_for_text("built-in shell");
    tab.wait_for_text("this session is recorded");
    tab.run(r#"shell.send(new TextEncoder().encode('\x04{"Width":120,"Height":40}')), 0"#);
    tab.type_keys(
        "printf '\\342\\202'; sleep 0.2; printf '\\254\\n'; stty -echo; echo Pass''word; \
        read s; echo ${#s} long\n",
    );
    tab.wait_for_text("Password");
    tab.type_keys("hunter2\n").wait_for_text("7 long");
    tab.type_keys("exit\n");

    let (id, session) = auditor.wait_for_end("bash");
    assert_eq!(session["username"], "remy");
    let replay = auditor.run(&["export", &id, "-o", "raw-output"]);
    assert_eq!(
        tab.run("new TextDecoder().decode(new Uint8Array(received))"),
        replay
    );
    let cast = auditor.run(&["export", &id, "-o", "asciicast"]);
    assert!(
        cast.contains('€') && cast.contains(r#","r","120x40"]"#) && !cast.contains("hunter2"),
        "{cast}"
    );
}
