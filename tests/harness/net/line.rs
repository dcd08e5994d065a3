//! A simulated network path to a server. It can be long, slow or stalled, and its backend can be
//! replaced. It loses no data.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, sleep, sleep_until};

use crate::net::http::runtime;
use crate::net::server::listen;

const CHUNK_LEN: usize = 16 * 1024;
/// The chunks that wait in front of a bottleneck. The rest stays with the sender.
const BOTTLENECK_QUEUE_LEN: usize = 4;

/// The speed of a line. The default is that of loopback.
#[derive(Clone, Copy, Default)]
pub struct Speed {
    pub round_trip: Duration,
    /// The limit for each connection, from the server to the client.
    pub download_bytes_per_second: Option<u32>,
}

/// Forwards TCP connections to a backend.
pub struct Line {
    /// The port on which the line listens.
    pub port: u16,
    state: Arc<State>,
}

struct State {
    speed: watch::Sender<Speed>,
    backend: Mutex<SocketAddr>,
    is_stalled: watch::Sender<bool>,
    from_clients: Traffic,
    from_servers: Traffic,
}

/// What one side has put on the line, whether or not it has arrived.
#[derive(Default)]
struct Traffic {
    bytes: AtomicUsize,
    closes: AtomicUsize,
}

impl Speed {
    pub const fn with_round_trip(round_trip: Duration) -> Self {
        Self {
            round_trip,
            download_bytes_per_second: None,
        }
    }
}

impl Line {
    /// Listens on a free port and forwards to the loopback port `backend`, at full speed.
    pub fn to(backend: u16) -> Self {
        Self::with_speed(backend, Speed::default())
    }

    /// Like `to`, for an address of another host.
    pub fn to_address(backend: SocketAddr) -> Self {
        Self::start(backend, Speed::default())
    }

    pub fn with_speed(backend: u16, speed: Speed) -> Self {
        Self::start((Ipv4Addr::LOCALHOST, backend).into(), speed)
    }

    fn start(backend: SocketAddr, speed: Speed) -> Self {
        let (listener, port) = listen();
        let state = Arc::new(State {
            speed: watch::Sender::new(speed),
            backend: Mutex::new(backend),
            is_stalled: watch::Sender::new(false),
            from_clients: Traffic::default(),
            from_servers: Traffic::default(),
        });

        let shared_state = Arc::clone(&state);
        runtime().spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(Arc::clone(&shared_state).forward(client));
            }
        });
        Self { port, state }
    }

    pub fn url(&self) -> String {
        format!("https://localhost:{}", self.port)
    }

    /// Applies to open connections too.
    pub fn set_round_trip(&self, round_trip: Duration) {
        let speed = &self.state.speed;
        speed.send_modify(|speed| speed.round_trip = round_trip);
    }

    /// Stops delivering in both directions, without closing any connection.
    pub fn stall(&self) {
        self.state.is_stalled.send_replace(true);
    }

    /// Delivers again, starting with what was sent during the stall.
    pub fn resume(&self) {
        self.state.is_stalled.send_replace(false);
    }

    /// Sends new connections to another port. Open ones stay, as with a Kubernetes Service.
    pub fn switch_to(&self, backend: u16) {
        let address = self.state.backend.lock();
        address
            .expect("the mutex is not poisoned")
            .set_port(backend);
    }

    /// The bytes that clients have sent so far, including those in transit.
    pub fn bytes_from_clients(&self) -> usize {
        self.state.from_clients.bytes.load(Ordering::SeqCst)
    }

    /// The connections that servers have closed so far, whether or not the client knows it yet.
    pub fn closes_by_servers(&self) -> usize {
        self.state.from_servers.closes.load(Ordering::SeqCst)
    }
}

impl State {
    async fn forward(self: Arc<Self>, mut client: TcpStream) -> io::Result<()> {
        let backend = *self.backend.lock().expect("the mutex is not poisoned");
        let speed = *self.speed.borrow();
        let rate = speed.download_bytes_per_second;

        // The kernel has completed TCP's handshake at once, so add its round trip here.
        sleep(speed.round_trip).await;
        let socket = TcpSocket::new_v4()?;
        if rate.is_some() {
            // Otherwise megabytes would wait here, where the server cannot discard them.
            socket.set_recv_buffer_size(128 * 1024)?;
        }
        let mut server = socket.connect(backend).await?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;

        let (from_client, to_client) = client.split();
        let (from_server, to_server) = server.split();
        let (upload, download) = tokio::join!(
            self.carry(from_client, to_server, None, &self.from_clients),
            self.carry(from_server, to_client, rate, &self.from_servers),
        );
        upload.and(download)
    }

    /// Keeps reading while earlier data waits, so that the delays do not add up. An empty chunk
    /// stands for the end of the data.
    async fn carry(
        &self,
        mut from: ReadHalf<'_>,
        mut to: WriteHalf<'_>,
        bytes_per_second: Option<u32>,
        traffic: &Traffic,
    ) -> io::Result<()> {
        let queue_len = bytes_per_second.map_or(Semaphore::MAX_PERMITS, |_| BOTTLENECK_QUEUE_LEN);
        let (sender, mut in_transit) = mpsc::channel(queue_len);

        let read = async move {
            let mut buffer = vec![0; CHUNK_LEN];
            loop {
                let len = from.read(&mut buffer).await.unwrap_or(0);
                traffic.bytes.fetch_add(len, Ordering::SeqCst);
                traffic
                    .closes
                    .fetch_add((len == 0).into(), Ordering::SeqCst);

                let arrival = Instant::now() + self.speed.borrow().round_trip / 2;
                let is_broken = sender
                    .send((arrival, buffer[..len].to_vec()))
                    .await
                    .is_err();
                if is_broken || len == 0 {
                    return;
                }
            }
        };

        let write = async move {
            let mut is_stalled = self.is_stalled.subscribe();
            while let Some((arrival, mut chunk)) = in_transit.recv().await {
                if arrival > Instant::now() {
                    sleep_until(arrival).await;
                }
                if let Some(rate) = bytes_per_second {
                    sleep(Duration::from_secs(chunk.len() as u64) / rate).await;
                }

                // What was sent during a stall arrives all at once.
                if *is_stalled.borrow() {
                    let _never_closed = is_stalled.wait_for(|is_stalled| !is_stalled).await.is_ok();
                    while let Ok((_, next)) = in_transit.try_recv() {
                        chunk.extend(next);
                    }
                }

                to.write_all(&chunk).await?;
            }
            to.shutdown().await
        };

        tokio::join!(read, write).1
    }
}
