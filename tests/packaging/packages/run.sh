#!/usr/bin/env bash
# `make packages`: installs ketcd outside of the checkout, from the packages of `cargo package` and from a git URL. Each program must then
# serve a real client. Both come from the last commit. Arguments go to `cargo install`: with `--debug` it takes much less time.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../../setup/lib.sh"
need_package kcat kcat
cargo=${CARGO:-cargo}
work=$(mktemp -d)
trap 'jobs -p | xargs --no-run-if-empty kill; wait; rm -rf "$work"' EXIT

# No registry has our crates, so cargo is told to take the unpacked packages in their place.
unpack() {
    local package name
    mkdir -p unpacked/.cargo
    for package in "$CARGO_TARGET_DIR"/package/*.crate; do
        name=$(basename "${package%-[0-9]*}")
        tar -xf "$package" -C unpacked --one-top-level="$name" --strip-components=1
        [[ $name = ketcd || $name = ketcd-sim ]] || echo "patch.crates-io.$name.path = '$name'" >>unpacked/.cargo/config.toml
    done
    # This notes their paths in the lock file, and keeps the versions of all other crates.
    (cd unpacked/ketcd && "$cargo" update --workspace)
}

produce_and_consume() {
    local root=$1 broker address consumed
    touch "$root/output"
    env -i "$root/bin/ketcd" dev --port 0 --data "$root/data" --topic hello >"$root/output" 2>&1 &
    broker=$!
    wait_until_ready $broker "$root/output"
    address=$(awk '$1 == "kafka" { print $2 }' "$root/output")

    echo hi | timeout 120 kcat -P -b "$address" -t hello
    consumed=$(timeout 120 kcat -C -b "$address" -t hello -c 1 -q)
    [ "$consumed" = hi ] || fail "$root: the consumer has read '$consumed'"

    kill $broker
    wait $broker
    echo "ok: $root/bin/ketcd serves a client"
}

cd "$work"
# A package has no profiles of the workspace, and debug information would slow its build.
export CARGO_TARGET_DIR=$work/target CARGO_PROFILE_DEV_DEBUG=false
git clone --quiet "$repository" clone

# The installation below compiles every package. Cargo's own verification would compile the lower crates again
# for each crate above them, because their features differ.
"$cargo" package --locked --no-verify --manifest-path clone/Cargo.toml
unpack
"$cargo" install --locked --root from-packages --path unpacked/ketcd "$@"
produce_and_consume from-packages

"$cargo" install --locked --root from-git --git "file://$work/clone" ketcd "$@"
produce_and_consume from-git
