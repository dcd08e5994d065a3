use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::net::UnixListener;
use std::process::Command;
use std::sync::mpsc;
use std::time::Duration;
use std::{fs, thread};

use super::*;

/// Creates a named pipe without a writer.
pub(in crate::break_glass) fn make_fifo(path: &Path) {
    assert!(Command::new("mkfifo").arg(path).status().unwrap().success());
}

/// Returns the result of `call`, and panics if it blocks.
pub(in crate::break_glass) fn without_blocking<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> T {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || sender.send(call()));
    let timeout = Duration::from_secs(20);
    receiver
        .recv_timeout(timeout)
        .expect("the call must not block")
}

#[test]
fn rejects_special_files_without_blocking() {
    let dir = tempfile::tempdir().unwrap();
    let path_to = |name: &str| dir.path().join(name);
    make_fifo(&path_to("pipe"));
    fs::create_dir(path_to("directory")).unwrap();
    let _socket = UnixListener::bind(path_to("socket")).unwrap();
    std::os::unix::fs::symlink("pipe", path_to("link to a pipe")).unwrap();
    for (name, kind) in [
        ("pipe", "a pipe, a socket or a device"),
        ("link to a pipe", "a pipe, a socket or a device"),
        ("directory", "a directory"),
        ("socket", "a pipe, a socket or a device"),
    ] {
        for write in [false, true] {
            let path = path_to(name);
            let opened = without_blocking(move || {
                open_regular(&path, OpenOptions::new().read(true).append(write))
            });
            let error = opened.unwrap_err().to_string();
            assert!(error.contains(&format!("it is {kind}")), "{name}: {error}");
        }
    }
    let missing = read_regular(&path_to("missing"), 1).unwrap_err();
    assert_eq!(missing.kind(), io::ErrorKind::NotFound);
    fs::write(path_to("file"), "123").unwrap();
    std::os::unix::fs::symlink("file", path_to("link")).unwrap();
    assert_eq!(*read_regular(&path_to("link"), 2).unwrap(), b"12");
}

#[test]
fn reads_pipes_but_not_oversized_files() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    make_fifo(&path);
    let reader_path = path.clone();
    let reader = thread::spawn(move || read_text(&reader_path));
    fs::write(&path, "from a shell").unwrap();
    assert_eq!(reader.join().unwrap().unwrap(), "from a shell");
    let oversized = dir.path().join("long");
    File::create(&oversized)
        .unwrap()
        .set_len(MAX_FILE_MIB * 1024 * 1024 + 1)
        .unwrap();
    for error in [
        read_text(&oversized).err(),
        read_regular_text(&oversized).err(),
        read_log(&oversized).err(),
        read_private_key(&oversized).err(),
    ] {
        assert!(error.unwrap().to_string().contains("limit of 16 MiB"));
    }
}

#[test]
fn writes_private_files_without_clobbering() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    write_new(&path, "first").unwrap();
    let error = write_new(&path, "second").unwrap_err();
    assert!(matches!(error, BreakGlassError::Exists(_)), "{error}");
    assert_eq!(fs::read_to_string(&path).unwrap(), "first");
    write_atomically(&path, b"third").unwrap();
    assert_eq!(fs::read_to_string(&path).unwrap(), "third");
    assert_eq!(path.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    assert_eq!(
        fs::read_dir(dir.path()).unwrap().count(),
        1,
        "no temporary file remains"
    );
}
