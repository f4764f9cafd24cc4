#!/usr/bin/env bash
# Checks the workflows with actionlint, and their commands with ShellCheck, both from conda-forge. Without micromamba, those on the PATH are used.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
take_turns actionlint
if conda_install actionlint actionlint=1.7.12 shellcheck=0.11.0; then PATH=$peers/actionlint/bin:$PATH; fi
has actionlint || die "actionlint not found: install it, or micromamba"
cd "$repository" || exit
actionlint .github/workflows/*.yml
