#!/usr/bin/env bash
# outside.sh COMMAND...: runs a command on a machine beside the nodes. It reaches their addresses, and no pod and no service.
# Its names below kafka.example.com lead to the address where a test runs a gateway.
. "$(dirname "$0")/lib.sh"
if ! is_inside; then in_cluster "$(realpath "$0")" "$@"; exit; fi
if [ ! -e /run/netns/outside ]; then
    ip netns add outside
    ip link add outside0 type veth peer name eth0 netns outside
    ip link set outside0 master lan0 up
    ip -n outside addr add 10.100.0.100/24 dev eth0
    ip -n outside link set eth0 up
    printf '127.0.0.1 localhost %s\n' "$(hostname)" >"$run/hosts"
    printf '10.100.0.1 %s.kafka.example.com\n' bootstrap broker-{0..11} >>"$run/hosts"
fi
# `ip netns exec` gives the command mounts of its own.
# shellcheck disable=SC2016
exec ip netns exec outside sh -c 'mount --bind "$0" /etc/hosts && exec "$@"' "$run/hosts" "$@"
