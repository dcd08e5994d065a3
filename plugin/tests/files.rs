//! Checks the size limits of the files that users supply.
#![cfg(target_os = "linux")]

use std::process::Command;

#[test]
fn refuses_4_gib_file_within_256_mib_of_memory() {
    let dir = tempfile::tempdir().unwrap();
    let sparse_file = std::fs::File::create(dir.path().join("huge")).unwrap();
    sparse_file.set_len(4 << 30).unwrap();
    let settings_dir = dir.path().join("huge.d/gatepass");
    std::fs::create_dir_all(&settings_dir).unwrap();
    std::fs::hard_link(dir.path().join("huge"), settings_dir.join("config.yaml")).unwrap();
    let issuer = std::net::TcpListener::bind("127.0.0.1:0").unwrap();

    for line in [
        "run revoke --certificate huge",
        "run revoke --user a --all-contexts --kubeconfig huge",
        "run setup --fleet huge",
        "run break-glass verify huge",
        "run break-glass report huge",
        "run login $ISSUER --issuer-ca huge",
        "XDG_CONFIG_HOME=$HOME/huge.d run status",
    ] {
        let output = Command::new("/bin/sh")
            .args([
                "-c",
                &format!(r#"ulimit -d 262144; run() {{ "$0" "$@"; }}; {line}"#),
            ])
            .arg(env!("CARGO_BIN_EXE_kubectl-gatepass"))
            .current_dir(&dir)
            .env_clear()
            .env("HOME", dir.path())
            .env(
                "ISSUER",
                format!("https://{}", issuer.local_addr().unwrap()),
            )
            .output()
            .unwrap();

        let message = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(
            matches!(output.status.code(), Some(1 | 2)),
            "{line}: {message}"
        );
        assert!(
            message.contains("huge") && message.contains("exceeds the limit"),
            "{line}: {message}"
        );
    }
}

#[test]
fn closed_pipe_ends_output_quietly() {
    let home = tempfile::tempdir().unwrap();

    for args in [&["status"][..], &["status", "-o", "json"], &["version"]] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);

        let output = Command::new(env!("CARGO_BIN_EXE_kubectl-gatepass"))
            .args(args)
            .env_clear()
            .env("HOME", home.path())
            .stdout(writer)
            .output()
            .unwrap();

        assert_eq!(String::from_utf8_lossy(&output.stderr), "", "{args:?}");
    }
}
