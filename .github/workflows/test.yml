# Runs what each change must pass; at night, by hand and for a release, all tests.
name: test
on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
  workflow_call:
permissions:
  contents: read
concurrency:
  group: test-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true
jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The set-up installs Debian's packages. Network namespaces, loop devices and control groups need the privileges.
    container:
      image: rust:1.100-bookworm
      # In a namespace of its own, a new control group could not limit memory.
      options: --privileged --init --cgroupns=host
    env:
      KETCD_PEERS: /var/cache/ketcd-peers
      # A workflow that is called sees the event of its caller: for a release, the push of a tag.
      SCOPE: ${{ (github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch')) && 'change' || 'all' }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 25
      # It reads the version in .python-version.
      - uses: actions/setup-python@v5
      # The set-up takes MinIO, cargo-deny, actionlint and ShellCheck from conda-forge.
      - uses: mamba-org/setup-micromamba@v2
        with:
          micromamba-binary-path: /usr/local/bin/micromamba
          init-shell: none
      - name: Install the other toolchains, and the commands that tests and documents use
        shell: bash
        run: |
          rustup component add clippy rustfmt
          . tests/setup/lib.sh
          apt_install maven iproute2 e2fsprogs jq openssl procps
      # A container sees only the loop devices that existed when it started.
      - name: Create loop devices
        run: for n in $(seq 0 63); do [ -e "/dev/loop$n" ] || mknod "/dev/loop$n" b 7 "$n"; done
      - uses: actions/cache@v4
        with:
          path: /var/cache/ketcd-peers
          key: peers-${{ env.SCOPE }}-${{ hashFiles('tests/setup/*', 'tests/**/pom.xml', 'tests/**/go.sum', 'tests/**/package-lock.json', 'tests/**/requirements.txt') }}
      - uses: Swatinem/rust-cache@v2
        with:
          cache-on-failure: true
      - if: env.SCOPE == 'change'
        run: .ci/run
      - if: env.SCOPE == 'all'
        run: make test-all
  # The test programs need Linux, so this tries only the program itself.
  macos:
    runs-on: macos-15
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - run: brew install protobuf && rustup default 1.100
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked
      - run: tests/packaging/packages/try.sh target/debug/ketcd
