#!/usr/bin/env bash
# Counts the brokers' instructions, allocations and system calls for a request, with callgrind. Unlike times, these counts hardly depend
# on what else the machine does. The kernel's instructions are left out. The brokers' periodic work and the client's first requests
# for metadata are included, and they grow with the partitions.
# The profiles stay in target/bench-instructions: `callgrind_annotate target/bench-instructions/produce-3.1`.
# `benches/instructions.sh BINARY` measures another release build of ketcd.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../tests/setup/lib.sh"
cd "$repository" || exit

[ $# -gt 0 ] || cargo build --release --locked
program=${1:-target/release/ketcd}
results=$PWD/target/bench-instructions
rm -rf "$results"
mkdir -p "$results"

# start ARGUMENTS: starts `ketcd dev`; sets `address`, and `brokers` to the ids of their processes. A broker serves small requests on one
# thread, but under valgrind it would seem busy and spread them. So it gets only one data thread.
start() {
    : >"$results/broker.out"
    valgrind --tool=callgrind --instr-atstart=no --trace-children=yes --fair-sched=yes --collect-systime=yes --compress-strings=no \
        --callgrind-out-file="$results/profile.%p" \
        "$program" dev --data "$results/data" --set etcd.session.ttl=5m --set data.threads=1 "$@" \
        >"$results/broker.out" 2>&1 &
    pid=$!
    trap stop EXIT
    wait_until_ready $pid "$results/broker.out"
    address=$(awk '$1 == "kafka" { print $2 } $1 == "node" && $2 == 1 { print $3 }' "$results/broker.out")
    mapfile -t brokers < <(pgrep --parent $pid || echo $pid)
}

stop() {
    trap - EXIT
    kill "$pid"
    wait "$pid" || true
    rm -rf "$results/data" "$results"/profile.*
}

# Runs a command, and prints its messages only if it fails.
quietly() { "$@" 2>"$results/messages" || fail "$*: $(cat "$results/messages")"; }

# counted NAME COMMAND: runs the command and keeps the profile of each broker meanwhile as NAME.NUMBER.
counted() {
    local name=$1 broker number=0
    shift
    callgrind_control -i on "${brokers[@]}" &>/dev/null
    "$@"
    callgrind_control -i off "${brokers[@]}" &>/dev/null
    callgrind_control -d "${brokers[@]}" &>/dev/null

    for broker in "${brokers[@]}"; do
        number=$((number + 1))
        mv "$results/profile.$broker".* "$results/$name.$number"
    done
}

# row TITLE REQUESTS PROFILE...: prints the counts of the profiles, divided by the number of requests. Only under valgrind does a
# reading of the clock need a system call, so these calls have a column of their own.
row() {
    awk -v title="$1" -v requests="$2" '
        sub(/^cfn=/, "") { called = $0 }
        sub(/^calls=/, "") {
            if (called ~ /::__rust_(alloc|alloc_zeroed|realloc)$/) allocations += $1
            if (called ~ /^clock_gettime@|::clock_gettime_via_syscall$/) clock_readings += $1
        }
        $1 == "totals:" { instructions += $2; system_calls += $3 }
        END {
            printf "| %s | %d | %.1f ", title, instructions / requests, allocations / requests
            printf "| %.1f | %.1f |\n", (system_calls - clock_readings) / requests, clock_readings / requests
        }
    ' "${@:3}"
}

# produce NAME RECORDS_PER_REQUEST ARGUMENTS: writes to the first partition of a new topic; sets `requests`. Only the second run is
# counted, when the topic's files exist.
produce() {
    local name=$1 records=$2
    shift 2
    local command=(quietly "$program" perf produce -b "$address" --topic "$name" --timeout 2m --warmup 0s -o json "$@" --records)
    "${command[@]}" $((records * 200)) >"$results/$name.json"
    counted "$name" "${command[@]}" $((records * 2000)) >"$results/$name.json"
    requests=$(sed -n 's/.*"requests": *\([0-9]*\).*/\1/p' "$results/$name.json" | head -1)
}

# fetch NAME TITLE PARTITIONS RECORDS REQUESTS session|no-session: the records are in the middle partition.
fetch() {
    local name=$1 title=$2 partitions=$3 records=$4 requests=$5 mode=$6 id
    quietly "$program" topic create "$name" -p "$partitions" -b "$address" --timeout 2m >/dev/null
    seq "$records" | quietly "$program" topic produce "$name" -p $((partitions / 2)) -b "$address" >/dev/null
    id=$("$program" topic describe "$name" -b "$address" -o json | sed -n 's/.*"id": *"\([^"]*\)".*/\1/p' | head -1)

    python3 benches/fetches.py "$address" "$id" "$partitions" 2 "$mode"
    counted "$name" python3 benches/fetches.py "$address" "$id" "$partitions" "$requests" "$mode"
    row "$title" "$requests" "$results/$name.1"
}

# replicate PARTITIONS: each record is committed before the next one is sent, so each follower fetches it alone.
replicate() {
    local name=replicated-$1 profiles
    produce "$name" 1 --record-size 100 --batch-bytes 1 -p "$1" -r 3 --acks all --inflight 1

    # The leader is the broker with the most instructions.
    mapfile -t profiles < <(awk '$1 == "totals:" { print $2, FILENAME }' "$results/$name".[0-9] | sort -rn | cut -d ' ' -f 2-)
    row "the leader: a Produce and the fetches of two followers, $1 partitions" "$requests" "${profiles[0]}"
    row "a follower: its fetch and its append, $1 partitions" $((2 * requests)) "${profiles[@]:1}"
}

printf '| request | instructions | allocations | system calls | readings of the clock |\n|---|---|---|---|---|\n'
start --port 0
produce small 148 --record-size 100 --batch-bytes 16384
row 'Produce of 148 records of 100 B' "$requests" "$results/small.1"
produce large 259 --record-size 1000
row 'Produce of 259 records of 1 KB' "$requests" "$results/large.1"
stop

for partitions in 3 100 1000; do
    start --port 0
    produce "produce-$partitions" 1 --record-size 100 --batch-bytes 1 -p $partitions
    row "Produce of one record of 100 B, $partitions partitions" "$requests" "$results/produce-$partitions.1"
    fetch "session-$partitions" "Fetch of one record in a session, $partitions partitions" $partitions 1 10000 session
    fetch "no-session-$partitions" "Fetch of one record without a session, $partitions partitions" $partitions 1 1000 no-session
    fetch "wait-$partitions" "Fetch without a session that waits in vain, $partitions partitions" $partitions 0 1000 no-session
    stop

    start --port 29092 --nodes 3
    replicate $partitions
    stop
done
