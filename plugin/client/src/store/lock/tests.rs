use std::env;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::process::{Child, Command, Stdio};
use std::time::Instant;

use super::*;
use crate::testing::private_tempdir;

const SESSION: Entry<'_> = Entry::Session {
    idp: "https://idp",
    client_id: "gatepass",
    profile: "",
};
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);

fn temp_locks() -> (tempfile::TempDir, Locks) {
    let dir = private_tempdir();
    let locks = Locks::new(dir.path().canonicalize().unwrap());
    (dir, locks)
}

fn is_held(locks: &Locks, kind: LockKind) -> bool {
    locks.try_acquire(&SESSION, kind).is_none()
}

#[test]
fn each_kind_and_session_has_its_own_lock() {
    let (_dir, locks) = temp_locks();
    let _refresh = locks.try_acquire(&SESSION, LockKind::Refresh);
    assert!(!is_held(&locks, LockKind::Login));
    let other_session = Entry::Session {
        idp: "https://idp",
        client_id: "gatepass",
        profile: "work",
    };
    assert!(
        locks
            .try_acquire(&other_session, LockKind::Refresh)
            .is_some()
    );
}

#[tokio::test]
async fn acquires_lock_once_released() {
    let (_dir, locks) = temp_locks();
    let guard = locks
        .acquire(&SESSION, LockKind::Login, WAIT_TIMEOUT)
        .await
        .unwrap();
    let release = async {
        tokio::task::yield_now().await;
        drop(guard);
    };
    let (result, ()) = tokio::join!(
        locks.acquire(&SESSION, LockKind::Login, WAIT_TIMEOUT),
        release
    );
    let _guard = result.unwrap();
    assert!(is_held(&locks, LockKind::Login));
}

#[tokio::test]
async fn timed_out_wait_does_not_keep_lock() {
    let (_dir, locks) = temp_locks();
    let guard = locks.try_acquire(&SESSION, LockKind::Login);
    let result = locks
        .acquire(&SESSION, LockKind::Login, Duration::from_millis(50))
        .await;
    assert!(matches!(result, Err(LockError::Busy { .. })));
    drop(guard);
    // The abandoned thread now acquires the lock and releases it.
    let _guard = locks
        .acquire(&SESSION, LockKind::Login, WAIT_TIMEOUT)
        .await
        .unwrap();
}

/// Starts a process that tries to take the lock of `SESSION` in its working directory, prints the
/// result and keeps running.
fn spawn_lock_holder(locks: &Locks) -> (Child, String) {
    let mut child = Command::new(env::current_exe().unwrap())
        .args([
            "--exact",
            "store::lock::tests::holds_lock_until_stdin_closes",
            "--ignored",
            "--nocapture",
        ])
        .current_dir(&locks.dir)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let reply = lines
        .map_while(Result::ok)
        .find_map(|line| Some(line.split_once("lock: ")?.1.to_owned()));
    (child, reply.unwrap())
}

#[test]
#[ignore = "run as a child process by killed_process_releases_lock"]
fn holds_lock_until_stdin_closes() {
    let locks = Locks::new(env::current_dir().unwrap().canonicalize().unwrap());
    let guard = locks.try_acquire(&SESSION, LockKind::Refresh);
    let mut out = std::io::stdout();
    writeln!(
        out,
        "lock: {}",
        if guard.is_some() { "acquired" } else { "busy" }
    )
    .unwrap();
    out.flush().unwrap();
    let _ = std::io::stdin().read(&mut [0]);
}

#[tokio::test]
async fn killed_process_releases_lock() {
    let (_dir, locks) = temp_locks();
    let (mut holder, reply) = spawn_lock_holder(&locks);
    assert_eq!(reply, "acquired");
    assert!(is_held(&locks, LockKind::Refresh));
    let start = Instant::now();
    let kill_holder = async {
        tokio::task::yield_now().await;
        holder.kill().unwrap();
        holder.wait().unwrap();
    };
    let (result, ()) = tokio::join!(
        locks.acquire(&SESSION, LockKind::Refresh, WAIT_TIMEOUT),
        kill_holder
    );
    let _guard = result.unwrap();
    assert!(start.elapsed() < WAIT_TIMEOUT);
}

#[cfg(unix)]
#[test]
fn child_processes_do_not_inherit_lock() {
    let (_dir, locks) = temp_locks();
    let guard = locks.try_acquire(&SESSION, LockKind::Refresh).unwrap();
    assert!(
        rustix::io::fcntl_getfd(guard.0.as_ref().unwrap())
            .unwrap()
            .contains(rustix::io::FdFlags::CLOEXEC)
    );
}

#[cfg(target_os = "linux")]
#[test]
fn falls_back_to_memory_for_unwritable_home() {
    let home = PathBuf::from(format!("/dev/null/{}", std::process::id()));
    let locks = Locks::new(home.clone());
    let _guard = locks.try_acquire(&SESSION, LockKind::Login).unwrap();
    assert!(is_held(&locks, LockKind::Login));
    std::fs::remove_dir_all(fallback_for(&home, false).unwrap()).unwrap();
}
