#!/usr/bin/env bash
# `make release-scripts`: tests deploy/Dockerfile and the push of deploy/release.sh, with small C programs in the place of ketcd.
# shellcheck source=tests/packaging/image/lib.sh
. "$(dirname "$0")/lib.sh"
# The registry has a network of its own, so its port is free.
if [ -z "${HAS_OWN_NETWORK:-}" ]; then
    "$repository/tests/setup/kubernetes.sh"
    # The package is only unpacked, because its installation would start a registry on all addresses.
    if [ ! -x "$peers/registry/usr/bin/docker-registry" ]; then
        (cd "$work" && apt_get download docker-registry && dpkg -x docker-registry*.deb "$peers/registry")
    fi
    HAS_OWN_NETWORK=1 unshare --net --pid --fork --mount-proc "$0"
    exit
fi
ip link set lo up
cd "$repository"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
artifacts=$work/target/artifacts
mkdir -p "$artifacts" "$work/program"
printf '[storage]\ndriver = "vfs"\ngraphroot = "%s"\nrunroot = "%s"\n' "$work/storage" "$work/run" >"$work/storage.conf"
export CONTAINERS_STORAGE_CONF=$work/storage.conf BUILDAH_ISOLATION=chroot CARGO_TARGET_DIR=$work/target
export PATH=$PATH:$peers/kubernetes/tools/bin

base=$(buildah from scratch)
buildah copy --quiet "$base" "$peers/debian" / >/dev/null
buildah copy --quiet "$base" /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ >/dev/null
buildah commit --quiet --rm "$base" localhost/debian >/dev/null

# build_with OPTION...: builds the broker's image around a program that is linked with these options.
build_with() {
    cc -x c - -x none -o "$work/program/ketcd" -Wl,--no-as-needed "$@" <<<'int main() { return 0; }' || fail "cc $*"
    buildah build --quiet --format docker --build-arg DEBIAN=localhost/debian --build-context program="$work/program" \
        --file deploy/Dockerfile --tag ketcd . >"$work/printed" 2>&1
}

for option in -static -static-pie -lm; do
    build_with "$option" || fail "no image for a program that is linked with $option: $(cat "$work/printed")"
    buildah run "$(buildah from localhost/ketcd)" /usr/bin/ketcd || fail "the program that is linked with $option does not start in its image"
done
cc -shared -x c - -o "$work/libabsent.so" <<<'int absent;'
! build_with -L"$work" -labsent || fail "an image is built although its program lacks a library"
grep -q libabsent.so "$work/printed" || fail "the build does not name the missing library: $(cat "$work/printed")"
echo "ok: the image takes static and dynamic programs, and no program that lacks a library"

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=registry -addext subjectAltName=IP:127.0.0.1 \
    -keyout "$work/key.pem" -out "$work/cert.pem" 2>/dev/null
cat >"$work/registry.yaml" <<END
version: 0.1
storage: {filesystem: {rootdirectory: $work/registry}}
http: {addr: "127.0.0.1:5000", tls: {certificate: $work/cert.pem, key: $work/key.pem}}
END
# It ends with this script, which is the first process of its namespace.
"$peers/registry/usr/bin/docker-registry" serve "$work/registry.yaml" >"$work/registry.log" 2>&1 &
timeout 120 grep -q 'listening on' <(tail -f --pid=$! -n +1 "$work/registry.log") || fail "no registry: $(cat "$work/registry.log")"
export SSL_CERT_FILE=$work/cert.pem REGISTRY=127.0.0.1:5000/Owner/Ketcd
pushed=127.0.0.1:5000/owner/ketcd

# write_archive NAME PROCESSOR ARCHITECTURE: an archive as `release.sh images` writes it, whose file /name says what it is.
write_archive() {
    local container file=$artifacts/$1-image-$version-linux-$2.tar
    container=$(buildah from scratch)
    echo "$1 $3" >"$work/name"
    buildah copy --quiet "$container" "$work/name" /name >/dev/null
    buildah config --arch "$3" "$container"
    buildah commit --quiet --rm "$container" "docker-archive:$file:docker.io/library/$1:$version" >/dev/null
    gzip "$file"
}

# refused TEXT: the push must fail with this text, before it has pushed anything.
refused() {
    ! deploy/release.sh push >"$work/printed" 2>&1 || fail "the push does not notice: $1"
    grep -qF "$1" "$work/printed" || fail "the push does not say '$1': $(cat "$work/printed")"
    [ ! -e "$work/registry" ] || fail "a part of a release is pushed"
}

REGISTRY='' deploy/release.sh chart
write_archive ketcd x86_64 amd64
write_archive ketcd aarch64 arm64
write_archive ketcd-kafka x86_64 amd64
refused "aarch64.tar.gz is missing"
write_archive ketcd-kafka aarch64 arm64
refused "the chart does not name the image"
deploy/release.sh chart
deploy/release.sh push
# A workflow that has failed is run again.
deploy/release.sh push

for architecture in amd64 arm64; do
    for image in "ketcd $pushed" "ketcd-kafka $pushed/kafka"; do
        container=$(buildah from --quiet --pull-always --arch "$architecture" "${image#* }:$version")
        found=$(cat "$(buildah mount "$container")/name")
        [ "$found" = "${image% *} $architecture" ] || fail "${image#* } for $architecture is $found"
    done
done
helm template ketcd "oci://$pushed/charts/ketcd" --version "$version" >"$work/printed"
grep -q "image: $pushed:$version" "$work/printed" || fail "the pushed chart does not name the pushed image"
! grep "image: ketcd" "$work/printed" || fail "the pushed chart names an image that is not pushed"
echo "ok: both images are pushed for both processors, with a chart that names the broker's image"
