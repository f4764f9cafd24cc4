# shellcheck shell=bash disable=SC2034
# Where the cluster lies and how it is entered. Sourced by the other scripts of this folder.
set -eu
here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
parts=${KETCD_PEERS:-${XDG_CACHE_HOME:-$HOME/.cache}/ketcd-peers}/kubernetes
tools=$parts/tools/bin
etcd=$(echo "$parts"/../etcd-3.*/etcd)
run=${KETCD_TEST_KUBERNETES:-${TMPDIR:-/tmp}/ketcd-kubernetes}
nodes=3
export KUBECONFIG=$run/kubeconfig KUBECACHEDIR=$run/cache

die() { echo "$*" >&2; exit 2; }
# The time at which a process started: a pid alone may be another process's by now.
started_at() { awk '{ sub(/.*\) /, ""); print $20 }' "/proc/$1/stat" 2>/dev/null; }
# The first process of the cluster, if it is the one that up.sh started.
first_process() {
    local pid start
    read -r pid start 2>/dev/null <"$run/first-process" && [ "$(started_at "$pid")" = "$start" ] && echo "$pid"
}
is_inside() { [ "$(hostname)" = ketcd-kubernetes ]; }
# in_cluster COMMAND...: with the cluster's network and names, and this machine's files.
in_cluster() {
    local pid
    if is_inside; then "$@"; return; fi
    pid=$(first_process) || die "no cluster is up: $here/up.sh"
    nsenter --target "$pid" --mount --uts --ipc --net --pid --wdns="$PWD" -- "$@"
}
kubectl() { in_cluster "$tools/kubectl" "$@"; }
