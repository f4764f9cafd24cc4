#!/usr/bin/env bash
# `make dist-script`: tests deploy/dist.sh on a copy, with small scripts in the place of cargo, rustc, llvm-profdata and ketcd. Each
# build and each training adds a line to the file `calls`.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../setup/lib.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

copy="$work/o'brien's clone"
mkdir -p "$copy"/{deploy,tests/setup} "$work"/{bin,lib/rustlib/host/bin}
cp "$repository"/deploy/{dist,train}.sh "$copy/deploy/"
cp "$repository/tests/setup/lib.sh" "$copy/tests/setup/"
cd "$copy"

export STAND_INS=$work PATH=$work/bin:$PATH CARGO='cargo +stable'
unset CARGO_TARGET_DIR CARGO_ENCODED_RUSTFLAGS RUSTFLAGS

# stand_in PATH: writes a script with the standard input as its body.
stand_in() { { echo '#!/usr/bin/env bash' && cat; } >"$work/$1" && chmod +x "$work/$1"; }

stand_in bin/rustc <<'END'
if [ "$2" = sysroot ]; then echo "$STAND_INS"; else echo host; fi
END
stand_in bin/cargo <<'END'
echo "build ${*: -1}" >>"$STAND_INS/calls"
program=${*: -3:1}/host/dist/ketcd
[ -e "$program" ] || { install -D "$STAND_INS/ketcd" "$program" && touch -d '1 hour ago' "$program"; }
END
stand_in ketcd <<'END'
echo "trained ${KETCD_REMOTE_STORAGE_URL:-}" >>"$STAND_INS/calls"
mkdir -p "$(dirname "$LLVM_PROFILE_FILE")"
for pid in $(seq "${PROCESSES:-4}"); do touch "${LLVM_PROFILE_FILE/\%p/$pid}"; done
END
stand_in lib/rustlib/host/bin/llvm-profdata <<'END'
touch "$4"
exit "${MERGE_STATUS:-0}"
END

dist() { : >"$work/calls" && deploy/dist.sh dist >"$work/printed" 2>&1; }
called() { grep -qF -- "$1" "$work/calls"; }
touch -d '1 hour ago' deploy/train.sh

! PROCESSES=1 dist || fail "a profile without the counts of the brokers is accepted"
! MERGE_STATUS=1 dist || fail "a failed merge of the counts is ignored"

KETCD_REMOTE_STORAGE_URL=file:///bucket RUSTFLAGS=$'-Cone\n-Ctwo' dist || fail "dist.sh fails: $(cat "$work/printed")"
called trained || fail "the output of a failed merge is taken for a profile"
! called bucket || fail "the user's settings reach the training"
called "'''-Cone''', '''-Ctwo''', '''-Cprofile-use=$copy/" || fail "flags are missing in $(cat "$work/calls")"
[ -x target/dist/ketcd ] || fail "target/dist/ketcd is missing"

dist
! called trained || fail "the training is repeated although nothing has changed"

touch -d '1 hour' deploy/train.sh
dist
called trained || fail "a change of the load leaves the old profile in use"

! CARGO_ENCODED_RUSTFLAGS=-Cone dist || fail "a variable that disables the counters is accepted"
echo "ok: dist.sh trains when it must, without the user's settings, and passes all flags on"
