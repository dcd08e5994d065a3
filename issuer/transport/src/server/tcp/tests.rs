//! The rules of Linux on which [`ClientStream`] relies, tested on real sockets.

use futures_util::FutureExt as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket};
use tokio::time::timeout;

use super::*;
use crate::memory::SocketMemory;

const KIB: usize = 1024;
const CHUNK: [u8; 16 * KIB] = [0; _];
const FULL: Option<SocketMemory> = Some(SocketMemory { held: 1, free: 0 });
const PLENTIFUL: Option<SocketMemory> = Some(SocketMemory {
    held: 0,
    free: 300 << 20,
});
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

struct Download {
    server: ClientStream,
    client: TcpStream,
}

impl Download {
    async fn start(sample: Option<SocketMemory>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        // With a small buffer, the client takes little that it does not read.
        let client = TcpSocket::new_v4().unwrap();
        client.set_recv_buffer_size(32 * KIB as u32).unwrap();
        let client = client.connect(listener.local_addr().unwrap()).await;

        let (server, _) = listener.accept().await.unwrap();
        Self {
            server: ClientStream::new(server, Arc::new(SocketRoom::new(sample))),
            client: client.unwrap(),
        }
    }

    /// Writes until the kernel refuses more, and returns how much it took.
    fn fill(&mut self) -> usize {
        let mut total = 0;
        while let Some(len) = coop::unconstrained(self.server.write(&CHUNK)).now_or_never() {
            total += len.unwrap();
        }
        total
    }

    async fn write(&mut self, len: usize) {
        let bytes = vec![0; len];
        let written = timeout(TEST_TIMEOUT, self.server.write_all(&bytes)).await;
        written.expect("the kernel takes the data").unwrap();
    }

    async fn read(&mut self, len: usize) {
        let mut bytes = vec![0; len];
        let read = timeout(TEST_TIMEOUT, self.client.read_exact(&mut bytes)).await;
        read.expect("the kernel holds so much data").unwrap();
    }
}

#[tokio::test]
async fn kernel_takes_a_burst_for_a_slow_reader_while_there_is_room() {
    for sample in [None, PLENTIFUL] {
        Download::start(sample).await.write(1024 * KIB).await;
    }
}

#[tokio::test]
async fn kernel_takes_little_while_the_room_is_exhausted() {
    let taken = Download::start(FULL).await.fill();
    assert!(taken < 384 * KIB, "{taken} bytes");
}

#[tokio::test]
async fn burst_is_limited_before_the_next_sample() {
    let room_for_64_kib = Some(SocketMemory {
        held: 0,
        free: 8 * 64 * 1024,
    });
    let taken = Download::start(room_for_64_kib).await.fill();
    assert!(taken < 384 * KIB, "{taken} bytes");
}

#[tokio::test]
async fn blocked_write_continues_once_there_is_room_again() {
    let mut download = Download::start(FULL).await;
    download.fill();

    let room = Arc::clone(&download.server.room);
    tokio::join!(biased; download.write(1024 * KIB), async { room.update(PLENTIFUL) });
}

#[tokio::test]
async fn full_socket_takes_as_much_as_its_client_has_read() {
    for sample_once_full in [None, FULL] {
        let mut download = Download::start(None).await;
        download.fill();
        download.server.room.update(sample_once_full);

        // This frees less than a third of the buffer, so the kernel reports nothing.
        download.read(384 * KIB).await;
        download.write(192 * KIB).await;
    }
}

#[tokio::test]
async fn new_limit_starts_above_the_backlog_and_at_most_doubles_it() {
    let mut download = Download::start(None).await;
    download.write(400 * KIB).await;

    download.server.room.update(FULL);
    let taken = download.fill();
    assert!(taken < 400 * KIB, "{taken} bytes");

    download.read(200 * KIB).await;
    download.write(100 * KIB).await;
}

#[tokio::test]
async fn limit_falls_once_the_client_has_caught_up() {
    let mut download = Download::start(None).await;
    let backlog = download.fill();
    download.server.room.update(FULL);
    let backlog = backlog + download.fill();

    download.read(backlog).await;
    download.write(1).await;

    let taken = download.fill();
    assert!(taken < 384 * KIB, "{taken} bytes");
}
