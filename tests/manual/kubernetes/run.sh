#!/usr/bin/env bash
# `make kubernetes`: starts a Kubernetes on this machine, runs the tests of this folder inside of its network and ends it.
# KEEP=1 lets it run on; arguments are for the tests.
set -eu
cd "$(dirname "$0")/../../.."
cluster=tests/manual/kubernetes/cluster
target=${CARGO_TARGET_DIR:-target}
images=$(mktemp -d)
trap 'rm -rf "$images"; [ -n "${KEEP:-}" ] || $cluster/down.sh' EXIT
$cluster/images.sh "${KETCD_TEST_PROGRAM:-$target/release/ketcd}" "$images"
$cluster/up.sh "$images"/*.tar
# A filter for this module would add to those among the arguments, so the other modules are skipped.
mapfile -t others < <(sed -n '/^mod kubernetes;/d; s/^mod \(.*\);/--skip=\1::/p' tests/manual/main.rs)
# One after the other: three nodes share this machine.
$cluster/in.sh cargo test --locked --test manual -- --nocapture --test-threads=1 "${others[@]}" "$@"
