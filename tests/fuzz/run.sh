#!/usr/bin/env bash
# run.sh SECONDS [TARGET...]: runs the fuzz targets under libFuzzer, each for so long, from its committed corpus.
# Inputs that reach new code stay in target/fuzz/TARGET for the next run; one that fails is kept there as crash-*, and ends the run.
set -euo pipefail
cd "$(dirname "$0")/../.."
seconds=${1:-60}
shift || true
[ $# -gt 0 ] || set -- tests/fuzz/corpus/*/

host=$(rustc -vV | sed -n 's/^host: //p')
# What `-Zsanitizer` would add, from flags that the stable compiler has.
coverage="-Cpasses=sancov-module -Cllvm-args=-sanitizer-coverage-level=4 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters"
coverage="$coverage -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares"
# Cargo links the broker too, which nothing runs here and which has no libFuzzer: its symbols may be missing.
binary=$(RUSTFLAGS="--cfg fuzzing $coverage -Clink-arg=-Wl,--unresolved-symbols=ignore-all" \
    "${CARGO:-cargo}" test --locked --profile fuzz --target "$host" -p ketcd --test fuzz --no-run --message-format=json-render-diagnostics |
    sed -n 's/.*"executable":"\([^"]*\/fuzz-[^"]*\)".*/\1/p')

for target in "$@"; do
    target=$(basename "$target")
    found=target/fuzz/$target
    mkdir -p "$found"
    echo "fuzz: $target for $seconds s"
    log=$found.log
    if ! KETCD_FUZZ_TARGET=$target "$binary" "$found" "tests/fuzz/corpus/$target" -artifact_prefix="$found/" \
        -max_total_time="$seconds" -timeout=20 -max_len=16384 -use_value_profile=1 -print_final_stats=1 >"$log" 2>&1; then
        tail -40 "$log"
        echo "fuzz: $target fails; its input is in $found, all it said in $log"
        exit 1
    fi
    grep -E 'number_of_executed_units|new_units_added|peak_rss_mb' "$log"
done
