# All tests on Linux, and the plugin's own on the other systems that people have.
name: test
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}

jobs:
  linux:
    runs-on: ubuntu-24.04
    container: # Debian and root, as .ci/run wants it; the tests start a Kubernetes node
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false, fetch-depth: 0} # the tests build the first release, too
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with: {go-version: '1.26', cache-dependency-path: tests/*/go.sum}
    - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
      with: {node-version: 22}
    - run: rustup component add clippy rustfmt
    - run: .ci/run

  plugin:
    strategy:
      fail-fast: false
      matrix: {system: [macos-latest, windows-latest]}
    runs-on: ${{ matrix.system }}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - run: cargo test --locked -p kubectl-gatepass -p gatepass-break-glass -p gatepass-escape
      env: {AWS_LC_SYS_PREBUILT_NASM: 1} # the runner has no NASM
