# shellcheck shell=bash
# Functions for the scripts in this folder, which source this file. Peers are the programs that the tests use.
# Every script is idempotent and prints one line if everything is installed.
set -euo pipefail

repository=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
peers=${KETCD_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/ketcd-peers}
mkdir -p "$peers"

say() { printf 'setup: %s\n' "$*"; }
die() { printf 'setup: %s\n' "$*" >&2; exit 1; }
fail() { echo "FAILED: $*" >&2; exit 1; }
has() { command -v "$1" >/dev/null 2>&1; }
# The scheduler of tests/simulation is written for one system.
has_simulation() { [ "$(uname -sm)" = "Linux x86_64" ]; }

# wait_until_ready PID FILE: waits until the `ketcd dev` that prints to this file serves clients.
wait_until_ready() {
    timeout 120 grep -q '^ready' <(tail -f --pid="$1" -n +1 "$2") || fail "the broker is not ready: $(cat "$2")"
}

# Takes the lock of a peer, so that parallel `make` runs do not install it at the same time.
take_turns() {
    has flock || return 0
    exec 9>"$peers/.$1.lock"
    flock 9
}

# The hash of an installation's inputs: it is repeated only if they change.
inputs_hash() { cat "$@" | sha256sum | cut -d' ' -f1; }
is_installed() { [ "$(cat "$peers/$1/.installed" 2>/dev/null)" = "$2" ]; }
mark_installed() { printf '%s\n' "$2" >"$peers/$1/.installed"; }

# Exits without an error if a toolchain is missing: the tests then skip that client and report it. With KETCD_NO_SKIPS
# a skipped test fails.
need_or_leave() {
    local peer=$1 tool=$2 what=$3
    if ! has "$tool"; then
        say "$peer: $what not found, its tests will be skipped"
        exit 0
    fi
}

# Runs a command as root, or with sudo if that needs no password; otherwise fails.
as_root() {
    if [ "$(id -u)" = 0 ]; then "$@"; else has sudo && sudo -n "$@"; fi
}

# Runs apt-get as root, and waits up to KETCD_APT_WAIT seconds for its locks. apt's own DPkg::Lock::Timeout covers neither the lock of the
# lists nor that of the downloads. Only errors and the notice of a wait are printed, the latter to standard output.
apt_get() {
    local errors lock told='' end=$((SECONDS + ${KETCD_APT_WAIT:-900}))
    until errors=$(as_root env LC_ALL=C DEBIAN_FRONTEND=noninteractive apt-get -y -qq "$@" 2>&1 >/dev/null); do
        if ! lock=$(grep -m 1 '^E: Could not get lock' <<<"$errors") || [ $SECONDS -ge $end ]; then
            printf '%s\n' "$errors" >&2
            return 1
        fi
        [ -n "$told" ] || say "waiting for apt: ${lock#E: }"
        told=1
        sleep 1
    done
}

# Installs Debian packages.
apt_install() {
    has apt-get && as_root true 2>/dev/null || return 1
    say "installing $* from Debian's packages"
    (
        # The tools of the tests are installed while the build runs. An update must not replace the lists while another script reads them.
        take_turns apt
        apt_get install "$@" 2>/dev/null || { apt_get update && apt_get install "$@"; }
    )
}

# need_package PROGRAM PACKAGE: installs the Debian package if the program is missing, or exits.
need_package() { has "$1" || apt_install --no-install-recommends "$2" || die "$1 not found: install the package $2"; }

# conda_install PEER PACKAGE...: installs packages of conda-forge into the folder of the peer, unless they are there.
conda_install() {
    local peer=$1
    shift
    is_installed "$peer" "$*" && return
    has micromamba || return 1
    say "$peer: installing $* from conda-forge"
    rm -rf "${peers:?}/$peer"
    micromamba create --quiet --yes --prefix "$peers/$peer" --override-channels --channel conda-forge "$@" && mark_installed "$peer" "$*"
}

# Builds a static Go program. Without debug information and inlining that takes about half the time; the standard library, which does most
# of the work at run time, keeps its inlining. git is not asked for a version, because it refuses a checkout of another user.
go_build() {
    CGO_ENABLED=0 go build -trimpath -buildvcs=false -ldflags='-s -w' -gcflags='all=-dwarf=false -l' -gcflags='std=-dwarf=false' "$@"
}

# npm_install PEER FOLDER: installs what the package-lock.json in that folder of the repository names.
npm_install() {
    local peer=$1 from=$repository/$2 hash
    need_or_leave "$peer" node "Node.js"
    need_or_leave "$peer" npm "npm"
    take_turns "$peer"
    hash=$(inputs_hash "$from/package.json" "$from/package-lock.json")
    is_installed "$peer" "$hash" && { say "$peer: ready"; return; }
    say "$peer: installing the packages of $2"
    rm -rf "${peers:?}/$peer"
    mkdir -p "$peers/$peer"
    cp "$from/package.json" "$from/package-lock.json" "$from/.npmrc" "$peers/$peer/"
    (cd "$peers/$peer" && npm ci --silent --ignore-scripts --no-audit --no-fund)
    mark_installed "$peer" "$hash"
}

# apt_program PACKAGE PROGRAM FOLDER: extracts one program from a package, without installing the package.
apt_program() {
    local work status=0
    has apt-get || return 1
    work=$(mktemp -d "$peers/.apt.XXXXXX")
    (
        take_turns apt
        cd "$work"
        apt-get download -qq "$1" >/dev/null 2>&1 || { apt_get update && apt-get download -qq "$1" >/dev/null; } 2>/dev/null
        dpkg-deb -x "$1"_*.deb . && mv "usr/bin/$2" "$3/"
    ) || status=1
    rm -rf "$work"
    return $status
}
