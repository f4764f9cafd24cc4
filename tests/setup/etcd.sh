#!/usr/bin/env bash
# Installs the etcd servers for the tests, and prints their paths. `etcd.sh debian` installs only the first.
#
#   debian  etcd-server and etcd-client of the distribution (3.4.x on Debian 12: the oldest version that is tested)
#   current etcd, etcdctl and etcdutl 3.7.3, built from their Go modules into $KETCD_PEERS/etcd-3.7.3/
#
# Idempotent. If a server cannot be installed (no root, no Go), the script prints the command to run and returns 1; the
# tests of that server are then skipped.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
take_turns etcd

version=3.7.3
current="$peers/etcd-$version"
missing=0

install_debian() {
  [ -x /usr/bin/etcd ] && [ -x /usr/bin/etcdctl ] && return 0
  if ! command -v apt-get >/dev/null; then
    echo "etcd.sh: apt-get not found: install your distribution's etcd 3.4 manually (optional)" >&2
    return 1
  fi
  if [ "$(id -u)" != 0 ] && ! sudo -n true 2>/dev/null; then
    echo "etcd.sh: not root. Run: sudo apt-get install -y etcd-server etcd-client" >&2
    return 1
  fi
  # The package starts a service when it is installed. `policy-rc.d` prevents that, and the service is disabled
  # afterwards, so that no server uses the default port, also after a reboot.
  local policy=/usr/sbin/policy-rc.d made_policy=0
  if [ ! -e "$policy" ]; then
    printf '#!/bin/sh\nexit 101\n' | as_root tee "$policy" >/dev/null
    as_root chmod 755 "$policy"
    made_policy=1
  fi
  local status=0
  apt_install --no-install-recommends etcd-server etcd-client >&2 || status=$?
  [ "$made_policy" = 1 ] && as_root rm -f "$policy"
  if [ -d /run/systemd/system ]; then
    as_root systemctl disable --now etcd.service >&2 || true
  fi
  return "$status"
}

build_current() {
  [ -x "$current/etcd" ] && [ -x "$current/etcdctl" ] && [ -x "$current/etcdutl" ] && return 0
  if ! command -v go >/dev/null; then
    echo "etcd.sh: Go not found: etcd $version is not built, its tests are skipped (Go 1.27 or later is needed)" >&2
    return 1
  fi
  mkdir -p "$peers"
  local work
  work="$(mktemp -d "$peers/.etcd-build.XXXXXX")"
  echo "etcd.sh: building etcd $version (about 2 minutes, once)" >&2
  # A separate module, because `go install` rejects the server's module for its `replace` lines.
  if (
    cd "$work"
    export GO111MODULE=on GOFLAGS=-mod=mod
    renice 19 $BASHPID >/dev/null
    go mod init ketcd.invalid/peers
    go get -tool "go.etcd.io/etcd/server/v3@v$version" "go.etcd.io/etcd/etcdctl/v3@v$version" "go.etcd.io/etcd/etcdutl/v3@v$version"
    go_build -o out/etcd go.etcd.io/etcd/server/v3
    go_build -o out/etcdctl go.etcd.io/etcd/etcdctl/v3
    go_build -o out/etcdutl go.etcd.io/etcd/etcdutl/v3
  ) >&2; then
    # One rename at the end: an interrupted build leaves no half-installed server.
    rm -rf "$current"
    mv "$work/out" "$current"
    rm -rf "$work"
  else
    rm -rf "$work"
    echo "etcd.sh: etcd $version could not be built" >&2
    return 1
  fi
}

install_debian || missing=1
[ "${1:-}" = debian ] || build_current || missing=1

if [ -x /usr/bin/etcd ]; then
  echo "etcd debian  /usr/bin/etcd ($(/usr/bin/etcd --version | sed -n '1s/.*: //p'))"
fi
if [ -x "$current/etcd" ]; then
  echo "etcd $version  $current/etcd"
  echo "etcdctl $version  $current/etcdctl"
fi
exit "$missing"
