#!/usr/bin/env bash
# Debian's Chromium, the library that drives it, and the checkers for the page's scripts.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
need_or_leave browser node "Node.js"
need_or_leave browser npm "npm"
take_turns browser
has chromium-headless-shell || apt_install --no-install-recommends chromium-headless-shell fonts-dejavu-core ||
    say "browser: Chromium is not installed, and installing it needs root: its tests will be skipped"
from=$repository/tests/browser
hash=$(inputs_hash "$0" "$from/package.json" "$from/package-lock.json")
is_installed browser "$hash" && { say "browser: ready"; exit 0; }

say "browser: installing Playwright and TypeScript"
rm -rf "$peers/browser"
mkdir -p "$peers/browser"
cp "$from/package.json" "$from/package-lock.json" "$from/.npmrc" "$peers/browser/"
(cd "$peers/browser" && npm ci --silent --ignore-scripts --no-audit --no-fund)
mark_installed browser "$hash"
