#!/usr/bin/env bash
# Installs the build dependencies besides the Rust toolchain: protoc and Google's .proto files (for etcd's API).
. "$(dirname "$0")/lib.sh"
has cargo || die "cargo not found: install a Rust toolchain first (rustup, version 1.100 or newer)"
if [ "$(uname -s)" = Darwin ]; then
    has protoc || die "the build needs protoc: brew install protobuf"
    exit 0
fi

missing=()
has protoc || missing+=(protobuf-compiler)
# etcd's API imports google/protobuf/descriptor.proto: Debian has it in a separate package.
[ -f /usr/include/google/protobuf/descriptor.proto ] ||
    [ -f "$(dirname "$(command -v protoc || echo /usr/bin/protoc)")/../include/google/protobuf/descriptor.proto" ] ||
    missing+=(libprotobuf-dev)
[ ${#missing[@]} != 0 ] || exit 0

apt_install "${missing[@]}" && exit 0
cat >&2 <<END
setup: the build needs protoc and Google's .proto files. Please run, as root:

    apt-get update && apt-get install -y protobuf-compiler libprotobuf-dev

Then run the same make command again.
END
exit 1
