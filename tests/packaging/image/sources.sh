#!/usr/bin/env bash
# sources.sh BUILT: fails if the stage `build` of the Dockerfile lacks a file that the build reads. It runs at the top of a workspace and
# compiles nothing: BUILT, such as target/debug, has rustc's lists of the files that it has read.
# shellcheck source=tests/packaging/image/lib.sh
. "$(dirname "$0")/lib.sh"
built=${1:?usage: sources.sh target/debug}
cargo=${CARGO:-cargo}
fail() { echo "FAILED: $*" >&2; exit 1; }

# Prints kind, name and first file of each crate of the workspace that the program is built from.
crates() {
    local packages
    packages=$("$cargo" tree --locked --package ketcd --edges normal,build --prefix none | cut -d ' ' -f 1)
    "$cargo" metadata --no-deps --format-version 1 | jq -r --arg packages "$packages" '
        .workspace_root as $root | .packages[] | select(.name | IN($packages | split("\n")[])) | .targets[]
        | select((.kind[0] | IN("bin", "test", "bench", "example") | not) or (.kind[0] == "bin" and .name == "ketcd"))
        | [.kind[0], (.name | gsub("-"; "_")), (.src_path | ltrimstr($root + "/"))] | @tsv'
}

# read_by KIND NAME FIRST: prints the files of the latest build of a crate. `cargo test` does not write the list for the whole program, ketcd.d.
read_by() {
    local list latest=''
    for list in "$built"/build/*/*/out/"$2"{,-*}.d; do
        grep -qsxF "$3:" "$list" || continue
        # Unit tests have the name of their crate, and read more files.
        case $1 in
            bin) cmp -s "${list%.d}" "$built/$2" || continue ;;
            custom-build) ;;
            *) grep -qE '\.(rlib|so): ' "$list" || continue ;;
        esac
        [ "$latest" -nt "$list" ] || latest=$list
    done
    [ -n "$latest" ] || fail "$built has no build of $3: run make test or cargo build first"
    sed -n '/^#/d; s/\\ / /g; s/:$//p' "$latest"
}

stage=$(files_of_build_stage)
crates | while read -r kind name first; do read_by "$kind" "$name" "$first"; done >"$work/read"
[ -s "$work/read" ] || fail "cargo names no crate of the program"
for file in Cargo.toml Cargo.lock .cargo/config.toml rust-toolchain.toml; do [ ! -f $file ] || echo $file; done >>"$work/read"

generated=$(realpath --relative-base=. "$built")
missing=$(xargs -d '\n' realpath --canonicalize-missing --no-symlinks --relative-base=. <"$work/read" | sort -u |
    while read -r file; do [[ $file = "$generated"/* || -f $stage/$file ]] || echo "$file"; done)
[ -z "$missing" ] || fail "deploy/Dockerfile or .dockerignore keeps these files from the build:"$'\n'"$missing"
# Cargo also wants the manifests and targets that it does not build, and a lock file that fits them. `fetch` checks them as `build` does.
"$cargo" fetch --locked --manifest-path "$stage/Cargo.toml" --target "$(rustc --print host-tuple)" ||
    fail "cargo refuses the files that deploy/Dockerfile and .dockerignore give it"
echo "ok: the image's build has the $(sort -u "$work/read" | wc -l) files that it reads"
