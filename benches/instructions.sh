#!/usr/bin/env bash
# Counts the broker's instructions per Produce request with callgrind. Unlike times they do not depend on what else the machine does. The
# kernel's are not included. The profiles stay in target/bench-instructions: `callgrind_annotate target/bench-instructions/requests`.
# `benches/instructions.sh BINARY` counts those of another ketcd.
set -euo pipefail
cd "$(dirname "$0")/.."

cargo build --release --locked
client=target/release/ketcd
broker=${1:-$client}
results=$PWD/target/bench-instructions
rm -rf "$results"
mkdir -p "$results"
: >"$results/broker.out"

valgrind --tool=callgrind --instr-atstart=no --callgrind-out-file="$results/profile" \
    "$broker" dev --port 0 --data "$results/data" >"$results/broker.out" 2>&1 &
pid=$!
trap 'kill $pid; wait $pid || true; rm -rf "$results/data"' EXIT
timeout 60 grep -q '^ready' <(tail -f --pid=$pid -n +1 "$results/broker.out")
address=$(awk '$1 == "kafka" { print $2 }' "$results/broker.out")

# counted NAME COMMAND: runs the command and keeps the profile of the broker meanwhile; sets `instructions`.
counted() {
    local name=$1
    shift
    callgrind_control -i on $pid >/dev/null
    "$@"
    callgrind_control -i off $pid >/dev/null
    callgrind_control -d $pid >/dev/null
    mv "$(ls -t "$results"/profile.* | head -1)" "$results/$name"
    instructions=$(awk '$1 == "totals:" { print $2 }' "$results/$name")
}

# count NAME TITLE RECORDS_PER_REQUEST ARGUMENTS: the second run is counted, when the topic's files exist.
count() {
    local name=$1 title=$2 records=$3 requests
    shift 3
    local produce=("$client" perf produce -b "$address" --topic "$name" --warmup 0s -o json "$@" --records)
    "${produce[@]}" $((records * 200)) >"$results/$name.json" 2>/dev/null
    counted "$name" "${produce[@]}" $((records * 2000)) >"$results/$name.json" 2>/dev/null
    requests=$(sed -n 's/.*"requests": *\([0-9]*\).*/\1/p' "$results/$name.json" | head -1)
    printf '| %s | %s |\n' "$title" $((instructions / requests))
}

printf '| a Produce request with | instructions |\n|---|---|\n'
count requests 'one record of 100 B' 1 --record-size 100 --batch-bytes 1
count small '146 records of 100 B' 146 --record-size 100 --batch-bytes 16384
count large '259 records of 1 KB' 259 --record-size 1000
