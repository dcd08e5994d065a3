//! Tests the relay and the recorder with in-memory streams and a paused clock.
//! `routes/tests/gateway/recording.rs` tests the handshake.

mod create_only;

use std::time::Duration;

use age::secrecy::ExposeSecret as _;
use gatepass_core::flows::credential::AccessDenied;
use gatepass_core::policy::authorize::DenyReason;
use gatepass_core::shell::frames::{CLOSE_FRAME, Channel, Decoder};
use gatepass_recordings::cast::{End, Event, Kind};
use gatepass_recordings::keys::{Identities, Recipient};
use gatepass_recordings::storage::Storage;
use gatepass_transport::server::ConnectionHandle;
use object_store::memory::InMemory;
use object_store::throttle::{ThrottleConfig, ThrottledStore};
use serde_json::json;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream, duplex};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use super::budget::{Limit, Reservation};
use super::recorder::SEGMENT_LEN;
use super::*;
use crate::gateway::Services;
use crate::gateway::registry::Registry;
use crate::gateway::tests::{NOW, alice, services};

const HOUR: Duration = Duration::from_secs(3600);
const MIB: usize = 1 << 20;

/// A recorded shell. The test acts as both the client and the server.
struct Fixture {
    client: DuplexStream,
    server: DuplexStream,
    relay: JoinHandle<()>,
    store: Arc<ThrottledStore<InMemory>>,
    identities: Identities,
    id: RecordingId,
    services: Services,
    registry: Registry,
}

impl Fixture {
    async fn new(mode: RecordingMode, max_mib: u64, is_terminal: bool) -> Self {
        Self::with_options(mode, max_mib, is_terminal, None, None).await
    }

    /// If `storage` is given, the recorder writes to it instead of the fixture's in-memory `store`.
    async fn with_options(
        mode: RecordingMode,
        max_mib: u64,
        is_terminal: bool,
        storage: Option<Storage>,
        reservation: Option<Reservation>,
    ) -> Self {
        #[expect(deprecated, reason = "X25519 keys remain supported")]
        let (key, file) = (
            age::x25519::Identity::generate(),
            tempfile::NamedTempFile::new().unwrap(),
        );
        std::fs::write(&file, key.to_string().expose_secret()).unwrap();
        let mut identities = Identities::default();
        identities.add_file(file.path()).unwrap();

        let store = Arc::new(ThrottledStore::new(
            InMemory::new(),
            ThrottleConfig::default(),
        ));
        let settings = Arc::new(Recording {
            storage: storage.unwrap_or_else(|| Storage::new(Arc::clone(&store) as _)),
            recipients: Recipient::parse_all(&[key.to_public().to_string()]).unwrap(),
            max_size: max_mib << 20,
            only: None,
            mode,
        });

        let (services, id) = (services(), RecordingId::new(NOW));
        let credential = Arc::new(alice());
        let registry = Registry::new(None);
        let (registration, _) = registry
            .add(
                Arc::clone(&credential),
                ConnectionHandle::default(),
                None,
                NOW,
            )
            .unwrap();
        let caller = Caller {
            credential: &credential,
            identity: &HeaderMap::new(),
            acting_as: None,
            remote: ([192, 0, 2, 1], 1234).into(),
        };
        let (reporter, mut header) = (
            Reporter::new(services.clone(), &caller, "/"),
            Header::new(NOW, Metadata::default()),
        );
        header.metadata.input_recorded = !is_terminal;
        header.metadata.command = Some(vec!["sh".into()]);
        let mut recorder = Recorder::start(
            settings,
            mode,
            reporter,
            id.clone(),
            &header,
            reservation,
            registration,
        )
        .await
        .unwrap();
        // With this buffer size, reads end in the middle of frames.
        let ((client, client_io), (server, server_io)) = (duplex(10_007), duplex(10_007));
        let relay = tokio::spawn(async move {
            recorder.mark_open();
            relay::run(
                client_io,
                server_io,
                &recorder,
                is_terminal.then(|| "recorded\r\n".into()),
            )
            .await;
            recorder.finish();
        });
        Self {
            client,
            server,
            relay,
            store,
            identities,
            id,
            services,
            registry,
        }
    }

    fn delay_writes(&self, delay: Duration) {
        self.store
            .config_mut(|config| config.wait_put_per_call = delay);
    }

    /// Sends a frame as the client, and checks that it arrives unchanged.
    async fn client_sends(&mut self, channel: Channel, data: &[u8]) {
        assert_relayed(&mut self.client, &mut self.server, &channel.frame(data)).await;
    }

    /// Sends a frame as the server, and checks that it arrives unchanged.
    async fn server_sends(&mut self, channel: Channel, data: &[u8]) {
        assert_relayed(&mut self.server, &mut self.client, &channel.frame(data)).await;
    }

