#!/usr/bin/env bash
# in.sh COMMAND...: runs a command where pods and services are reached, with kubectl, helm and traefik on its PATH.
. "$(dirname "$0")/lib.sh"
mkdir -p "$run/bin"
ln -sf "$etcd" "$run/bin/etcd"
for name in kubectl helm traefik; do ln -sf "$tools/$name" "$run/bin/$name"; done
PATH=$run/bin:$PATH in_cluster "$@"
