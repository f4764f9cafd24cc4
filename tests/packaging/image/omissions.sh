#!/usr/bin/env bash
# Tests that sources.sh finds each kind of missing file, and that local data stays out of a build. It uses the real Dockerfile and
# .dockerignore with a workspace of a few lines.
# shellcheck source=tests/packaging/image/lib.sh
. "$(dirname "$0")/lib.sh"
mkdir -p "$work/project/deploy"
cd "$work/project"
export CARGO_TARGET_DIR=$PWD/target

write() { mkdir -p "$(dirname "$1")"; printf '%s\n' "${@:2}" >"$1"; }
package() { write "$1/Cargo.toml" '[package]' "name = '$2'" "edition = '2024'" "${@:3}"; }
reset() { cp "$repository/.dockerignore" .; cp "$repository/deploy/Dockerfile" deploy/; }
build() { "${CARGO:-cargo}" test --quiet --no-run --workspace; }
check() { "$repository/tests/packaging/image/sources.sh" target/debug >"$work/printed" 2>&1; }
fail() { cat "$work/printed"; echo "FAILED: $*"; exit 1; }
# refused TEXT: the check must fail, and say this.
refused() {
    ! check || fail "sources.sh does not notice: $1"
    grep -qF "$1" "$work/printed" || fail "sources.sh does not say: $1"
    reset
}

package . ketcd '[workspace]' "members = ['tests/harness']" '[dependencies]' "a-layer.path = 'src/layer'" '[[test]]' "name = 'manual'"
package src/layer a-layer '[lib]' "path = 'lib.rs'"
package tests/harness harness
write src/main.rs 'mod command;' 'fn main() {}'
write src/lib.rs '#![doc = include_str!("ARCHITECTURE.md")]' '#[cfg(test)] const _: &str = include_str!("../tests/fixture.pem");'
write src/layer/lib.rs 'mod module;' 'const _: &str = include_str!("../files/a page.html");'
write src/layer/build.rs 'fn main() {}'
sources=(src/{command.rs,ARCHITECTURE.md,layer/module.rs,'files/a page.html'})
private=(.git/config .env .cargo/credentials.toml ketcd-data/0.log my-data/0.log config/mine.toml deploy/values.yaml target/a tests/harness/target/a
    tests/ketcd-data/0.log src/.env tests/tls.key tests/fixture.pem)
for file in "${sources[@]}" "${private[@]}" tests/manual/main.rs tests/harness/src/lib.rs; do write "$file"; done
reset
build
check || fail "sources.sh refuses a complete stage"

stage=$(files_of_build_stage)
for file in "${private[@]}"; do [ ! -e "$stage/$file" ] || fail "$file reaches the build"; done

for file in "${sources[@]}" Cargo.lock src/layer/{Cargo.toml,build.rs} tests/harness/Cargo.toml; do
    echo "$file" >>.dockerignore
    refused "$file"
done
sed -i 's|^COPY \. \.$|COPY Cargo.* ./\nCOPY src src\nCOPY tests/harness tests/harness|' deploy/Dockerfile
refused "can't find \`manual\` test"

write docs/new.md
write src/layer/module.rs 'const _: &str = include_str!("../../docs/new.md");'
build
refused docs/new.md

rm -r target
refused "has no build"
echo "ok: each omission from the image's build is found, and local data stays out"
