#!/usr/bin/env bash
# deny.sh ARGUMENT...: runs cargo-deny from conda-forge. Without micromamba, a `cargo-deny` on the PATH is used.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
take_turns deny
if conda_install deny cargo-deny=0.19.0; then PATH=$peers/deny/bin:$PATH; fi
has cargo-deny || die "cargo-deny not found: install micromamba, or run: cargo install --locked cargo-deny"
cd "$repository"
cargo-deny --locked "$@"
