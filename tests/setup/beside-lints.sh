#!/usr/bin/env bash
# beside-lints.sh COMMAND...: runs the command and all lints side by side, because a build often keeps only one core busy and most tests wait.
# Both run to their end, so that one run shows all failures.
set -euo pipefail

log=$(mktemp)
# With job control the lints get a process group, which can be ended as a whole: Ctrl-C does not reach them.
set -m
nice make --keep-going lint deny actionlint lint-scripts </dev/null >"$log" 2>&1 &
lints=$!
set +m
trap 'rm -f "$log"; kill -- -$lints 2>/dev/null || true' EXIT

failed=()
"$@" || failed+=("tests or their set-up")
wait $lints || failed+=(lints)

# Hundreds of names of crates would push the failures out of a shortened log.
grep -Ev '^ *(Compiling|Checking|Documenting|Downloaded) ' "$log" || true
if [ ${#failed[@]} != 0 ]; then
    echo "FAILED: ${failed[*]}: see above"
    exit 1
fi
echo "tests and lints have passed in $SECONDS s"
