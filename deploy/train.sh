#!/usr/bin/env bash
# train.sh PROGRAM: the load from which dist.sh takes its profile. It runs under `ketcd dev --nodes 3`, which sets KETCD_BROKERS.
#
# Most of the load is small batches in many partitions, because those gain most. The other loads are short. They only keep the
# compiler from taking their branches of the same functions for rare ones.
set -euo pipefail

program=${1:?usage: train.sh PROGRAM}
export KETCD_TIMEOUT=2m
# Only the brokers' counts belong in the profile.
export LLVM_PROFILE_FILE=/dev/null

ketcd() { "$program" "$@" >/dev/null; }

# events COUNT: prints lines with a key and a JSON value of about 500 B, a few in each millisecond.
events() {
    local number field fields=''
    for field in {1..16}; do fields+=", \"field_$field\": \"value $RANDOM$RANDOM\""; done

    for ((number = 1; number <= $1; number++)); do
        echo "$number={\"id\": $number$fields}"
        ((number % 3)) || sleep 0.001
    done
}

# An idempotent producer writes keyed events, while a consumer group reads them.
application() {
    local count=20000
    ketcd topic create events --partitions 100 --replication-factor 3

    # librdkafka's consumers read only committed transactions by default.
    ketcd topic consume events --group readers --read-committed --from start --count $count --idle-timeout 2m &
    events $count | ketcd topic produce events --key-separator = --idempotent --compression lz4 --batch-bytes 1
    wait $!
}

# perf COMMAND TOPIC ARGUMENT...: runs `ketcd perf` without a warm-up.
perf() { ketcd perf "$1" --topic "$2" --warmup 0s "${@:3}"; }

application
perf e2e lone --duration 2s
perf produce requests --replication-factor 3 --partitions 8 --connections 8 --acks all --record-size 100 --batch-bytes 1 --records 20000
perf produce medium --replication-factor 3 --record-size 100 --batch-bytes 16384 --records 100000
perf produce large --replication-factor 3 --acks all --records 100000
perf consume large --records 300000
perf transactions transactions --replication-factor 3 --partitions 3 --records 3 --duration 2s
