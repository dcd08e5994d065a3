# The gate and each group of the extended tier, as separate jobs. Changes and releases both need them.
name: suite
on: {workflow_call: {}}
permissions: {contents: read}

jobs:
  part:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix: {part: [gate, node, tools, platforms, release]}
    timeout-minutes: 90
    runs-on: ubuntu-24.04
    container: # the tests need Debian and root; it is privileged because the group `node` starts a Kubernetes node
      image: rust:1.95-bookworm
      options: --privileged --cgroupns=host
      volumes: ['/usr/local/lib/android:/unused/android', '/usr/local/.ghcup:/unused/haskell']
    env:
      CARGO_INCREMENTAL: 0
      CACHED: |
        /usr/local/cargo/registry
        target/*
        !target/e2e
        !target/test-logs
    steps:
    # GitHub promises 14 GB. The container, packages, crates and debug builds take up to 10 GB in each job, and the job's own part an
    # estimated 3 to 12 GB more. This frees about 14 GB.
    - name: Delete the runner's Android and Haskell toolchains
      if: runner.environment == 'github-hosted'
      run: find /unused -mindepth 2 -delete
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false, fetch-depth: 0} # the previous release is built from the history
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with: {go-version: '1.26', cache: false} # the Go binaries are cached as part of target/
    - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
      with: {node-version: 22}
    - id: cache
      uses: actions/cache/restore@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        path: ${{ env.CACHED }}
        key: ${{ matrix.part }}-1.95-${{ hashFiles('Cargo.lock', 'tests/setup', 'tests/releases.txt', 'tests/install/*', 'tests/components/*/go.sum', 'tests/components/*/package-lock.json', 'tests/components/*/requirements.txt') }}
        restore-keys: ${{ matrix.part }}-1.95-
    - if: matrix.part == 'gate'
      run: rustup component add clippy rustfmt && apt-get update && apt-get install -y --no-install-recommends python3-pip
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with: {init-shell: none}
    - run: ${{ matrix.part == 'gate' && '.ci/run gate' || format('make test-extended G={0}', matrix.part) }}
      timeout-minutes: 75 # leaves time to save the cache
    - if: ${{ !cancelled() && steps.cache.outputs.cache-hit != 'true' }}
      uses: actions/cache/save@55cc8345863c7cc4c66a329aec7e433d2d1c52a9 # v6.1.0
      with:
        path: ${{ env.CACHED }}
        # A cache cannot be replaced, so one that may be incomplete gets a key of its own.
        key: ${{ steps.cache.outputs.cache-primary-key }}${{ job.status != 'success' && format('-{0}-{1}', github.run_id, github.run_attempt) || '' }}
    - if: failure()
      uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        name: logs-${{ matrix.part }}
        path: |
          target/test-logs
          target/e2e/**/*.log
