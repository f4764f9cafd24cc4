#!/usr/bin/env bash
# Builds the clients franz-go, sarama and kafka-go: one static program.
. "$(dirname "$0")/lib.sh"
need_or_leave go go "Go"
take_turns go
from=$repository/tests/system/clients/go
hash=$(inputs_hash "$0" "$from/go.mod" "$from/go.sum" "$from"/*.go)
is_installed go "$hash" && { say "go: ready"; exit 0; }

say "go: building the program of the Go clients"
mkdir -p "$peers/go"
(cd "$from" && go_build -mod=readonly -o "$peers/go/agent" .)
mark_installed go "$hash"
