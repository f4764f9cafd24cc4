#!/usr/bin/env bash
# Debian's Chromium, the library that drives it, and the checkers for the page's scripts.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
npm_install browser tests/system/browser
has chromium-headless-shell || apt_install --no-install-recommends chromium-headless-shell fonts-dejavu-core ||
    say "browser: Chromium is not installed, and installing it needs root: its tests will be skipped"
