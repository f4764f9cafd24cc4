#!/usr/bin/env bash
# Builds an earlier version of ketcd, for `make upgrades`, `make record-release` and `make simulation`.
#   earlier.sh COMMIT            builds it, once
#   earlier.sh COMMIT --where    only prints the path of its binary
# PROFILE=release chooses an optimised build.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
[ $# -ge 1 ] || die "name a commit"
commit=$(git -C "$repository" rev-parse --short=12 "$1^{commit}") || die "commit $1 not found"
place=$peers/ketcd-$commit${PROFILE:+-$PROFILE}
[ "${2:-}" != --where ] || { printf '%s\n' "$place/ketcd"; exit 0; }
take_turns earlier
[ ! -x "$place/ketcd" ] || { say "ketcd $commit: ready"; exit 0; }

say "ketcd $commit: building (several minutes, once)"
rm -rf "$place"
mkdir -p "$place/source"
git -C "$repository" archive "$commit" | tar -x -C "$place/source"
# A separate build directory, so that this version's build stays.
(cd "$place/source" && CARGO_TARGET_DIR=$place/target "${CARGO:-cargo}" build --locked --profile "${PROFILE:-dev}" --bin ketcd)
mv "$place/target/${PROFILE:-debug}/ketcd" "$place/ketcd.part"
rm -rf "$place/source" "$place/target"
mv "$place/ketcd.part" "$place/ketcd"
