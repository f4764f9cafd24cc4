#!/usr/bin/env bash
# `make macos`: links the program for macOS on Arm, without Apple's SDK. Zig knows the symbols of the C library.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../../setup/lib.sh"
cd "$repository" || exit
triple=aarch64-apple-darwin
conda_install macos rust=1.96.0 rust-std-$triple=1.96.0 zig=0.15.2 || die "make macos needs micromamba"
CARGO_TARGET_DIR=$(realpath -m "${CARGO_TARGET_DIR:-target}/macos")
export CARGO_TARGET_DIR CARGO_INCREMENTAL=0 PATH=$peers/macos/bin:$PATH
export STUBS=$CARGO_TARGET_DIR/stubs

# stub FILE INSTALL_NAME SYMBOLS: describes a library of the system to the linker.
stub() {
    mkdir -p "$(dirname "$STUBS/$1")"
    cat >"$STUBS/$1" <<END
--- !tapi-tbd
tbd-version: 4
targets: [ arm64-macos ]
install-name: '$2'
exports:
  - targets: [ arm64-macos ]
    symbols: [ $3 ]
...
END
}

# framework NAME CRATE: its symbols are those that the crate with its bindings declares.
framework() {
    local sources symbols
    sources=$(cargo metadata --locked --format-version 1 --filter-platform $triple | grep -o "/[^\"]*/$2-[0-9.]*/src/" | sort -u)
    symbols=$(grep -rhoP 'pub (fn|static( mut)?) \K\w+' "$sources" | sed 's/^/_/' | sort -u | paste -sd ,)
    stub "$1.framework/$1.tbd" "/System/Library/Frameworks/$1.framework/Versions/A/$1" "$symbols"
}

framework CoreFoundation core-foundation-sys
framework Security security-framework-sys
stub libiconv.tbd /usr/lib/libiconv.2.dylib _iconv

# mimalloc needs one function of the C library for which Zig has no header.
mkdir -p "$STUBS/CommonCrypto"
echo 'enum { kCCSuccess = 0 };' >"$STUBS/CommonCrypto/CommonCryptoError.h"
echo 'int CCRandomGenerateBytes(void *bytes, unsigned long count);' >"$STUBS/CommonCrypto/CommonRandom.h"

export CC_aarch64_apple_darwin=$repository/tests/packaging/macos/cc.sh AR_aarch64_apple_darwin="zig ar"
export CARGO_TARGET_AARCH64_APPLE_DARWIN_LINKER=$CC_aarch64_apple_darwin
cargo build --locked --target $triple

program=$CARGO_TARGET_DIR/$triple/debug/ketcd
[ "$(od -An -N8 -tx4 "$program")" = " feedfacf 0100000c" ] || fail "$program is no Mach-O file for arm64"
echo "ok: $program is linked"
