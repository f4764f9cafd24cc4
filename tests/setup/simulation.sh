#!/usr/bin/env bash
# Builds and runs the simulation of the whole program. tests/simulation/README.md names the variables.
#   simulation.sh          `make simulation`
#   simulation.sh smoke    `make simulation-smoke`
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
cd "$repository" || exit
cargo=${CARGO:-cargo}
target=${CARGO_TARGET_DIR:-target}
results=(--results "$target/simulation")

smoke() {
    has_simulation || { say "simulation: skipped, because it needs Linux on x86-64"; return; }
    need_package ip iproute2
    # With the tests of `harness`, the dependencies have the features of `make test`, and are not compiled again.
    local packages=(--locked -p ketcd -p harness -p simulation -p scheduler)
    "$cargo" test --quiet "${packages[@]}" --bin simulation
    "$cargo" build --quiet "${packages[@]}" --lib --bins --test integration
    "$target/debug/simulation" replay "${results[@]}" tests/simulation/faults/*.history
    "$target/debug/simulation" search "${results[@]}" --histories 4 --rounds 1 --shorten 0 --compare
}

full() {
    has_simulation || die "the simulation needs Linux on x86-64"
    need_package ip iproute2
    "$cargo" build --locked --release -p ketcd -p simulation -p scheduler
    local options=("${results[@]}") files
    if [ -n "${EARLIER:-}" ]; then
        PROFILE=release tests/setup/earlier.sh "$EARLIER"
        options+=(--program "$(PROFILE=release tests/setup/earlier.sh "$EARLIER" --where)")
    fi
    if [ -n "${FILE:-}" ]; then
        read -ra files <<<"$FILE"
        "$target/release/simulation" replay "${options[@]}" "${files[@]}"
    else
        "$target/release/simulation" search "${options[@]}" --histories "${HISTORIES:-500}" --from "${FROM:-0}" ${WITH:+--with "$WITH"}
    fi
}

if [ "${1:-}" = smoke ]; then smoke; else full; fi
