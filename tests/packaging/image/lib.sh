# shellcheck shell=bash
# What sources.sh and its test share.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "${BASH_SOURCE[0]}")/../../setup/lib.sh"
need_package buildah buildah
need_package jq jq
work=$(mktemp -d)
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT

# Copies the files that cargo finds in the stage `build` of ./deploy/Dockerfile, and prints their folder. buildah runs the stage up to cargo,
# on an empty base and without its commands, so COPY and .dockerignore mean what they mean in a real build.
files_of_build_stage() {
    awk 'sub(/\\$/, "") { begun = begun $0; next } { $0 = begun $0; begun = "" }
        /^FROM / { inside = / AS build$/; if (inside) print "FROM scratch"; next }
        inside && /^RUN .*cargo build/ { exit }
        inside && !/^RUN /' deploy/Dockerfile >"$work/Dockerfile"
    local ignore=deploy/Dockerfile.dockerignore
    [ -f $ignore ] || ignore=.dockerignore
    buildah --root "$work/storage" --runroot "$work/run" --storage-driver vfs build --quiet --isolation chroot \
        --file "$work/Dockerfile" --ignorefile $ignore --output "type=local,dest=$work/stage" . >/dev/null || return
    echo "$work/stage$(awk '/^WORKDIR / { folder = $2 } END { print folder }' "$work/Dockerfile")"
}
