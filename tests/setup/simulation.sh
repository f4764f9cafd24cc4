#!/usr/bin/env bash
# Builds and runs the simulation of the whole program. tests/simulation/README.md names the variables.
#   simulation.sh          `make simulation`
#   simulation.sh smoke    `make simulation-smoke`
#   simulation.sh proof    `make simulation-proof`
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

build_release() {
    has_simulation || die "the simulation needs Linux on x86-64"
    need_package ip iproute2
    "$cargo" build --locked --release -p ketcd -p simulation -p scheduler
}

# Builds the program of an earlier commit, and prints its path.
earlier_program() {
    PROFILE=release tests/setup/earlier.sh "$1" >&2 && PROFILE=release tests/setup/earlier.sh "$1" --where
}

full() {
    build_release
    local options=("${results[@]}") files program
    if [ -n "${EARLIER:-}" ]; then
        program=$(earlier_program "$EARLIER")
        options+=(--program "$program")
    fi
    if [ -n "${FILE:-}" ]; then
        read -ra files <<<"$FILE"
        "$target/release/simulation" replay "${options[@]}" "${files[@]}"
    else
        "$target/release/simulation" search "${options[@]}" --histories "${HISTORIES:-500}" --from "${FROM:-0}" ${WITH:+--with "$WITH"}
    fi
}

# prove VERSION FAULTY MENDED: each history of that release must break the rule in its first line on the first program, and pass on the second.
prove() {
    local histories=(tests/simulation/earlier/"$1"/*.history) history rule said
    for history in "${histories[@]}"; do
        rule=$(sed -n '1s/^# \([A-Za-z]*\):.*/\1/p' "$history")
        said=$("$target/release/simulation" replay "${results[@]}" --program "$2" --seeds 20 "$history") || true
        echo "$1 $said"
        [[ $said = *": $rule: "* ]] || fail "$history does not break the rule $rule on $1"
    done
    "$target/release/simulation" replay "${results[@]}" --program "$3" --seeds 3 "${histories[@]}"
}

proof() {
    build_release
    local versions=tests/integration/released/versions of_0_6 of_0_7
    of_0_6=$(earlier_program "$(cat $versions/0.6.0/commit)")
    of_0_7=$(earlier_program "$(cat $versions/0.7.0/commit)")
    prove 0.6.0 "$of_0_6" "$of_0_7"
    prove 0.7.0 "$of_0_7" "$target/release/ketcd"
}

case ${1:-} in
smoke) smoke ;;
proof) proof ;;
*) full ;;
esac
