#!/usr/bin/env bash
# `make upgrades`: builds each release of tests/integration/released/versions, or those in $EARLIER, and runs the tests of its upgrade.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$repository" || exit

# program COMMIT: builds a release, and prints the path of its program.
program() { tests/setup/earlier.sh "$1" >&2 && tests/setup/earlier.sh "$1" --where; }
run_tests() { "${CARGO:-cargo}" test --locked --test manual -- --nocapture "$@"; }

mapfile -t releases < <(printf '%s\n' tests/integration/released/versions/*/commit | sort --version-sort | xargs cat)
failed=()
for commit in ${EARLIER:-${releases[*]}}; do
    KETCD_EARLIER=$(program "$commit")
    export KETCD_EARLIER
    if [ "$(git rev-parse "$commit")" = "$(git rev-parse "${releases[-1]}")" ]; then
        KETCD_FIRST=$(program "${releases[0]}") run_tests upgrades:: --skip all_stopped:: || failed+=("$commit")
    else
        run_tests upgrades::all_stopped:: || failed+=("$commit")
    fi
done
[ ${#failed[@]} = 0 ] || die "FAILED: upgrades from ${failed[*]}"