    async fn disconnect_then_print(&mut self, pieces: &[&str]) {
        self.client = duplex(1).0;
        for piece in pieces {
            sleep(Duration::from_secs(1)).await;
            let frame = Channel::Stdout.frame(piece.as_bytes());
            self.server.write_all(&frame).await.unwrap();
        }
        self.server.shutdown().await.unwrap();
    }

    /// Sends `len` bytes of output as the server, and closes the stream. Returns the output and the
    /// status that the client received.
    async fn run_to_end(&mut self, len: usize) -> (String, String) {
        let (frame, mut received) = (Channel::Stdout.frame(&[b'x'; 32 << 10]), Vec::new());
        let Self { client, server, .. } = self;
        let write = async {
            // These writes fail if the gateway closes the shell early.
            let _result = server.write_all(&frame.repeat(len >> 15)).await;
            let _result = server.write_all(&CLOSE_FRAME).await;
            server.shutdown().await
        };
        let read = async {
            client.read_to_end(&mut received).await.unwrap();
            client.shutdown().await
        };
        drop(
            timeout(HOUR, async { tokio::join!(write, read) })
                .await
                .unwrap(),
        );
        assert!(received.ends_with(&CLOSE_FRAME));
        let (mut output, mut status) = (String::new(), String::new());
        let decoded = Decoder::default().decode(&received, |channel, data| match channel {
            Channel::Status => status += str::from_utf8(data).unwrap(),
            _ => output += str::from_utf8(data).unwrap(),
        });
        decoded.unwrap();
        (output, status)
    }

    /// Sleeps for `wait`, and then returns the events in the stored segments.
    async fn stored_events(&self, wait: Duration) -> Vec<Event> {
        sleep(wait).await;
        let (storage, mut events) = (Storage::new(Arc::clone(&self.store) as _), Vec::new());
        for number in storage
            .segments(&self.id)
            .await
            .unwrap()
            .unwrap()
            .numbers
            .range(1..)
        {
            let segment = storage.read(&self.id, *number).await.unwrap();
            assert!(segment.len() < SEGMENT_LEN + (64 << 10));
            let lines = self.identities.decrypt(&segment).unwrap();
            events.extend(
                serde_json::Deserializer::from_slice(&lines)
                    .into_iter()
                    .map(Result::<Event, _>::unwrap),
            );
        }
        events
    }

    #[track_caller]
    fn assert_failure_metric(&self, outcome: &str) {
        let metrics = self
            .services
            .metrics
            .render(&self.services.revocations, NOW);
        let failures = metrics.lines().filter(|line| {
            line.starts_with("gatepass_recording_failures") && !line.ends_with(" 0")
        });
        let failures: Vec<_> = failures.collect();
        assert!(
            matches!(failures[..], [line] if line.contains(outcome)),
            "{failures:?}"
        );
    }
}

async fn assert_relayed(from: &mut DuplexStream, to: &mut DuplexStream, frame: &[u8]) {
    from.write_all(frame).await.unwrap();
    let mut received = vec![0; frame.len()];
    timeout(HOUR, to.read_exact(&mut received))
        .await
        .unwrap()
        .unwrap();
    assert_eq!(received, frame);
}

fn event_data(events: &[Event], kind: Kind) -> String {
    events
        .iter()
        .filter(|event| event.1 == kind)
        .map(|event| &*event.2)
        .collect()
}

fn end_event(events: &[Event]) -> End {
    serde_json::from_str(&event_data(events, Kind::End)).unwrap()
}

