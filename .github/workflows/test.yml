# The steps of .ci/run as parallel jobs, the README's two commands on plain runners, and the
# plugin's unit tests on macOS and Windows.
name: test
on:
  push: {branches: [main]}
  pull_request:
permissions: {contents: read}
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
env: {CARGO_INCREMENTAL: 0}

jobs:
  linux:
    name: make ${{ matrix.step }}
    strategy:
      fail-fast: false
      matrix:
        include: # test-extended needs the full git history (depth 0) to build earlier releases
        - {step: lint, minutes: 30, depth: 1}
        - {step: e2e, minutes: 40, depth: 1}
        - {step: test-extended, minutes: 90, depth: 0}
    timeout-minutes: ${{ matrix.minutes }}
    runs-on: ubuntu-24.04
    container: # the tests need Debian and root; it is privileged because test-extended starts a Kubernetes node
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host
    env: {GATEPASS_NO_SKIP: 1}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false, fetch-depth: '${{ matrix.depth }}'}
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with: {go-version: '1.26', cache: false} # the Go binaries are cached as part of target/
    - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
      with: {node-version: 22}
    - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        path: |
          /usr/local/cargo/registry
          target/*
          !target/e2e
          !target/test-logs
        key: ${{ matrix.step }}-1.95-${{ hashFiles('Cargo.lock', 'tests/setup', 'tests/releases.txt', 'tests/install/*', 'tests/components/*/go.sum', 'tests/components/*/package-lock.json', 'tests/components/*/requirements.txt') }}
        restore-keys: ${{ matrix.step }}-1.95-
    - if: matrix.step == 'lint'
      run: rustup component add clippy rustfmt && apt-get update && apt-get install -y --no-install-recommends python3-pip
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with: {init-shell: none}
    - run: make ${{ matrix.step }}
    - if: failure() && matrix.step != 'lint'
      uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        name: logs-${{ matrix.step }}
        path: |
          target/test-logs
          target/e2e/**/*.log

  first-run: # without root, a cache or any preparation
    strategy:
      fail-fast: false
      matrix: {system: [ubuntu-24.04, ubuntu-24.04-arm, macos-latest]}
    timeout-minutes: 40
    runs-on: ${{ matrix.system }}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - run: make demo
    - run: make test

  plugin:
    strategy:
      fail-fast: false
      matrix: {system: [macos-latest, windows-latest]}
    timeout-minutes: 40
    runs-on: ${{ matrix.system }}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - uses: actions/cache@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        path: |
          ~/.cargo/registry
          target
        key: plugin-${{ matrix.system }}-${{ hashFiles('Cargo.lock') }}
    - run: cargo test --locked -p kubectl-gatepass -p gatepass-client -p gatepass-ceremony -p gatepass-break-glass -p gatepass-escape -p gatepass-agent -p gatepass-http -p gatepass-terminal -p gatepass-text
      env: {AWS_LC_SYS_PREBUILT_NASM: 1} # the runner has no NASM
