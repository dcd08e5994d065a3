//! Checks how the issuer binary reads the files that operators supply.
#![cfg(target_os = "linux")]

use std::process::Command;

#[test]
fn refuses_4_gib_file_within_256_mib_of_memory() {
    let dir = tempfile::tempdir().unwrap();
    let sparse_file = std::fs::File::create(dir.path().join("huge")).unwrap();
    sparse_file.set_len(4 << 30).unwrap();

    for line in [
        "run check --config huge",
        "run init --dir b --kubeconfig huge",
        "run init --dir c --idp https://idp.test --client-id c --username-claim sub --idp-ca huge",
        "run whois --config huge -",
        "run init --dir a && run whois --config a/issuer.yaml huge",
        "run recordings list --storage $HOME --identity huge",
    ] {
        let output = Command::new("sh")
            .args([
                "-c",
                &format!(r#"ulimit -d 262144; run() {{ "$0" "$@"; }}; {line}"#),
            ])
            .arg(env!("CARGO_BIN_EXE_gatepass-issuer"))
            .current_dir(&dir)
            .env_clear()
            .env("HOME", dir.path())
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
