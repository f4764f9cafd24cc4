#!/usr/bin/env bash
# Installs the checkers of deploy/: kustomize and helm from conda-forge, a program with Kubernetes' validation, and promtool from Debian.
. "$(dirname "$0")/lib.sh"
need_or_leave deploy go "Go"
# The scripts of the image run with the programs of this machine.
need_package nc.openbsd netcat-openbsd
take_turns deploy
from=$repository/tests/system/deploy/render
hash=$(inputs_hash "$0" "$from/go.mod" "$from/go.sum" "$from"/*.go)
is_installed deploy "$hash" && { say "deploy: ready"; exit 0; }

mkdir -p "$peers/deploy"
if conda_install deploy/tools kustomize=5.7.1 kubernetes-helm=3.19.0; then
    say "deploy: building Kubernetes' validation"
    tags=programs
else
    say "deploy: building kustomize, helm and Kubernetes' validation (about a minute, once)"
    tags=
fi
(cd "$from" && go_build -mod=readonly -tags "$tags" -o "$peers/deploy/render" .)

apt_program prometheus promtool "$peers/deploy" || say "deploy: promtool not found, its tests will be skipped"
mark_installed deploy "$hash"
