#!/usr/bin/env bash
# Builds and runs sets of tests side by side. Prints the seconds of each set, the 20 slowest tests and the totals.
#   test.sh short    `make test`
#   test.sh smoke    the long tests that smoke.txt names
#   test.sh long     the rest of `make test-all`
#   test.sh SET      all tests of a set
# Arguments can be combined. The output of each set stays in target/test-reports, in a folder with the name of the first argument.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$repository" || exit
[[ $* =~ ^[a-z_]+(\ [a-z_]+)*$ ]] || die "usage: test.sh (short | smoke | long | SET)..."

# The tests that `make test` leaves out, as `PROGRAM NAME`: those of the programs `system` and `fuzz`, and those in a module of one of these names.
long='^(system|fuzz) |(::| )(long|etcd_3_4|etcd_3_7)::'
# These sets take longest, so they start first.
first=(clients cluster hostile process sim unit-log unit-coordinator crash_points)
# Most tests wait, so more of them run than there are cores. Those that need the processor queue for it (`Weight` of the harness).
sets_at_once=$(($(nproc) + 1))
tests_at_once=6

wanted=" $* "
smoke=
if [[ $wanted = *" smoke "* ]]; then
    smoke="$(sed 's/#.*//' tests/setup/smoke.txt | tr -s '[:space:]' ' ') "
    [[ $smoke = *::* ]] || die "tests/setup/smoke.txt names no test"
    export KETCD_TEST_ETCD=${KETCD_TEST_ETCD:-debian}
fi

mkdir -p "${CARGO_TARGET_DIR:-target}/test-reports"
reports=$(realpath "${CARGO_TARGET_DIR:-target}/test-reports")/$1
export KETCD_TEST_REPORTS=$reports
# The verdict is read from the reports, so a second run waits until this one has ended.
exec 8>"$reports.lock"
flock --nonblock 8 || { echo "waiting for another run in $reports"; flock 8; }
rm -rf "$reports"
mkdir "$reports"
touch "$reports"/{skipped,queued}

# Prints the paths of the test programs.
build() {
    local targets=(--lib --test integration --test request_guard)
    [ "$wanted" = " short " ] || targets+=(--test system)
    [[ ! $wanted =~ \ (long|fuzz)\  ]] || targets+=(--test fuzz)
    [ -z "${KETCD_TEST_FEATURES:-}" ] || targets+=(--features "$KETCD_TEST_FEATURES")
    "${CARGO:-cargo}" test --locked --no-run --message-format json-render-diagnostics "${targets[@]}" |
        sed -n 's/.*"executable":"\([^"]*\/out\/[^"\/]*\)".*/\1/p'
}

# choose PROGRAM: adds the wanted tests of a program to the file SET.tests, whose first line is the program.
choose() {
    local program=$1 name
    name=$(basename "$program")
    "$program" --list | awk -v program="$program" -v name="${name%-*}" -v wanted="$wanted$smoke" -v long="$long" -v reports="$reports" '
        sub(/: test$/, "") {
            split($0, path, "::")
            if (name ~ /^ketcd_/) set = name == "ketcd_sim" ? "sim" : "unit"
            else set = name == "integration" || name == "system" ? path[1] : name
            kind = (name " " $0) ~ long ? "long" : "short"
            if (!index(wanted, " " set " ") && !index(wanted, " " kind " ") && !index(wanted, " " $0 " ")) next
            # The unit tests of each crate are a program of their own.
            if (set == "unit") set = "unit-" substr(name, length("ketcd_") + 1)
            file = reports "/" set ".tests"
            if (!seen[set]++) print program >file
            print >file
        }'
}

