# Checks whose result can change without a commit.
name: scheduled
on:
  schedule: [{cron: '17 3 * * *'}]
  workflow_dispatch:
permissions: {contents: read}

jobs:
  advisories:
    timeout-minutes: 20
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
      with: {init-shell: none}
    - run: make advisories

  simulation:
    timeout-minutes: 100
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - run: SIMULATION_SEED=$(date +%s) cargo test --locked --profile bench -p gatepass-issuer --lib generated_histories -- --nocapture
      env: {SIMULATION_MINUTES: 60}

  fuzz:
    timeout-minutes: 180
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - run: make fuzz MINUTES=3
    - if: failure()
      uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with:
        name: fuzz-failures
        path: |
          target/fuzz/*.log
          target/fuzz/*-*
