#!/usr/bin/env bash
# release-check.sh TARGET...: runs each of these targets of make that has not yet passed on the present commit. Together they take hours, so
# each one that passes is noted at once, in target/release-check/COMMIT.
set -euo pipefail

# A note stands for the whole target. These variables would make a part of it, or another program, pass in its place.
unset MAKEFLAGS ALSO BROKER CELLS CLASS EARLIER FILE HISTORIES INSTALL_ARGS PROGRAM SETTINGS TIMEOUTS WITH
for name in "${!KETCD_@}" "${!PROPTEST_@}"; do
    [[ $name = KETCD_PEERS || $name = KETCD_APT_WAIT ]] || unset "$name"
done
export KETCD_NO_SKIPS=1

commit=$(git rev-parse HEAD)
notes=${CARGO_TARGET_DIR:-target}/release-check/$commit

say() { echo "release-check: $*"; }

require_unchanged_checkout() {
    local changes
    changes=$(git status --porcelain --untracked-files=normal)
    if [[ -n $changes || $(git rev-parse HEAD) != "$commit" ]]; then
        say "the checkout differs from commit ${commit:0:8}: commit or remove the changes, and run this again"$'\n'"$changes" >&2
        exit 1
    fi
}

require_unchanged_checkout
mkdir -p "$notes"

failed=()
for target in "$@"; do
    if [ ! -f "$notes/$target" ]; then
        say "make $target"
        SECONDS=0
        if ! make --no-print-directory "$target"; then
            failed+=("$target")
            continue
        fi
        require_unchanged_checkout
        echo "at $(date --utc +%FT%TZ), in $SECONDS s" >"$notes/$target"
    fi
    say "$target has passed on ${commit:0:8} $(cat "$notes/$target")"
done

if [ ${#failed[@]} != 0 ]; then
    say "FAILED: ${failed[*]}. The next run repeats only what has failed."
    exit 1
fi
say "all parts have passed on ${commit:0:8}"
