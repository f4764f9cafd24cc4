#!/usr/bin/env bash
# bases.sh ENGINE: makes localhost/ketcd-base-debian and localhost/ketcd-base-rust, once, and prints their tag. They stand in for the base
# images of the Dockerfile, and lack what those lack, so that its own steps have to install protoc and the public CAs.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../../setup/lib.sh"
engine=$1
has rustc || die "base images without a registry need a Rust toolchain"
authorities=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt}
tag=$(inputs_hash "$0" "$authorities" <(rustc -vV) | cut -c 1-12)
debian=localhost/ketcd-base-debian:$tag rust=localhost/ketcd-base-rust:$tag
echo "$tag"
exec >&2
take_turns bases
exists() { "$engine" inspect --type image "$1" >/dev/null 2>&1; }
exists "$debian" && exists "$rust" && exit 0

toolchain=$(rustc --print sysroot)
[ -f "$toolchain/lib/rustlib/components" ] || die "base images without a registry need a toolchain of rustup, and $toolchain is none"
"$repository/tests/setup/debian.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work"/{debian,rust}

# The engine provides the devices.
tar -c -f "$work/debian/files.tar" -C "$peers/debian" --exclude='./dev/*' .
cat >"$work/debian/Dockerfile" <<END
FROM scratch
ADD files.tar /
ENV PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin
END
"$engine" build --tag "$debian" "$work/debian"

tar -c -f "$work/rust/toolchain.tar" -C "$toolchain" bin/cargo bin/rustc lib
# A mirror of crates.io may have a certificate that only this machine trusts. These CAs reach neither of ketcd's images.
cp "$authorities" "$work/rust/authorities.crt"
cat >"$work/rust/Dockerfile" <<END
FROM $debian
RUN apt-get update && apt-get install -y --no-install-recommends gcc libc6-dev && apt-get clean
ADD toolchain.tar /usr/local/
COPY authorities.crt /usr/local/etc/
ENV CARGO_HOME=/usr/local/cargo CARGO_HTTP_CAINFO=/usr/local/etc/authorities.crt
END
"$engine" build --network host --tag "$rust" "$work/rust"
