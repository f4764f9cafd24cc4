#!/usr/bin/env bash
# `make image`: builds both images and tries each. tests/README.md describes the variables ENGINE, BASES and PROGRAM.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/../../setup/lib.sh"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
options=(--file deploy/Dockerfile)
[ -z "${PROGRAM:-}" ] || cp "$PROGRAM" "$work/ketcd"
cd "$repository"

[ -n "${ENGINE:-}" ] || if timeout 20 docker info >/dev/null 2>&1; then ENGINE=docker; else ENGINE=buildah; fi
case $ENGINE in
    docker) export DOCKER_BUILDKIT=1 ;;
    buildah)
        need_package buildah buildah
        need_package ip iproute2
        # This needs no container runtime, and so also works within a container.
        export BUILDAH_ISOLATION=chroot
        # Without cached layers each run would compile the program again. OCI's format has no SHELL.
        options+=(--layers --format docker)
        ;;
    *) die "ENGINE is docker or buildah, not $ENGINE" ;;
esac

pull_bases() {
    local image
    while read -r image; do
        "$ENGINE" inspect --type image "$image" >/dev/null 2>&1 || "$ENGINE" pull "$image" || return
    done < <(sed -nE 's/^ARG (RUST|DEBIAN)=//p' deploy/Dockerfile)
}

[ -n "${BASES:-}" ] || if pull_bases; then BASES=registry; else BASES=local; fi
say "image: building with ENGINE=$ENGINE BASES=$BASES"
case $BASES in
    registry) ;;
    local)
        tag=$(tests/packaging/image/bases.sh "$ENGINE")
        # Packages and crates are reached as this machine reaches them.
        options+=(--network host --build-arg "DEBIAN=localhost/ketcd-base-debian:$tag" --build-arg "RUST=localhost/ketcd-base-rust:$tag")
        ;;
    *) die "BASES is registry or local, not $BASES" ;;
esac

# Both images get this program, also if a source changes while it compiles.
[ -n "${PROGRAM:-}" ] || "$ENGINE" build "${options[@]}" --target program --output "type=local,dest=$work" .
options+=(--build-context "program=$work")
"$ENGINE" build "${options[@]}" --tag localhost/ketcd:latest .
"$ENGINE" build "${options[@]}" --tag localhost/ketcd:kafka --target kafka .
tests/packaging/image/try.sh "$ENGINE" localhost/ketcd:latest
tests/packaging/image/try.sh "$ENGINE" localhost/ketcd:kafka
