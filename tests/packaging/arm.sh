#!/usr/bin/env bash
# run.sh PROGRAM: runs a ketcd for 64-bit Arm under emulation, with each page size that Linux has there. The program is told that size, and
# its maps are aligned to it; the kernel is this machine's.
set -euo pipefail
# The commands of the README use the default ports, so they get a network of their own.
[ -n "${KETCD_TEST_ARM:-}" ] || KETCD_TEST_ARM=$(realpath "$1") exec unshare --map-root-user --net "$0"
ip link set lo up
readme=$(realpath "$(dirname "$0")/../../README.md")
work=$(mktemp -d)
broker=
trap '[ -z "$broker" ] || kill -KILL "$broker"; rm -rf "$work"' EXIT
cd "$work"

fail() { echo "FAILED with pages of $QEMU_PAGESIZE bytes: $*"; cat broker.log; exit 1; }

start() {
    ketcd dev >broker.log 2>&1 &
    broker=$!
    until ketcd cluster health >/dev/null 2>&1; do
        kill -0 "$broker" || { broker=; fail "the broker has ended"; }
        sleep 0.2
    done
}

kill_broker() {
    kill "-$1" "$broker"
    wait "$broker" 2>/dev/null || [ "$1" = KILL ] || fail "exit status $?"
    broker=
}

# Where the README expects the program. The processor has no SVE: QEMU checks those instructions against its own table of 4 KiB pages,
# which lacks the rest of the dynamic loader's last large page, and reports a fault in the thread-local variables that lie there.
mkdir -p target/release
# shellcheck disable=SC2016
printf '#!/bin/sh\nexec qemu-aarch64 -cpu neoverse-n1 -L /usr/aarch64-linux-gnu "$KETCD_TEST_ARM" "$@"\n' >target/release/ketcd
chmod +x target/release/ketcd
PATH=$work/target/release:$PATH

for QEMU_PAGESIZE in 4096 16384 65536; do
    export QEMU_PAGESIZE
    rm -rf ketcd-data
    start
    first_commands=$(sed -n '/^\$ export PATH/,/^```/s/^\$ //p' "$readme")
    bash -ec "$first_commands" >printed
    grep -qx hi printed || fail "the README's commands print: $(cat printed)"

    ketcd topic create numbers -p 1 -c segment.bytes=1048576 >/dev/null
    seq 200000 | ketcd topic produce numbers
    kill_broker KILL
    start
    seq 200001 200100 | ketcd topic produce numbers
    ketcd topic consume numbers --from start --exit-at-end | cmp - <(seq 200100) || fail "records differ after a kill"
    kill_broker TERM
    echo "ok: pages of $QEMU_PAGESIZE bytes"
done
