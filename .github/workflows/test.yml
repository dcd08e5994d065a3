# The gate and the groups of .ci/run, the README's two commands on plain runners, and the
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
    uses: ./.github/workflows/suite.yml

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
    - run: cargo test --locked -p kubectl-gatepass -p gatepass-client -p gatepass-ceremony -p gatepass-break-glass -p gatepass-escape -p gatepass-agent -p gatepass-algorithm -p gatepass-http -p gatepass-terminal -p gatepass-text
      env: {AWS_LC_SYS_PREBUILT_NASM: 1} # the runner has no NASM
