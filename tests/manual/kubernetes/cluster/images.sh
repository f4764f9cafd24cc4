#!/usr/bin/env bash
# images.sh KETCD FOLDER: the images that the tests' pods run, as archives in FOLDER. KETCD is the program that deploy/Dockerfile
# puts into the broker's image; it is there under its version, as `next` to update to, and under each released version, for its chart.
. "$(dirname "$0")/lib.sh"
program=$(realpath "$1") folder=$2
repository=$(cd "$here/../../../.." && pwd)
mkdir -p "$folder"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
buildah() { command buildah --root "$parts/buildah" --runroot "$work/run" "$@"; }

released_versions() {
    local release
    for release in "$repository"/tests/integration/released/versions/*; do
        git -C "$repository" show "$(cat "$release/commit"):Cargo.toml" | sed -n 's/^version = "\(.*\)"/\1/p'
    done | sort -u
}

base=$(buildah from scratch)
buildah copy -q "$base" "$parts/../debian" / >/dev/null
# With these the build needs no package mirror.
buildah copy -q "$base" /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/ >/dev/null
buildah commit -q --rm "$base" localhost/debian >/dev/null
mkdir "$work/program"
cp "$program" "$work/program/ketcd"
strip "$work/program/ketcd"
buildah build -q --isolation chroot --build-arg DEBIAN=localhost/debian --build-context program="$work/program" \
    -f "$repository/deploy/Dockerfile" -t ketcd "$repository" >/dev/null
for tag in "$("$program" --version | cut -d" " -f2)" next $(released_versions); do
    rm -f "$folder/ketcd-$tag.tar"
    buildah push -q ketcd "docker-archive:$folder/ketcd-$tag.tar:docker.io/library/ketcd:$tag"
done

# static NAME PROGRAM... [-- COMMAND...]: an image of static programs.
static() {
    local name=$1 image program
    shift
    image=$(buildah from scratch)
    while [ $# -gt 0 ] && [ "$1" != -- ]; do
        buildah copy -q "$image" "$1" /usr/bin/ >/dev/null
        shift
    done
    shift
    buildah config --env PATH=/usr/bin --cmd "[$(printf '"%s",' "$@" | sed 's/,$//')]" "$image"
    buildah commit -q --rm "$image" static >/dev/null
    program=$(basename "${name%:*}")
    rm -f "$folder/$program.tar"
    buildah push -q static "docker-archive:$folder/$program.tar:$name"
}
static docker.io/library/pause:1 "$(command -v busybox)" -- busybox sleep 2000000000
# It stands for the images of Kafka, in which deploy/adopt.sh runs these programs.
for name in cat id sleep; do cp "$(command -v busybox)" "$work/$name"; done
static docker.io/library/kafka:1 "$work"/{cat,id,sleep} -- sleep 2000000000
# The name and version that the manifests have.
static "$(sed -n 's/.*image: \(.*\/etcd:.*\)/\1/p' "$repository/deploy/kubernetes/overlays/cluster/etcd.yaml")" "$etcd" "${etcd}ctl" -- etcd
