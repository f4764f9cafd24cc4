#!/usr/bin/env bash
# Ends the cluster with its pods: the kernel ends every process of it with the first one, and its mounts and network with them.
. "$(dirname "$0")/lib.sh"
if pid=$(first_process); then
    kill -KILL "$pid"
    while first_process >/dev/null; do sleep 0.05; done
fi
for _ in $(seq 100); do
    find /sys/fs/cgroup -depth -type d -path '*/ketcd-kubernetes*' -exec rmdir {} + 2>/dev/null || true
    [ -n "$(find /sys/fs/cgroup -maxdepth 2 -type d -name ketcd-kubernetes)" ] || break
    sleep 0.05
done
rm -rf "$run"
