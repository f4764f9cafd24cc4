#!/usr/bin/env bash
# Runs tests and prints the totals. Missing dependencies are installed first.
#   test.sh short   `make test`: format, lints, and the tests that need nothing but the build and strace
#   test.sh long    the rest of `make test-all`: real clients, real etcd servers, clusters, damage, simulation
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$repository" || exit

log=$(mktemp)
mkdir -p target
export KETCD_SKIP_LOG=$PWD/target/skipped.log
: >"$KETCD_SKIP_LOG"
trap 'rm -f "$log"' EXIT
failed=

step() {
    local name=$1 started=$SECONDS
    shift
    printf '\n=== %s: %s\n' "$name" "$*"
    if "$@" 2>&1 | tee -a "$log"; then
        printf '=== %s: done in %d s\n' "$name" $((SECONDS - started))
    else
        printf '=== %s: FAILED after %d s\n' "$name" $((SECONDS - started))
        failed="$failed $name"
    fi
}

# A target in neither list belongs to the long tests. `make kubernetes` and `make upgrades` run the last two.
short=(broker cli guard_hostile server steps tidy)
separate=(kubernetes upgrades)
long=()
for file in tests/*.rs tests/*/main.rs; do
    name=${file#tests/}
    name=${name%.rs}
    name=${name%/main}
    [[ " ${short[*]} ${separate[*]} " == *" $name "* ]] || long+=("$name")
done

# All targets use one profile, so that nothing is built twice.
case $1 in
short)
    step "set-up" make --no-print-directory build-needs
    [ -z "$failed" ] || exit 1
    tests/setup/strace.sh
    step format cargo fmt --check
    step clippy cargo clippy --locked --all-targets -- -D warnings
    step tests cargo test --locked --no-fail-fast --lib --bins "${short[@]/#/--test=}" -- --skip sim::
    ;;
long)
    step "set-up" make --no-print-directory build-needs etcd peers
    [ -z "$failed" ] || exit 1
    step clippy cargo clippy --locked "${separate[@]/#/--test=}" -- -D warnings
    step build cargo test --locked --no-run "${long[@]/#/--test=}"
    # The simulation needs only processor time: it gets what the other tests leave while they wait.
    simulated=$(mktemp)
    trap 'rm -f "$log" "$simulated"' EXIT
    nice -n 19 cargo test --locked --lib sim:: >"$simulated" 2>&1 &
    simulation=$!
    step tests cargo test --locked --no-fail-fast "${long[@]/#/--test=}"
    wait $simulation || failed="$failed simulation"
    step simulation cat "$simulated"
    ;;
esac

count() { awk -v what="$1" '/^test result: / { for (i = 1; i < NF; i++) if ($(i + 1) ~ "^" what) n += $i } END { print n + 0 }' "$log"; }
skipped=$(wc -l <"$KETCD_SKIP_LOG")
printf '\n'
if [ "$skipped" != 0 ]; then
    printf 'Skipped:\n'
    sort "$KETCD_SKIP_LOG" | sed 's/^/  /'
fi
[ -z "$failed" ] || printf 'FAILED:%s\n' "$failed"
printf '%d passed, %d failed, %d skipped\n' "$(count passed)" "$(count failed)" "$skipped"
[ -z "$failed" ]
