//! Installs the packages that `deploy/release/pack` builds, as users would.

use std::fs;
use std::process::Command;

use harness::system::panics::CheckedOutput as _;
use harness::system::paths::{binary, control_plane, krew, root};
use harness::system::process::{ManagedProcess, StopSignal, combined_output, until};
use harness::system::test_dirs::TestDirs;
use serde_json::Value;

static DIRS: TestDirs = TestDirs::new("packages");

const SCRIPT: &str = r#"
  host_platform=linux-$(dpkg --print-architecture)
  # The plugin for this machine is the real one, without its debug information. The other files are
  # placeholders.
  mkdir -p bin site/releases/download built/{linux-{amd64,arm64},darwin-{amd64,arm64},windows-amd64}
  for platform in $(ls built); do
    echo "for $platform" >built/$platform/kubectl-gatepass
    echo "notices for $platform" >built/$platform/THIRD-PARTY-NOTICES.txt
  done
  mv built/windows-amd64/kubectl-gatepass{,.exe}
  echo placeholder | tee built/linux-amd64/gatepass-issuer{,.cdx.json}
  strip -o built/$host_platform/kubectl-gatepass "$PLUGIN"
  release=$PWD/site/releases/download/v$VERSION
  "$ROOT/tests/scripts/unprivileged" deploy/release/pack built release
  mv release "$release"

  # Check the issuer's archive and SBOM, and that every file has a checksum.
  tar -xzOf "$release/gatepass-issuer-linux-amd64.tar.gz" gatepass-issuer |
    cmp - built/linux-amd64/gatepass-issuer
  tar -xzOf "$release/gatepass-issuer-linux-amd64.tar.gz" THIRD-PARTY-NOTICES.txt |
    grep 'notices for linux-amd64'
  cmp "$release/gatepass-issuer.cdx.json" built/linux-amd64/gatepass-issuer.cdx.json
  (cd "$release" && sha256sum --check --strict checksums.txt)
  [ $(wc -l <"$release/checksums.txt") = $(ls --ignore=checksums.txt "$release" | wc -l) ]

  # Install with krew for every platform. Set TMPDIR, because with KREW_OS=windows, krew cannot move
  # files between file systems.
  ln -s "$KREW" bin/kubectl-krew
  for platform in $(ls built); do
    TMPDIR=$PWD KREW_ROOT=$PWD/krew/$platform KREW_OS=${platform%-*} KREW_ARCH=${platform#*-} \
      kubectl krew install --no-update-index \
        --manifest-url="$REPOSITORY/releases/download/v$VERSION/gatepass.yaml"
    cmp krew/$platform/bin/* built/$platform/kubectl-gatepass*
    cmp {krew/$platform/store/gatepass/v$VERSION,built/$platform}/THIRD-PARTY-NOTICES.txt
  done
  [ "$(PATH=$PWD/krew/$host_platform/bin:$PATH kubectl gatepass version)" = "kubectl-gatepass $VERSION" ]

  # Install with dpkg into a separate root directory.
  mkdir -p debian/var/lib/dpkg/{info,updates}
  touch debian/var/lib/dpkg/status
  dpkg --root=debian --force-not-root --path-include='/usr/share/doc/*' \
    --install "$release/kubectl-gatepass-$host_platform.deb"
  cmp {debian/usr/share/doc/kubectl-gatepass,built/$host_platform}/THIRD-PARTY-NOTICES.txt
  [ "$(debian/usr/bin/kubectl-gatepass version)" = "kubectl-gatepass $VERSION" ]

  # Check shell completion with the Debian package, the archive, and the symlink that the
  # documentation describes for krew.
  completions() { PATH=$PWD/$bin_dir:$PATH kubectl __complete gatepass "$@" | cut -f 1 | xargs; }
  export KUBECONFIG=$PWD/kubeconfig
  for context in prod me@stage 'p$(id)'; do kubectl config set-context "$context"; done
  mkdir unpacked
  tar -C unpacked -xzf "$release/kubectl-gatepass-$host_platform.tar.gz"
  ln -s kubectl-gatepass krew/$host_platform/bin/kubectl_complete-gatepass
  for bin_dir in debian/usr/bin unpacked krew/$host_platform/bin; do
    [ "$(completions log)" = 'login logout :0' ]
  done
  [ "$(completions break-glass cl)" = 'close :0' ]
  [ "$(completions sudo --re)" = '--reason :0' ]
  [ "$(completions status -o '')" = 'text json yaml :0' ]
  [ "$(completions lend --context '')" = 'me@stage prod :0' ]
  [ "$(completions revoke --context=p)" = 'prod :0' ]
  [ "$(completions login --issuer-ca /)" = :0 ]
  [ "$(completions login '')" = :0 ]
  [ "$(completions ssh --profile -x --conf)" = '--confirm :0' ]
  python3 -m zipfile -l "$release/kubectl-gatepass-windows-amd64.zip" |
    grep '^kubectl_complete-gatepass.exe '

  # Load the formula with a stub of Homebrew's Formula class, which prints each archive's checksum
  # and name.
  cat >homebrew.rb <<'END'
    class Formula
      def self.method_missing(name, value = nil)
        @file = File.basename(value) if name == :url
        puts value + '  ' + @file if name == :sha256
        yield if block_given?
      end
    end
    load ARGV[0]
END
  ruby homebrew.rb "$release/kubectl-gatepass.rb" >homebrew.sums
  [ $(wc -l <homebrew.sums) = 4 ]
  cd "$release"
  sha256sum --check --strict "$OLDPWD/homebrew.sums"
"#;

#[test]
#[ignore = "release: needs krew and Ruby"]
fn release_packages_install() {
    let dir = DIRS.dir("release");
    let log = dir.join("server.log");
    let mut server = Command::new("python3");
    server.args([
        "-um",
        "http.server",
        "--bind=127.0.0.1",
        "--directory=site",
        "0",
    ]);
    server.current_dir(&dir);
    let _server = ManagedProcess::spawn("http.server", &server, &log, None, StopSignal::Kill);
    let address = until("the server has an address", || {
        let log = fs::read_to_string(&log).ok()?;
        Some(log.split_once('(')?.1.split_once("/)")?.0.to_owned())
    });

    let kubectl = control_plane("kubectl");
    let kubectl_dir = kubectl.parent().expect("a directory").display();
    let path = format!(
        "{}/bin:{kubectl_dir}:/usr/sbin:/usr/bin:/sbin:/bin",
        dir.display()
    );
    let mut bash = Command::new("bash");
    bash.args(["-euxo", "pipefail", "-c", SCRIPT])
        .current_dir(&dir);
    bash.env("PATH", path).env("REPOSITORY", address);
    bash.env("ROOT", root())
        .env("VERSION", env!("CARGO_PKG_VERSION"));
    bash.env("PLUGIN", binary("kubectl-gatepass"))
        .env("KREW", krew());
    let output = bash.checked_output();
    assert!(output.status.success(), "{}", combined_output(&output));
}

#[test]
#[ignore = "release: needs glibc's license files"]
fn notices_cover_crates_and_c_libraries() {
    let dir = DIRS.dir("notices");
    let sbom = dir.join("kubectl-gatepass.cdx.json");
    fs::write(dir.join("kubectl-gatepass"), "").expect("the test directory is writable");
    fs::write(&sbom, r#"{"components": [{"name": "rustls"}]}"#)
        .expect("the test directory is writable");

    // A second run must not add anything twice.
    for _ in 0..2 {
        let mut script = Command::new(root().join("deploy/release/notices"));
        script.arg("x86_64-unknown-linux-gnu").arg(&dir);
        let output = script.checked_output();
        assert!(output.status.success(), "{}", combined_output(&output));
    }

    let notices =
        fs::read_to_string(dir.join("THIRD-PARTY-NOTICES.txt")).expect("the notices exist");
    for text in [
        "\nrustls ",
        "GNU LESSER GENERAL PUBLIC",
        "Academic Free License",
    ] {
        assert!(notices.contains(text), "{text} is missing");
    }
    assert!(!notices.contains("\nproptest "), "only tests use proptest");

    let sbom: Value =
        serde_json::from_slice(&fs::read(sbom).expect("the SBOM exists")).expect("JSON");
    let components = sbom["components"].as_array().expect("a list");
    let names: Vec<_> = components
        .iter()
        .map(|component| &component["name"])
        .collect();
    assert_eq!(names, ["rustls", "rust-std", "glibc", "dbus"]);
}
