# A tag such as v0.11.0 publishes the binaries, the issuer's image and the chart. Each binary is built on its target operating system.
# Nothing is published unless the gate and all four groups pass, the Linux packages pass `make test-release`, and the other plugins start.
name: release
on:
  push: {tags: ['v*']}
permissions: {contents: read}
defaults: {run: {shell: bash}}
env: {REPOSITORY: '${{ github.server_url }}/${{ github.repository }}'}

jobs:
  suite:
    uses: ./.github/workflows/suite.yml

  build:
    strategy:
      matrix:
        include: # the only list of platforms: deploy/release/pack packages every platform that was built
        - {platform: linux-amd64, system: ubuntu-24.04}
        - {platform: linux-arm64, system: ubuntu-24.04-arm}
        - {platform: darwin-amd64, system: macos-latest, target: x86_64-apple-darwin}
        - {platform: darwin-arm64, system: macos-latest, target: aarch64-apple-darwin}
        - {platform: windows-amd64, system: windows-latest, target: x86_64-pc-windows-msvc, suffix: .exe}
    runs-on: ${{ matrix.system }}
    # Linux binaries also depend on the C compiler and library, so they are built in an image that others can run.
    container: ${{ !matrix.target && 'rust:1.95.0-bookworm' || '' }}
    env: {RUSTUP_TOOLCHAIN: 1.95.0}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - name: Build plugin and issuer
      if: ${{ !matrix.target }}
      run: |
        grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml # fail if the tag does not match the version
        make release
        sha256sum target/dist/{gatepass-issuer,kubectl-gatepass}
    - name: Build the plugin
      if: matrix.target
      env:
        AWS_LC_SYS_PREBUILT_NASM: 1 # the runner has no NASM
        RUSTFLAGS: -C target-feature=+crt-static # so that Windows users need no Visual C++ Redistributable; ignored on macOS
      run: |
        rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --no-self-update --target ${{ matrix.target }}
        cargo build --locked --profile plugin --target ${{ matrix.target }} -p kubectl-gatepass
        mkdir target/dist
        mv target/${{ matrix.target }}/plugin/kubectl-gatepass${{ matrix.suffix }} target/dist/
        python deploy/release/notices ${{ matrix.target }} target/dist
    - name: Start the plugin
      if: matrix.target
      env: {PLATFORM: '${{ matrix.platform }}', PLUGIN: 'target/dist/kubectl-gatepass${{ matrix.suffix }}'}
      run: |
        if [ "$PLATFORM" = darwin-amd64 ] && ! arch -x86_64 /usr/bin/true; then
          echo "::warning::The plugin for $PLATFORM was not started, because this runner lacks Rosetta."
          exit
        fi
        "$PLUGIN" version | grep -F "${GITHUB_REF_NAME#v}"
    - name: Generate SBOMs
      if: matrix.platform == 'linux-amd64'
      run: |
        cargo install --locked cargo-cyclonedx@0.5.9
        cargo cyclonedx --format json --target all
        mv plugin/kubectl-gatepass.cdx.json issuer/gatepass-issuer.cdx.json target/dist/
        deploy/release/notices x86_64-unknown-linux-gnu target/dist # adds the libraries that are not crates
    - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with: {name: '${{ matrix.platform }}', path: target/dist}

  pack:
    needs: build
    runs-on: ubuntu-24.04
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      with: {pattern: '*-{amd64,arm64}', path: built} # not the suite's logs
    - run: deploy/release/pack built release
    - uses: actions/upload-artifact@bbbca2ddaa5d8feaa63e36b76fdaad77386f024f # v7.0.0
      with: {name: release, path: release}

  test:
    needs: pack
    strategy:
      matrix: {system: [ubuntu-24.04, ubuntu-24.04-arm]}
    timeout-minutes: 40
    runs-on: ${{ matrix.system }}
    container: # the tests need Debian, and mount file systems
      image: rust:1.95-bookworm
      options: --privileged
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - uses: actions/setup-go@b7ad1dad31e06c5925ef5d2fc7ad053ef454303e # v7.0.0
      with: {go-version: '1.26', cache: false}
    - uses: actions/setup-node@820762786026740c76f36085b0efc47a31fe5020 # v7.0.0
      with: {node-version: 22}
    - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      with: {name: release, path: release}
    - run: go install sigs.k8s.io/controller-runtime/tools/setup-envtest@release-0.22
    - run: make test-release RELEASE=release

  release:
    needs: [suite, test]
    runs-on: ubuntu-24.04
    permissions: {contents: write, packages: write, id-token: write, attestations: write}
    steps:
    - uses: actions/checkout@3d3c42e5aac5ba805825da76410c181273ba90b1 # v7.0.1
      with: {persist-credentials: false}
    - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      with: {pattern: linux-*, path: built}
    - uses: actions/download-artifact@3e5f45b2cfb9172054b4087a40e8e0b5a5461e7c # v8.0.1
      with: {name: release, path: release}
    - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
      with: {subject-path: release/*}
    - name: Publish the image and the chart
      id: publish
      env: {TOKEN: '${{ github.token }}'}
      run: |
        docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$TOKEN"
        deploy/release/publish built "ghcr.io/$GITHUB_REPOSITORY_OWNER" >>"$GITHUB_OUTPUT"
    - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
      with:
        subject-name: ${{ steps.publish.outputs.image }}
        subject-digest: ${{ steps.publish.outputs.image-digest }}
        push-to-registry: true
        create-storage-record: false
    - uses: actions/attest@1e69f48acb82d1966a394da916b4c1698aa569d6 # v4.2.2
      with:
        subject-name: ${{ steps.publish.outputs.chart }}
        subject-digest: ${{ steps.publish.outputs.chart-digest }}
        push-to-registry: true
        create-storage-record: false
    - run: gh release create "$GITHUB_REF_NAME" --verify-tag --generate-notes release/*
      env: {GH_TOKEN: '${{ github.token }}'}
