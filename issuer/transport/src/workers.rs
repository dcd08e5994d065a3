//! One single-threaded runtime for each core, for client connections.
//!
//! A response passes through up to three tasks. On a work-stealing runtime, each hand-over can wake
//! another thread, which costs more than the work itself. A worker instead runs a client's
//! connection and the API server connections that it uses on one thread. The price is that a worker
//! must never block or compute for long, so logins and the issuer's other routes run on the main
//! runtime.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{array, io, thread};

use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::sync::lock;

/// The maximum number of workers. Each has its own connections to the API server, and this many
/// serve more requests than an API server can.
const MAX_WORKERS: usize = 8;
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// A worker is stuck if it has had no heartbeat for this long. Load alone does not cause that: a
/// runtime fires its timers and polls its main future after every few dozen tasks, however many are
/// waiting.
const STUCK_TIMEOUT: Duration = Duration::from_secs(60);

thread_local! {
    static NUMBER: Cell<usize> = const { Cell::new(0) };
}

/// The number of the calling worker, from 1 to [`MAX_WORKERS`], or 0 on any other thread.
pub fn current() -> usize {
    NUMBER.get()
}

/// One value for each worker, and one that all other threads share. A connection's task runs on the
/// thread that opened it, so a pool for each worker keeps a response on one thread.
pub(crate) struct PerWorker<T>([T; MAX_WORKERS + 1]);

impl<T> PerWorker<T> {
    pub(crate) fn new(create: impl Fn() -> T) -> Self {
        Self(array::from_fn(|_| create()))
    }

    pub(crate) fn get(&self) -> &T {
        &self.0[current()]
    }
}

/// The time of each worker's last heartbeat.
#[derive(Clone, Default)]
pub struct Heartbeats(Vec<Arc<Mutex<Instant>>>);

impl Heartbeats {
    /// Adds a worker, which must run the returned future. It never completes.
    pub fn add(&mut self) -> impl Future<Output = ()> + use<> {
        let last = Arc::new(Mutex::new(Instant::now()));
        self.0.push(Arc::clone(&last));
        async move {
            loop {
                *lock(&last) = Instant::now();
                sleep(HEARTBEAT_INTERVAL).await;
            }
        }
    }

    /// The number of a worker whose connections get no service.
    pub fn stuck_worker(&self) -> Option<usize> {
        let index = self
            .0
            .iter()
            .position(|last| lock(last).elapsed() > STUCK_TIMEOUT)?;
        Some(index + 1)
    }
}

/// The runtimes that serve a listener's connections.
pub struct Workers {
    /// Each task holds a clone of its runtime's `Arc`, which therefore counts the tasks.
    runtimes: Vec<Arc<Handle>>,
    pub heartbeats: Heartbeats,
}

impl Workers {
    /// Uses the current runtime, and starts no thread.
    pub fn none() -> Self {
        Self {
            runtimes: vec![Arc::new(Handle::current())],
            heartbeats: Heartbeats::default(),
        }
    }

    /// Starts a worker for each thread of the current runtime, whose size respects the container's
    /// CPU limit. Workers run until the process exits, because a recording is still stored after
    /// its connection has closed.
    pub fn start() -> io::Result<Self> {
        let count = Handle::current().metrics().num_workers().min(MAX_WORKERS);
        let mut heartbeats = Heartbeats::default();
        let runtimes = (1..=count).map(|number| start_worker(number, heartbeats.add()));
        Ok(Self {
            runtimes: runtimes.collect::<io::Result<_>>()?,
            heartbeats,
        })
    }

    /// Runs `task` on the worker that has the fewest tasks. A tie goes to the first, so a quiet
    /// replica keeps reusing that worker's connections to the API server.
    pub fn spawn(&self, tasks: &mut JoinSet<()>, task: impl Future<Output = ()> + Send + 'static) {
        let worker = self
            .runtimes
            .iter()
            .min_by_key(|worker| Arc::strong_count(worker));
        let worker = worker.expect("there is at least one runtime");
        let load = Arc::clone(worker);
        // Box the task, which would otherwise take up space twice.
        let task = Box::pin(task);
        let task = async move {
            task.await;
            drop(load);
        };
        tasks.spawn_on(task, worker);
    }
}

fn start_worker(
    number: usize,
    heartbeat: impl Future<Output = ()> + Send + 'static,
) -> io::Result<Arc<Handle>> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let handle = runtime.handle().clone();
    thread::Builder::new()
        .name(format!("worker-{number}"))
        .spawn(move || {
            NUMBER.set(number);
            runtime.block_on(heartbeat);
        })?;
    Ok(Arc::new(handle))
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    /// Spawns a task that runs until the returned sender is dropped. Returns the number of its
    /// worker.
    async fn occupy(workers: &Workers, tasks: &mut JoinSet<()>) -> (usize, oneshot::Sender<()>) {
        let (report, number) = oneshot::channel();
        let (release, released) = oneshot::channel();
        workers.spawn(tasks, async {
            report.send(current()).unwrap();
            released.await.unwrap_err();
        });
        (number.await.unwrap(), release)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn chooses_the_least_busy_worker() {
        let workers = Workers::start().unwrap();
        let mut tasks = JoinSet::new();
        let first = occupy(&workers, &mut tasks).await;
        let second = occupy(&workers, &mut tasks).await;
        let third = occupy(&workers, &mut tasks).await;
        assert_eq!([first.0, second.0, third.0], [1, 2, 1]);
        drop((first, third));
        tasks.join_next().await;
        tasks.join_next().await;
        assert_eq!(occupy(&workers, &mut tasks).await.0, 1);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 9)]
    async fn limits_the_number_of_workers() {
        assert_eq!(Workers::start().unwrap().runtimes.len(), MAX_WORKERS);
    }
}