#[tokio::test(start_paused = true)]
async fn records_terminal_output_but_not_keystrokes() {
    let mut shell = Fixture::new(RecordingMode::Required, 1, true).await;
    shell
        .client_sends(Channel::Resize, br#"{"Width":100,"Height":50}"#)
        .await;
    let mut notice = Channel::Stdout.frame(b"recorded\r\n");
    shell.client.read_exact(&mut notice).await.unwrap();
    shell
        .server_sends(Channel::Stdout, b"Password \xe2\x82")
        .await;
    shell.client_sends(Channel::Stdin, b"hunter2\r").await;
    shell
        .client_sends(Channel::Stdout, b"forged by the client")
        .await;
    shell.server_sends(Channel::Stdout, b"\xac").await;

    let events = shell.stored_events(Duration::from_secs(3)).await;
    assert_eq!(event_data(&events, Kind::Output), "recorded\r\nPassword €");
    assert_eq!(event_data(&events, Kind::Resize), "100x50");
    assert_eq!(
        event_data(&events, Kind::Input) + &event_data(&events, Kind::End),
        ""
    );
}

#[tokio::test(start_paused = true)]
async fn records_input_without_terminal_until_revoked() {
    let mut shell = Fixture::new(RecordingMode::Required, 1, false).await;
    shell.client_sends(Channel::Stdin, b"ls /x\n").await;
    shell.server_sends(Channel::Stderr, b"not found\n").await;
    let revoked = AccessDenied::Revoked {
        reason: DenyReason::Revoked {
            suggests_login: false,
            target: "user",
            reason: Some("stolen".into()),
        },
        is_replaceable: false,
    };
    shell.registry.reauthorize(NOW, |_| Err(revoked.clone()));
    // Cancelling the connection drops the relay.
    shell.relay.abort();
    let events = shell.stored_events(Duration::from_millis(10)).await;
    assert_eq!(event_data(&events, Kind::Input), "ls /x\n");
    assert_eq!(event_data(&events, Kind::Output), "not found\n");
    assert_eq!(
        end_event(&events).error.unwrap(),
        "the gateway closed the shell: access was revoked: stolen"
    );
}

#[tokio::test(start_paused = true)]
async fn tells_shutdown_from_hang_up() {
    let mut shell = Fixture::new(RecordingMode::Required, 1, false).await;
    shell.server_sends(Channel::Stdout, b"$ ").await;
    shell.relay.abort();
    let error = end_event(&shell.stored_events(HOUR).await).error;
    assert_eq!(
        error.unwrap(),
        "the gateway closed the shell: the replica shut down"
    );

    let mut shell = Fixture::new(RecordingMode::Required, 1, false).await;
    shell
        .client_sends(Channel::Status, br#"{"status":"Success"}"#)
        .await;
    shell.disconnect_then_print(&[]).await;
    assert_eq!(end_event(&shell.stored_events(HOUR).await), End::default());
}

#[tokio::test(start_paused = true)]
async fn keeps_server_status_if_cancelled_afterwards() {
    for (status, exit_code, error) in [
        (json!({"status": "Success"}), Some(0), None),
        (
            json!({"status": "Failure", "message": "no such file"}),
            None,
            Some("no such file"),
        ),
    ] {
        let mut shell = Fixture::new(RecordingMode::Required, 1, false).await;
        shell
            .server_sends(Channel::Status, status.to_string().as_bytes())
            .await;
        shell.relay.abort();
        let end = end_event(&shell.stored_events(HOUR).await);
        assert_eq!((end.exit_code, end.error.as_deref()), (exit_code, error));
    }
}

#[tokio::test(start_paused = true)]
async fn disconnecting_does_not_hide_a_command() {
    let mut shell = Fixture::new(RecordingMode::Required, 1, true).await;
    shell.client_sends(Channel::Stdin, b"id\r").await;
    shell.disconnect_then_print(&["id\r\n", "uid=0"]).await;
    let output = event_data(&shell.stored_events(HOUR).await, Kind::Output);
    assert_eq!(output, "recorded\r\nid\r\nuid=0");

    // If the container runtime drops the echo, an asciicast marker records that there was input.
    let mut shell = Fixture::new(RecordingMode::Required, 1, true).await;
    sleep(Duration::from_secs(1)).await;
    shell.client_sends(Channel::Stdin, b"id\r").await;
    shell.disconnect_then_print(&[]).await;
    let markers = event_data(&shell.stored_events(HOUR).await, Kind::Marker);
    assert_eq!(markers, "3 bytes were typed after the last output");
}

#[tokio::test(start_paused = true)]
async fn slow_storage_slows_output_down_without_loss() {
    for (mode, delay) in [(RecordingMode::Required, 8), (RecordingMode::BestEffort, 2)] {
        let mut shell = Fixture::new(mode, 1024, false).await;
        shell.delay_writes(Duration::from_secs(delay));
        let (output, status) = shell.run_to_end(2 * MIB).await;
        assert_eq!((output.len(), &*status), (2 * MIB, ""));
        assert!(event_data(&shell.stored_events(HOUR).await, Kind::Output) == output);
    }
}

#[tokio::test(start_paused = true)]
async fn required_mode_pauses_then_closes_when_storage_hangs() {
    let mut shell = Fixture::new(RecordingMode::Required, 1024, false).await;
    shell.delay_writes(HOUR);
    shell.client_sends(Channel::Stdin, b"first").await;
    sleep(Duration::from_secs(6)).await;
    shell
        .client
        .write_all(&Channel::Stdin.frame(b"second"))
        .await
        .unwrap();
    let mut forwarded = Vec::new();
    timeout(
        Duration::from_secs(20),
        shell.server.read_to_end(&mut forwarded),
    )
    .await
    .unwrap()
    .unwrap();
    assert_eq!(forwarded, b"");
    let (_, status) = shell.run_to_end(0).await;
    assert!(status.contains(&Failure::Storage.to_string()), "{status}");
    shell.assert_failure_metric("closed");

    shell.delay_writes(Duration::ZERO);
    let events = shell.stored_events(HOUR).await;
    assert_eq!(event_data(&events, Kind::Input), "first");
    assert_eq!(end_event(&events).error, Some(Failure::Storage.to_string()));
}

#[tokio::test(start_paused = true)]
async fn best_effort_mode_continues_and_marks_gap() {
    let mut shell = Fixture::new(RecordingMode::BestEffort, 1024, false).await;
    shell.delay_writes(HOUR);
    let started = Instant::now();
    let (output, status) = shell.run_to_end(3 * MIB).await;
    assert_eq!((output.len(), &*status), (3 * MIB, ""));
    assert!(started.elapsed() < Duration::from_secs(5));
    shell.assert_failure_metric("continued");

    shell.delay_writes(Duration::ZERO);
    let events = shell.stored_events(HOUR).await;
    let unrecorded = end_event(&events).unrecorded_bytes as usize;
    assert!(unrecorded > MIB && event_data(&events, Kind::Marker).starts_with("gap: "));
    assert_eq!(
        event_data(&events, Kind::Output).len() + unrecorded,
        3 * MIB
    );
}

#[tokio::test(start_paused = true)]
async fn required_mode_closes_shell_at_size_limit() {
    let mut shell = Fixture::new(RecordingMode::Required, 1, false).await;
    let (output, status) = shell.run_to_end(2 * MIB).await;
    assert!(status.contains("recording.maxSize") && output.len() < MIB + (64 << 10));
    assert!(event_data(&shell.stored_events(HOUR).await, Kind::Output) == output);
    shell.assert_failure_metric("closed");
}

#[tokio::test(start_paused = true)]
async fn best_effort_mode_leaves_gap_at_size_limit() {
    let mut shell = Fixture::new(RecordingMode::BestEffort, 1, false).await;
    assert_eq!(shell.run_to_end(2 * MIB).await.0.len(), 2 * MIB);
    let events = shell.stored_events(HOUR).await;
    assert!(event_data(&events, Kind::Marker).contains("recording.maxSize"));
    assert!(event_data(&events, Kind::Output).len() < MIB + (64 << 10));
    shell.assert_failure_metric("continued");
}

#[tokio::test(start_paused = true)]
async fn undecodable_input_closes_shell_in_both_modes() {
    for mode in [RecordingMode::Required, RecordingMode::BestEffort] {
        let mut shell = Fixture::new(mode, 1, false).await;
        // RFC 6455 reads this as one resize message. Kubernetes passes the second fragment to
        // stdin.
        let fragments = [0x02, 1, 4, 0x80, 3, 0, b'l', b's'];
        shell.client.write_all(&fragments).await.unwrap();
        let mut forwarded = Vec::new();
        timeout(HOUR, shell.server.read_to_end(&mut forwarded))
            .await
            .unwrap()
            .unwrap();
        assert_eq!(forwarded, b"");
        assert!(shell.run_to_end(0).await.1.contains("fragmented"));
    }
}

#[tokio::test(start_paused = true)]
async fn closed_shell_keeps_memory_only_for_unstored_data() {
    for (len, is_released) in [(0, true), (MIB, false)] {
        let budget = Budget::default();
        let mut reservations: Vec<_> = std::iter::from_fn(|| budget.reserve("alice").ok())
            .take(1000)
            .collect();
        let mut shell = Fixture::with_options(
            RecordingMode::BestEffort,
            1024,
            false,
            None,
            reservations.pop(),
        )
        .await;
        assert_eq!(budget.reserve("alice").err(), Some(Limit::User));
        // Release half of one shell's memory, so that a new shell fits only if the closed shell
        // releases at least as much.
        reservations[0].shrink_to(MIB);
        shell.delay_writes(HOUR);
        shell.run_to_end(len).await;
        sleep(Duration::from_secs(10)).await;
        assert_eq!(budget.reserve("alice").is_ok(), is_released);
        sleep(HOUR).await;
        assert!(budget.reserve("alice").is_ok());
    }
}

#[test]
fn rejects_response_with_unknown_protocol() {
    let is_decodable = |name: &'static str, value: &'static str| {
        let mut headers = HeaderMap::from_iter([(UPGRADE, HeaderValue::from_static("WebSocket"))]);
        headers.insert(name, HeaderValue::from_static(value));
        handshake::is_decodable(&headers)
    };
    assert!(is_decodable("sec-websocket-protocol", "v4.channel.k8s.io"));
    assert!(!is_decodable("sec-websocket-protocol", "v6.channel.k8s.io"));
    assert!(!is_decodable(
        "sec-websocket-extensions",
        "permessage-deflate"
    ));
    assert!(!is_decodable("upgrade", "SPDY/3.1"));
}
