#!/usr/bin/env bash
# Counts the brokers' instructions per request with callgrind. Unlike times they do not depend on what else the machine does. The
# kernel's are not included. The profiles stay in target/bench-instructions: `callgrind_annotate target/bench-instructions/requests.1`.
# `benches/instructions.sh BINARY` counts those of another ketcd.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../tests/setup/lib.sh"
cd "$repository" || exit

[ $# -gt 0 ] || cargo build --release --locked
program=${1:-target/release/ketcd}
results=$PWD/target/bench-instructions
rm -rf "$results"
mkdir -p "$results"

# start ARGUMENTS: starts `ketcd dev`; sets `address`, and `brokers` to the ids of their processes.
start() {
    : >"$results/broker.out"
    valgrind --tool=callgrind --instr-atstart=no --trace-children=yes --fair-sched=yes --callgrind-out-file="$results/profile.%p" \
        "$program" dev --data "$results/data" --set etcd.session.ttl=5m "$@" >"$results/broker.out" 2>&1 &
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

# counted NAME COMMAND: runs the command and keeps the profiles of the brokers meanwhile; sets `instructions`.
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
    instructions=$(awk '$1 == "totals:" { sum += $2 } END { printf "%.0f", sum }' "$results/$name".[0-9])
}

# produce NAME TITLE RECORDS_PER_REQUEST ARGUMENTS: the second run is counted, when the topic's files exist.
produce() {
    local name=$1 title=$2 records=$3 requests
    shift 3
    local command=(quietly "$program" perf produce -b "$address" --topic "$name" --warmup 0s -o json "$@" --records)
    "${command[@]}" $((records * 200)) >"$results/$name.json"
    counted "$name" "${command[@]}" $((records * 2000)) >"$results/$name.json"
    requests=$(sed -n 's/.*"requests": *\([0-9]*\).*/\1/p' "$results/$name.json" | head -1)
    printf '| %s | %s |\n' "$title" $((instructions / requests))
}

# fetch NAME TITLE PARTITIONS RECORDS REQUESTS session|no-session: the records are in the middle partition.
fetch() {
    local name=$1 title=$2 partitions=$3 records=$4 requests=$5 mode=$6 id
    quietly "$program" topic create "$name" -p "$partitions" -b "$address" --timeout 2m >/dev/null
    seq "$records" | quietly "$program" topic produce "$name" -p $((partitions / 2)) -b "$address" >/dev/null
    id=$("$program" topic describe "$name" -b "$address" -o json | sed -n 's/.*"id": *"\([^"]*\)".*/\1/p' | head -1)

    python3 benches/fetches.py "$address" "$id" "$partitions" 2 "$mode"
    counted "$name" python3 benches/fetches.py "$address" "$id" "$partitions" "$requests" "$mode"
    printf '| %s | %s |\n' "$title" $((instructions / requests))
}

printf '| request | instructions |\n|---|---|\n'
start --port 0
produce requests 'Produce: one record of 100 B' 1 --record-size 100 --batch-bytes 1
produce small 'Produce: 148 records of 100 B' 148 --record-size 100 --batch-bytes 16384
produce large 'Produce: 259 records of 1 KB' 259 --record-size 1000
fetch one 'Fetch in a session: one partition, which has a record' 1 1 10000 session
fetch session 'Fetch in a session: 1,000 partitions, of which one has a record' 1000 1 10000 session
fetch no-session 'the same without a session' 1000 1 200 no-session
fetch wait 'the same without a record, after a wait' 1000 0 200 no-session
stop

start --port 29092 --nodes 3
produce replicated 'one record of 100 B through a leader and two followers' 1 --record-size 100 --batch-bytes 1 -r 3 --acks all --inflight 1
