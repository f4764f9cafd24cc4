#!/usr/bin/env bash
# `make lint`: the format, the structure, clippy, links in doc comments, and unused dependencies.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$repository" || exit
cargo=${CARGO:-cargo}

"$cargo" fmt --all --check

# A build directory of its own lets this run beside the tests.
export CARGO_TARGET_DIR=${CARGO_TARGET_DIR:-target}/lint

# The other checks run also after a failure of this one, so that one run shows both.
tidy=0
"$cargo" test --locked --quiet --package tidy || tidy=$?

# The compiler finds the unused dependencies of a library (`unused_crate_dependencies`), but not those of its tests.
check_dev_dependencies() {
    local package=$1 crates crate
    shift
    crates=$("$cargo" tree --locked --edges dev --depth 1 --prefix none --package "$package" | awk 'NR > 1 && $1 !~ /^ketcd/ { print $1 }')
    for crate in $crates; do
        # A name in a comment or a string does not count.
        grep -rqE --include='*.rs' "^([^/\"]|\"[^\"]*\")*\b${crate//-/_}::" "$@" ||
            { echo "$package does not use its dev-dependency $crate" >&2; exit 1; }
    done
}
check_dev_dependencies ketcd tests benches --exclude-dir=micro
check_dev_dependencies micro benches/micro
for manifest in src/*/Cargo.toml; do
    folder=$(dirname "$manifest")
    crate=${folder#src/}
    check_dev_dependencies "ketcd-${crate//_/-}" "$folder"
done

workspace=(--workspace)
has_simulation || workspace+=(--exclude simulation --exclude scheduler --exclude world)

# The feature only adds code.
clippy() { "$cargo" clippy --locked "${workspace[@]}" --features seeded-bugs "$@" -- -D warnings; }
clippy --lib --bins --tests --bench '*'
# `--tests` leaves out a program that `cargo test` does not run, and overrides `--test`.
clippy --test manual

# With the whole workspace, the dependencies have the features with which clippy has checked them.
RUSTDOCFLAGS="-D warnings" "$cargo" doc --locked "${workspace[@]}" --features seeded-bugs --lib --no-deps --keep-going --document-private-items

exit $tidy
