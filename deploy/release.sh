#!/usr/bin/env bash
# release.sh program|images|chart|checksums: writes that part of a release to target/artifacts. Program and images are for this machine's
# processor. TAG, if set, must be the version; DEBIAN names the base of the images where no registry is reached.
# release.sh push: pushes the images of both processors and the chart from target/artifacts. buildah and helm must be logged in.
# REGISTRY, such as ghcr.io/OWNER/REPOSITORY, is the name of the pushed image. If it is set, the chart names that image.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../tests/setup/lib.sh"
cd "$repository"
target=${CARGO_TARGET_DIR:-target}
artifacts=$target/artifacts
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
platform=linux-$(uname -m)
# GitHub allows capitals in the name of a repository, and registries do not.
registry=$(tr '[:upper:]' '[:lower:]' <<<"${REGISTRY:-}")
chart_file=$artifacts/ketcd-$version.tgz

# The same files give the same archive.
archive() { tar -c --sort=name --owner=0 --group=0 --numeric-owner --mtime=@0 "${@:2}" | gzip -n >"$artifacts/$1"; }

# pip puts the files of the folder `scripts` on the PATH. A static program runs beside any C library, so it has the tags of both.
wheel() {
    local root=$target/wheel
    local metadata=$root/ketcd-$version.dist-info
    /usr/bin/python3 -c 'import wheel' 2>/dev/null || apt_install python3-wheel || die "the wheel needs the package python3-wheel"
    rm -rf "$root"
    install -D -t "$root/ketcd-$version.data/scripts" "$target/static/ketcd"
    install -D -m 644 -t "$metadata" LICENSE "$target/static/LICENSE.glibc"

    cat - README.md >"$metadata/METADATA" <<END
Metadata-Version: 2.1
Name: ketcd
Version: $version
Summary: $(sed -n 's/^description = "\(.*\)"/\1/p' Cargo.toml)
License: Apache-2.0
Description-Content-Type: text/markdown

END
    cat >"$metadata/WHEEL" <<END
Wheel-Version: 1.0
Generator: ketcd
Root-Is-Purelib: false
Tag: py3-none-manylinux_2_17_$(uname -m)
Tag: py3-none-musllinux_1_1_$(uname -m)
END
    SOURCE_DATE_EPOCH=315532800 /usr/bin/python3 -m wheel pack --dest-dir "$artifacts" "$root"
}

image() {
    local name=$1 file=$artifacts/$1-image-$version-$platform.tar
    buildah build --quiet --build-context program="$target/static" --build-arg DEBIAN="${DEBIAN:-docker.io/library/debian:12-slim}" --file deploy/Dockerfile \
        --tag "$name:$version" "${@:2}" .
    rm -f "$file"
    buildah push --quiet "$name:$version" "docker-archive:$file:docker.io/library/$name:$version"
    gzip -nf "$file"
}

chart() {
    local root=$target/chart
    grep -qx "appVersion: $version" deploy/helm/ketcd/Chart.yaml || die "Chart.yaml does not have appVersion: $version"
    rm -rf "$root"
    mkdir -p "$root"
    cp -R deploy/helm/ketcd "$root"
    sed -i "s|^  repository: ketcd$|  repository: ${registry:-ketcd}|" "$root/ketcd/values.yaml"
    archive "${chart_file##*/}" --exclude=examples -C "$root" ketcd
}

# push_image NAME DESTINATION: pushes the archives of both processors under one tag.
push_image() {
    local list=localhost/$1-list:$version processor image
    buildah manifest rm "$list" >/dev/null 2>&1 || true
    buildah manifest create "$list" >/dev/null
    for processor in x86_64 aarch64; do
        # Debian's buildah cannot read a compressed archive.
        gzip -dc "$artifacts/$1-image-$version-linux-$processor.tar.gz" >"$target/image.tar"
        # Both archives have the same tag, so each image is named by its id.
        image=$(buildah pull --quiet "docker-archive:$target/image.tar")
        rm "$target/image.tar"
        buildah manifest add "$list" "containers-storage:$image" >/dev/null
    done
    buildah manifest push --quiet --all --rm --format v2s2 "$list" "docker://$2:$version"
}

push() {
    local file
    [ -n "$registry" ] || die "set REGISTRY, for example to ghcr.io/OWNER/REPOSITORY"
    { has buildah && has helm; } || die "the push needs buildah and helm"
    for file in "$artifacts"/{ketcd,ketcd-kafka}-image-"$version"-linux-{x86_64,aarch64}.tar.gz "$chart_file"; do
        [ -f "$file" ] || die "$file is missing, so nothing is pushed"
    done
    helm show values "$chart_file" | grep -xF "  repository: $registry" >/dev/null ||
        die "the chart does not name the image $registry: write it again with the same REGISTRY"

    push_image ketcd "$registry"
    push_image ketcd-kafka "$registry/kafka"
    # The chart comes last, so that it never names an image that is missing.
    helm push "$chart_file" "oci://$registry/charts"
}

[ "${TAG:-v$version}" = "v$version" ] || die "the tag is $TAG, but Cargo.toml has version $version"
mkdir -p "$artifacts"
case ${1:-} in
    program)
        # The program contains glibc, whose licence must come with it.
        cat /usr/share/doc/libc6/copyright /usr/share/common-licenses/LGPL-2.1 >"$target/static/LICENSE.glibc"
        archive "ketcd-$version-$platform.tar.gz" LICENSE README.md -C "$target/static" ketcd LICENSE.glibc
        wheel
        ;;
    images)
        has buildah || apt_install buildah || die "the images need buildah"
        # This needs no container runtime, and so also works within a container.
        export BUILDAH_ISOLATION=${BUILDAH_ISOLATION:-chroot}
        image ketcd
        image ketcd-kafka --target kafka
        ;;
    chart) chart ;;
    push) push ;;
    checksums) (cd "$artifacts" && sha256sum -- ketcd-* >SHA256SUMS && cat SHA256SUMS) ;;
    *) die "usage: release.sh program|images|chart|checksums|push" ;;
esac
