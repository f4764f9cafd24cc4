#!/usr/bin/env bash
# Installs valgrind from Debian: a test and `make bench-instructions` count the broker's instructions with it.
. "$(dirname "$0")/lib.sh"
has valgrind && { say "valgrind: ready"; exit 0; }
apt_install valgrind || say "valgrind: not installed, and installing it needs root: its test will be skipped"
