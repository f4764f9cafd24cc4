#!/usr/bin/env bash
# Installs libfaketime from Debian: tests set the clock of one broker with it.
. "$(dirname "$0")/lib.sh"
has faketime && { say "faketime: ready"; exit 0; }
apt_install faketime || say "faketime: not installed, and installing it needs root: its tests will be skipped"
