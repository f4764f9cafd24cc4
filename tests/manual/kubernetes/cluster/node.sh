#!/usr/bin/env bash
# One node: containerd, kubelet and kube-proxy in namespaces of their own.
#
#   node.sh kill N      all of its processes end at once, as without power
#   node.sh start N     it starts, with the data that it had
#   node.sh cut N       no packet reaches or leaves it
#   node.sh join N      packets flow again
. "$(dirname "$0")/lib.sh"
[ $# = 2 ] || die "usage: node.sh kill|start|cut|join N"
name=node-$2 dir=$run/node-$2 address=10.100.0.$((10 + $2))

inside() { # The first process of the node.
    hostname "$name"
    mount --make-rshared /
    mount -t tmpfs -o mode=755 tmpfs /run
    mount --bind "$dir/log" /var/log
    mount -t overlay -o "lowerdir=/var/lib,upperdir=$dir/var,workdir=$dir/work" overlay /var/lib
    # The kubelet sets these for the whole machine unless it finds them so: it sees copies.
    while read -r key value; do
        echo "$value" >"/run/${key//\//-}"
        mount --bind "/run/${key//\//-}" "/proc/sys/$key"
    done <<'KEYS'
vm/overcommit_memory 1
vm/panic_on_oom 0
kernel/panic 10
kernel/panic_on_oops 1
kernel/keys/root_maxkeys 1000000
kernel/keys/root_maxbytes 25000000
KEYS
    until ip link set eth0 up 2>/dev/null; do sleep 0.02; done
    ip link set lo up
    ip addr add "$address/24" dev eth0
    ip route add default via 10.100.0.1
    for other in $(seq $nodes); do
        [ "node-$other" = "$name" ] || ip route add "10.244.$other.0/24" via "10.100.0.$((10 + other))"
    done
    echo 1 >/proc/sys/net/ipv4/ip_forward
    echo 1 >/proc/sys/net/bridge/bridge-nf-call-iptables
    for controller in /sys/fs/cgroup/*/ketcd-kubernetes/; do mkdir -p "$controller$name"; done
    for f in cpus mems; do cat "/sys/fs/cgroup/cpuset/cpuset.$f" >"/sys/fs/cgroup/cpuset/ketcd-kubernetes/$name/cpuset.$f"; done
    for file in containerd.toml kubelet.yaml network.conflist; do
        sed "s,@DIR@,$dir,g; s,@N@,${name#node-},g; s,@NAME@,$name,g; s,@ADDRESS@,$address,g" "$run/config/$file" >"$dir/$file"
    done
    mv "$dir/network.conflist" "$dir/cni/"
    rm -f "$dir/containerd.sock"
    trap 'exit 1' TERM
    part() {
        local log=$dir/log/$1.log
        shift
        { "$@" >>"$log" 2>&1 || :; echo "$1 ended: $(tail -n 1 "$log")"; kill -TERM 1; } &
    }
    part containerd containerd --config "$dir/containerd.toml"
    until [ -S "$dir/containerd.sock" ] && "$tools/kubectl" get --raw /readyz >/dev/null 2>&1; do sleep 0.1; done
    part kubelet "$tools/kubelet" --config="$dir/kubelet.yaml" --kubeconfig="$KUBECONFIG" --root-dir="$dir/kubelet" \
        --hostname-override="$name" --node-ip="$address" --node-labels="topology.kubernetes.io/zone=zone-${name#node-}"
    part kube-proxy "$tools/kube-proxy" --config="$run/config/proxy.yaml" --hostname-override="$name"
    wait
}

if [ "$1" != inside ] && ! is_inside; then in_cluster "$(realpath "$0")" "$@"; exit; fi
case $1 in
    cut) ip link set "$name" down ;;
    join) ip link set "$name" up ;;
    kill)
        pid=$(cat "$dir/pid")
        first=$(cat "/proc/$pid/task/$pid/children")
        # First, so that no connection closes: others hear nothing any more.
        ip link delete "$name"
        kill -KILL "$pid"
        while [ -e "/proc/${first%% *}" ]; do sleep 0.05; done ;;
    start)
        [ ! -e "/sys/class/net/$name" ] || die "$name runs already"
        mkdir -p "$dir"/{pods,cni,kubelet,log,var,work}
        setsid unshare --mount --propagation slave --net --pid --uts --ipc --fork --kill-child --mount-proc \
            "$here/node.sh" inside "$2" </dev/null >>"$dir/log/node.log" 2>&1 &
        echo $! >"$dir/pid"
        until child=$(cat "/proc/$!/task/$!/children") && [ -n "$child" ]; do sleep 0.02; done
        ip link add "$name" type veth peer name eth0 netns "${child%% *}"
        ip link set "$name" master lan0 up ;;
    inside) inside ;;
    *) die "no '$1': kill, start, cut or join" ;;
esac
