#!/usr/bin/env bash
# dist.sh dist|static: builds target/dist/ketcd or target/static/ketcd, with link-time and profile-guided optimisation.
#
# A small batch passes through hundreds of short functions, and most of their time is spent waiting for their instructions to load.
# With a profile, the compiler places the code that runs together side by side. So this script builds the program twice: once
# with counters, which the load of train.sh fills, and once with their profile.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../tests/setup/lib.sh"
cd "$repository"

kind=${1:-}
read -ra cargo <<<"${CARGO:-cargo}"
host=$(rustc --print host-tuple)
target=$(realpath --canonicalize-missing "${CARGO_TARGET_DIR:-target}")
work=$target/$kind-training
instrumented=$work/$host/dist/ketcd
profile=$work/ketcd.profdata
profdata=$(rustc --print sysroot)/lib/rustlib/$host/bin/llvm-profdata

# Cargo ignores the flags of its configuration while one of these variables is set.
[ -z "${CARGO_ENCODED_RUSTFLAGS:-}" ] || fail "unset CARGO_ENCODED_RUSTFLAGS, and pass your flags in RUSTFLAGS"
user_flags=${RUSTFLAGS:-}
read -ra flags <<<"${user_flags//$'\n'/ }"
unset RUSTFLAGS

# The user's own settings must not reach the training. With a bucket, for example, its brokers would write their cluster there.
unset "${!KETCD_@}"

# With --target, the flags do not reach the compiler's plug-ins.
options=(--profile dist --locked --bin ketcd --target "$host")
case $kind in
    dist) ;;
    static)
        # By default two crates look a function up with dlsym, which finds nothing in a static program. Then getrandom needs
        # /dev/urandom, and rustix does not find the vDSO, so that it reads the clock with a system call. Its feature `runtime`
        # links that function.
        flags+=(-Ctarget-feature=+crt-static '--cfg=getrandom_backend="linux_getrandom"')
        options+=(--features rustix/runtime)
        ;;
    *) fail "usage: dist.sh dist|static" ;;
esac

# build FOLDER FLAG: builds the program in that target folder, with one more flag for rustc.
build() {
    local list
    list=$(printf "'''%s''', " "${flags[@]}" "$2")
    "${cargo[@]}" build "${options[@]}" --target-dir "$1" --config "target.$host.rustflags = [$list]"
}

train() {
    local run=$work/run counts
    rm -rf "$run"
    echo "taking a profile from three temporary brokers on loopback, for about a minute"

    # A process writes its counts when it exits. Without --data, the brokers would be killed at the end.
    LLVM_PROFILE_FILE=$run/%p.profraw "$instrumented" dev --nodes 3 --data "$run/data" -- deploy/train.sh "$instrumented"
    counts=("$run"/*.profraw)
    [ ${#counts[@]} -gt 3 ] || fail "not all brokers have written their counts to $run"

    # The compiler would take a function with a count of zero for a rare one, and optimise it less. With --sparse, the code that the
    # load does not reach, such as compaction, has no profile and is optimised as usual.
    "$profdata" merge --sparse --output "$run/merged" "${counts[@]}"
    mv "$run/merged" "$profile"
    rm -r "$run"
}

[ -x "$profdata" ] || rustup component add llvm-tools || true
[ -x "$profdata" ] || fail "$profdata not found: install Rust's component llvm-tools"

build "$work" -Cprofile-generate
[[ $profile -nt $instrumented && $profile -nt deploy/train.sh ]] || train
build "$target" "-Cprofile-use=$profile"
install -D "$target/$host/dist/ketcd" "$target/$kind/ketcd"
