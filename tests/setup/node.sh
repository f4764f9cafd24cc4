#!/usr/bin/env bash
# kafkajs and codecs for it that need no native build.
. "$(dirname "$0")/lib.sh"
npm_install node tests/system/clients/node