# Each set is a process of its own: its shared brokers and clients end with it, and a crash takes no other set along.
run() {
    local set=$1 tests outcome=ok TIMEFORMAT='%R %U %S'
    mapfile -t tests <"$reports/$set.tests"
    # The variable lets a stable Rust print the time of each test.
    { time RUSTC_BOOTSTRAP=1 "${tests[0]}" -Zunstable-options --report-time --test-threads "$tests_at_once" --exact "${tests[@]:1}" \
        >"$reports/$set.log" 2>&1 8>&-; } 2>"$reports/$set.time" || { echo "exit status $?" >>"$reports/$set.log"; outcome=FAILED; }
    grep -q "^test result: ok. $((${#tests[@]} - 1)) passed" "$reports/$set.log" || outcome=FAILED
    tail -n 1 "$reports/$set.time" | awk -v set="$set" -v outcome=$outcome -v tests=$((${#tests[@]} - 1)) \
        '{ printf "%-18s %-6s %5d tests %5.0f s %5.0f CPU s\n", set, outcome, tests, $1, $2 + $3 }' | tee "$reports/$set.result"
}

print_slowest() {
    printf '\nThe slowest tests, without the time in the queue for the processor:\n'
    awk 'FILENAME ~ /queued$/ { queued[$1] += $2; next }
        /^test .* <[0-9.]+s>$/ { printf "%7.1f s  %s\n", substr($NF, 2) - queued[$2], $2 }' "$reports/queued" "$reports"/*.log |
        sort -rn | awk 'NR <= 20'
}

print_failures() {
    local set program variables
    variables=$(env | awk '/^(KETCD|PROPTEST)_/ && !/^KETCD_TEST_REPORTS=/ { printf "%s ", $0 }')
    for set in "$@"; do
        program=$(basename "$(head -n 1 "$reports/$set.tests")")
        program=${program%-*}
        [[ $program = ketcd_* ]] && program="-p ${program//_/-} -p harness" || program="--test $program"
        printf '\n=== %s\n' "$set"
        grep -v '^test .* \.\.\. ok <\|has been running for over' "$reports/$set.log" || true
        awk -v command="${variables}cargo test $program -- --exact" -v set="${variables}tests/setup/test.sh ${set%-*}" '
            /^test .* \.\.\. FAILED/ { print "to repeat:", command, $2; found = 1 }
            END { if (!found) print "The set has ended early. To repeat:", set }' "$reports/$set.log"
    done
}

count() { awk -v what="$1" '/^test result: / { for (i = 1; i < NF; i++) if ($(i + 1) ~ "^" what) n += $i } END { print n + 0 }' "$reports"/*.log; }

programs=$(build)
printf 'built in %d s\n' $SECONDS
while read -r program; do choose "$program"; done <<<"$programs"
for set in "$@"; do
    [[ $set =~ ^(short|smoke|long|unit)$ || -f $reports/$set.tests ]] || die "no set of tests is called $set: see tests/README.md"
done
for test in $smoke; do
    grep -qsxF "$test" "$reports/${test%%::*}.tests" || die "tests/setup/smoke.txt names a test that does not exist: $test"
done

mapfile -t sets < <({ printf '%s\n' "${first[@]}"; basename -s .tests "$reports"/*.tests; } | awk '!seen[$0]++')
export -f run
export reports tests_at_once
for set in "${sets[@]}"; do [ ! -f "$reports/$set.tests" ] || echo "$set"; done |
    xargs --max-procs "$sets_at_once" --max-args 1 bash -c 'run "$@"' run

# A set without a result has failed too.
failed=()
for file in "$reports"/*.tests; do grep -qs ' ok ' "${file%.tests}.result" || failed+=("$(basename "$file" .tests)"); done
print_failures "${failed[@]}"
print_slowest
printf '\n'
sort "$reports/skipped"
[ ${#failed[@]} = 0 ] || echo "FAILED: ${failed[*]}"
printf 'done in %d s\n%d passed, %d failed, %d skipped\n' $SECONDS "$(count passed)" "$(count failed)" "$(wc -l <"$reports/skipped")"
[ ${#failed[@]} = 0 ]
