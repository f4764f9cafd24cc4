#!/usr/bin/env bash
# artifacts.sh FOLDER: installs the archive and the wheel of `make release-program` outside of the checkout, and tries both.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../../setup/lib.sh"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$repository/Cargo.toml")
artifacts=$(realpath "$1")
need_package ip iproute2
need_package dnsmasq dnsmasq-base
need_package strace strace
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"

python3 -c 'import ensurepip' 2>/dev/null || apt_install python3-venv
python3 -m venv venv
venv/bin/pip install --quiet --no-index --find-links "$artifacts" "ketcd==$version"
"$repository/tests/packaging/packages/try.sh" venv/bin/ketcd

mkdir -p root/{etc,tmp}
tar -xf "$artifacts/ketcd-$version-linux-$(uname -m).tar.gz" -C root
"$repository/tests/packaging/packages/try.sh" root/ketcd

# A system call for each reading of the clock makes small requests a quarter slower. On a machine that has no clock in its vDSO, date makes
# one too. The processor time of a thread always needs one.
calls_for_clock() {
    strace --follow-forks --trace clock_gettime --output calls "$@" >/dev/null
    awk '/CLOCK_(BOOTTIME|MONOTONIC|REALTIME)/ { calls++ } END { print calls + 0 }' calls
}
calls=$(echo hi | calls_for_clock root/ketcd dev -- root/ketcd topic produce t)
if [ "$calls" != 0 ] && [ "$(calls_for_clock date)" = 0 ]; then
    fail "the program has read the clock with $calls system calls"
fi
echo "ok: the program reads the clock as the programs of this machine do"

# This root has no libraries. A lookup that obeyed its nsswitch.conf would end at the module that is missing.
echo 'hosts: mdns4_minimal [UNAVAIL=return] files dns' >root/etc/nsswitch.conf
echo '127.0.0.1 in-file.test' >root/etc/hosts
echo 'nameserver 127.0.0.1' >root/etc/resolv.conf
consumed=$(TMPDIR=/tmp unshare --map-root-user --net --pid --fork sh -ec '
    ip link set lo up
    dnsmasq --no-daemon --conf-file --no-resolv --local=/test/ --host-record=in-dns.test,127.0.0.1 2>/dev/null &
    echo hi | chroot root /ketcd dev --data data --port 9092 -- /ketcd topic produce t -b in-file.test:9092
    timeout 120 sh -c "until ss -lnu | grep -q :53; do sleep 0.1; done"
    chroot root /ketcd dev --data data --port 9092 -- /ketcd topic consume t --from start -n 1 -b in-dns.test:9092')
[ "$consumed" = hi ] || fail "in a root without libraries, the consumer has read '$consumed'"
echo "ok: the program runs and finds hosts in a root without libraries"
