#!/usr/bin/env bash
# Tests that `apt_get` waits for each lock of the real apt. apt gets an empty folder as its root, so the machine is not changed.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
mkdir -p etc/apt/{apt.conf.d,preferences.d,sources.list.d} var/lib/{dpkg,apt/lists/partial} var/cache/apt/archives/partial
touch var/lib/dpkg/status
printf 'Dir "%s";\nDir::State::status "%s";\n' "$work" "$work/var/lib/dpkg/status" >apt.conf
export APT_CONFIG=$work/apt.conf KETCD_APT_WAIT=60
as_root() { "$@"; }
fail() { echo "FAILED: apt_get $*"; exit 1; }

# waits_for LOCK ARGUMENT...
waits_for() {
    local lock=$1 holder release notice
    shift
    # apt uses the locks of fcntl, which flock(1) does not take.
    coproc python3 -c 'import fcntl, sys; file = open(sys.argv[1], "w"); fcntl.lockf(file, fcntl.LOCK_EX); print(flush=True); input()' "$lock"
    holder=$!
    exec {release}>&"${COPROC[1]}"
    read -r -u "${COPROC[0]}"
    ! KETCD_APT_WAIT=0 apt_get "$@" 2>errors || fail "$* ignores $lock"
    grep -qF "$lock" errors || fail "$* gives up without naming $lock"
    apt_get "$@" | { read -r notice; echo >&"$release"; [[ $notice = *"$lock"* ]]; } || fail "$* does not wait for $lock"
    wait "$holder"
}

waits_for var/lib/apt/lists/lock update
waits_for var/lib/dpkg/lock-frontend install
waits_for var/lib/dpkg/lock install
waits_for var/cache/apt/archives/lock install
! apt_get install no-such-package >printed 2>errors || fail "hides an error"
[[ -s errors && ! -s printed ]] || fail "takes another error for a lock"
echo "ok: the set-up waits for apt's locks"
