# The steps of .ci/run as parallel jobs, and the plugin's unit tests on macOS and Windows.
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
        - {step: test, minutes: 40, depth: 1}
        - {step: test-extended, minutes: 90, depth: 0}
    timeout-minutes: ${{ matrix.minutes }}
    runs-on: ubuntu-24.04
    container: # the tests need Debian and root; it is privileged because test-extended starts a Kubernetes node
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host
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
          ~/.local/share/kubebuilder-envtest
          target/*
          !target/e2e
          !target/test-logs
        key: ${{ matrix.step }}-1.95-${{ hashFiles('Cargo.lock', 'tests/setup', 'tests/*/go.sum', 'tests/*/package-lock.json', 'tests/*/requirements.txt') }}
        restore-keys: ${{ matrix.step }}-1.95-
    - if: matrix.step == 'lint'
      run: rustup component add clippy rustfmt && apt-get update && apt-get install -y --no-install-recommends python3-pip
    - if: matrix.step != 'lint'
      run: go install sigs.k8s.io/controller-runtime/tools/setup-envtest@release-0.22
    - run: make ${{ matrix.step }}
    - if: failure() && matrix.step != 'lint'
      uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        name: logs-${{ matrix.step }}
        path: |
          target/test-logs
          target/e2e/**/*.log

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
    - run: cargo test --locked -p kubectl-gatepass -p gatepass-break-glass -p gatepass-escape -p gatepass-agent -p gatepass-http
      env: {AWS_LC_SYS_PREBUILT_NASM: 1} # the runner has no NASM
