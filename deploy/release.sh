#!/usr/bin/env bash
# release.sh program|images|chart|checksums: writes that part of a release to target/artifacts. Program and images are for this machine's
# processor. TAG, if set, must be the version; DEBIAN names the base of the images where no registry is reached.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../tests/setup/lib.sh"
cd "$repository"
target=${CARGO_TARGET_DIR:-target}
artifacts=$target/artifacts
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
platform=linux-$(uname -m)

# The same files give the same archive.
archive() { tar -c --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 "${@:2}" | gzip -n >"$artifacts/$1"; }

image() {
    local name=$1 file=$artifacts/$1-image-$version-$platform.tar
    buildah build --quiet --build-context program="$target/dist" --build-arg DEBIAN="${DEBIAN:-docker.io/library/debian:12-slim}" --file deploy/Dockerfile \
        --tag "$name:$version" "${@:2}" .
    rm -f "$file"
    buildah push --quiet "$name:$version" "docker-archive:$file:docker.io/library/$name:$version"
    gzip -nf "$file"
}

[ "${TAG:-v$version}" = "v$version" ] || die "the tag is $TAG, but Cargo.toml has version $version"
mkdir -p "$artifacts"
case ${1:-} in
    program) archive "ketcd-$version-$platform.tar.gz" LICENSE README.md -C "$target/dist" ketcd ;;
    images)
        has buildah || apt_install buildah || die "the images need buildah"
        # This needs no container runtime, and so also works within a container.
        export BUILDAH_ISOLATION=${BUILDAH_ISOLATION:-chroot}
        image ketcd
        image ketcd-kafka --target kafka
        ;;
    chart)
        grep -qx "appVersion: $version" deploy/helm/ketcd/Chart.yaml || die "Chart.yaml does not have appVersion: $version"
        archive "ketcd-$version.tgz" --exclude=examples -C deploy/helm ketcd
        ;;
    checksums) (cd "$artifacts" && sha256sum -- ketcd-* >SHA256SUMS && cat SHA256SUMS) ;;
    *) die "usage: release.sh program|images|chart|checksums" ;;
esac
