use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::task::JoinHandle;

use super::*;

const STATE: &str = "right-state";

struct RunningListener {
    address: SocketAddr,
    task: JoinHandle<io::Result<(Redirect, PendingResponse)>>,
}

impl RunningListener {
    async fn start() -> Self {
        let listener = Loopback::bind(None).await.unwrap();
        let address = listener.address;
        Self {
            address,
            task: tokio::spawn(listener.wait_for_redirect(STATE)),
        }
    }

    async fn send_raw(&self, request: &str) -> String {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        // Rejected requests get an immediate response; only the matching request waits for its
        // page.
        let read =
            tokio::time::timeout(Duration::from_secs(5), stream.read_to_string(&mut response));
        let _may_be_reset = read
            .await
            .expect("the request was mistaken for the login callback");
        response
    }

    async fn get(&self, target: &str) -> String {
        self.send_raw(&format!(
            "GET {target} HTTP/1.1\r\nHost: {}\r\n\r\n",
            self.address
        ))
        .await
    }

    /// Sends the matching request, which must complete the login regardless of earlier requests.
    async fn complete(self, target: &str) -> (Redirect, String) {
        let request = format!("GET {target} HTTP/1.1\r\nHost: {}\r\n\r\n", self.address);
        let address = self.address;
        let browser = tokio::spawn(async move {
            let mut stream = TcpStream::connect(address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            let mut response = String::new();
            stream.read_to_string(&mut response).await.unwrap();
            response
        });
        let (redirect, pending) = self.task.await.unwrap().unwrap();
        pending.respond("<p>page</p>".into()).await;
        (redirect, browser.await.unwrap())
    }
}

#[tokio::test]
async fn serves_result_page_with_security_headers() {
    let login = RunningListener::start().await;
    let (redirect, response) = login
        .complete("/callback?code=c0de&state=right-state&iss=https%3A%2F%2Fidp")
        .await;
    assert_eq!(redirect.outcome.as_deref(), Ok("c0de"));
    assert_eq!(redirect.iss.as_deref(), Some("https://idp"));
    let response = response.to_lowercase();
    assert!(response.starts_with("http/1.1 200"), "{response}");
    assert!(response.contains("cache-control: no-store"));
    assert!(response.contains("content-security-policy: default-src 'none'; style-src 'sha256-"));
    assert!(response.ends_with("<p>page</p>"));
    assert!(!response.contains("c0de") && !response.contains("right-state"));
}

#[tokio::test]
async fn responds_404_to_unexpected_requests() {
    let login = RunningListener::start().await;
    let valid_target = "/callback?code=c&state=right-state";

    for target in [
        "/",
        "/favicon.ico",
        "/callback",
        "/callback?code=c",
        "/callback?code=c&state=wrong",
        "/callback?code=c&state=",
        "/callback?error=access_denied",
        "/callback?error=access_denied&state=wrong",
        "/callback?code=a&code=b&state=right-state",
        "/callback?code=c&state=right-state&state=right-state",
        "/callback?code=c&error=e&state=right-state",
        "/callback?state=right-state",
        "/Callback?code=c&state=right-state",
        "//callback?code=c&state=right-state",
        "/callback/?code=c&state=right-state",
    ] {
        let response = login.get(target).await;
        assert!(
            response.starts_with("HTTP/1.1 404") && response.ends_with("\r\n\r\n"),
            "{target}: {response}"
        );
    }

    let port = login.address.port();
    for host in ["localhost", "evil.example", "127.0.0.1", "127.0.0.2"] {
        let host_header = if host == "127.0.0.1" {
            host.to_owned()
        } else {
            format!("{host}:{port}")
        };
        let response = login
            .send_raw(&format!(
                "GET {valid_target} HTTP/1.1\r\nHost: {host_header}\r\n\r\n"
            ))
            .await;
        assert!(response.starts_with("HTTP/1.1 404"), "{host}: {response}");
    }

    for method in ["POST", "HEAD", "PUT", "OPTIONS"] {
        let response = login
            .send_raw(&format!(
                "{method} {valid_target} HTTP/1.1\r\nHost: {}\r\n\r\n",
                login.address
            ))
            .await;
        assert!(response.starts_with("HTTP/1.1 404"), "{method}: {response}");
    }

    let response = login
        .send_raw(&format!("GET {valid_target} HTTP/1.0\r\n\r\n"))
        .await;
    assert!(
        response.contains(" 404 Not Found\r\n"),
        "no host: {response}"
    );

    let huge = "x".repeat(100_000);
    login
        .send_raw(&format!(
            "GET {valid_target} HTTP/1.1\r\nHost: {}\r\nX: {huge}\r\n\r\n",
            login.address
        ))
        .await;
    login.send_raw("nonsense\r\n\r\n").await;

    let (redirect, _) = login.complete(valid_target).await;
    assert_eq!(redirect.outcome.as_deref(), Ok("c"));
}

#[tokio::test]
async fn ignores_second_code() {
    let RunningListener { address, task } = RunningListener::start().await;
    let request = |code| {
        format!("GET /callback?code={code}&state=right-state HTTP/1.1\r\nHost: {address}\r\n\r\n")
    };
    // Connect first, because the listener closes after the first redirect.
    let mut second_connection = TcpStream::connect(address).await.unwrap();
    let mut browser = TcpStream::connect(address).await.unwrap();
    browser
        .write_all(request("first").as_bytes())
        .await
        .unwrap();
    let (redirect, _pending) = task.await.unwrap().unwrap();
    assert_eq!(redirect.outcome.as_deref(), Ok("first"));
    second_connection
        .write_all(request("second").as_bytes())
        .await
        .unwrap();
    let mut response = String::new();
    second_connection
        .read_to_string(&mut response)
        .await
        .unwrap();
    assert!(response.starts_with("HTTP/1.1 404"), "{response}");
    // Retry, because a child process that another test is spawning can briefly hold a copy of the
    // listening socket.
    let listener_closed = async { while TcpStream::connect(address).await.is_ok() {} };
    let listener_closed = tokio::time::timeout(Duration::from_secs(60), listener_closed).await;
    listener_closed.expect("the listener must close after the first redirect");
}

#[tokio::test]
async fn idle_connections_do_not_block_browser() {
    let login = RunningListener::start().await;
    let mut idle = Vec::new();
    for _ in 0..2 * MAX_CONNECTIONS {
        let mut stream = TcpStream::connect(login.address).await.unwrap();
        stream.write_all(b"GET /callback?").await.unwrap();
        idle.push(stream);
    }
    let (redirect, _) = login.complete("/callback?code=c&state=right-state").await;
    assert_eq!(redirect.outcome.as_deref(), Ok("c"));
}

#[tokio::test]
async fn returns_escaped_error_from_redirect() {
    let login = RunningListener::start().await;
    let (redirect, _) = login
        .complete("/callback?error=access_denied&error_description=no%1b%5B2J&state=right-state")
        .await;
    assert_eq!(
        redirect.outcome.unwrap_err().to_string(),
        "access_denied: no\\u{1b}[2J"
    );
}

#[tokio::test]
async fn redirect_uri_uses_literal_address() {
    let listener = Loopback::bind(None).await.unwrap();
    assert_eq!(
        redirect_uri(listener.port()).as_str(),
        format!("http://127.0.0.1:{}/callback", listener.address.port())
    );
}
