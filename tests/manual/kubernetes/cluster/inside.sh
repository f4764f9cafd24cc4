#!/usr/bin/env bash
# The first process of the cluster: the parts of Kubernetes that are on no node. Started by up.sh in namespaces of its own.
. "$(dirname "$0")/lib.sh"
hostname ketcd-kubernetes
mount --make-rshared /
mount -t tmpfs -o mode=755 tmpfs /run
printf 'nameserver 10.100.0.1\nsearch default.svc.cluster.local svc.cluster.local cluster.local\noptions ndots:5\n' >/run/resolv.conf
mount --bind /run/resolv.conf /etc/resolv.conf
ip link set lo up
ip link add lan0 type bridge
ip addr add 10.100.0.1/24 dev lan0
ip link set lan0 up
ip route add default via 10.100.0.254 dev lan0
for n in $(seq $nodes); do ip route add "10.244.$n.0/24" via "10.100.0.$((10 + n))"; done
for controller in /sys/fs/cgroup/*/; do
    [ "$controller" = /sys/fs/cgroup/unified/ ] || mkdir -p "$controller/ketcd-kubernetes"
done
# A new cpuset has no processors and no memory until it is given some.
for f in cpus mems; do cat "/sys/fs/cgroup/cpuset/cpuset.$f" >"/sys/fs/cgroup/cpuset/ketcd-kubernetes/cpuset.$f"; done

# A part that ends, ends the cluster.
trap 'exit 1' TERM
part() { # part NAME ARGUMENT...
    local name=$1
    shift
    { PATH=${etcd%/*}:$tools:$PATH "$name" "$@" >>"$run/log/$name.log" 2>&1 || :; echo "$name ended: $(tail -n 1 "$run/log/$name.log")"; kill -TERM 1; } &
}
part etcd --name local --data-dir "$run/etcd" --unsafe-no-fsync \
    --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
    --listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 --initial-cluster local=http://127.0.0.1:2380
# The feature gate copies the zone of a node to its pods; from 1.35 on that is the default.
part kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=10.100.0.1 --secure-port=6443 \
    --service-cluster-ip-range=10.96.0.0/16 --authorization-mode=Node,RBAC --allow-privileged=true --profiling=false \
    --feature-gates=PodTopologyLabelsAdmission=true \
    --tls-cert-file="$run/cert.pem" --tls-private-key-file="$run/key.pem" --client-ca-file="$run/cert.pem" \
    --service-account-issuer=https://kubernetes.default.svc --service-account-key-file="$run/cert.pem" --service-account-signing-key-file="$run/key.pem" \
    --kubelet-client-certificate="$run/cert.pem" --kubelet-client-key="$run/key.pem" --kubelet-certificate-authority="$run/cert.pem" \
    --kubelet-preferred-address-types=InternalIP
for n in $(seq $nodes); do "$here/node.sh" start "$n"; done
until "$tools/kubectl" get --raw /readyz >/dev/null 2>&1; do sleep 0.1; done
part kube-controller-manager --kubeconfig="$KUBECONFIG" --bind-address=127.0.0.1 --leader-elect=false \
    --service-account-private-key-file="$run/key.pem" --root-ca-file="$run/cert.pem" \
    --cluster-signing-cert-file="$run/cert.pem" --cluster-signing-key-file="$run/key.pem"
part kube-scheduler --kubeconfig="$KUBECONFIG" --bind-address=127.0.0.1 --leader-elect=false
part kube-proxy --config="$run/config/proxy.yaml" --hostname-override=node-1
part coredns -conf "$run/config/Corefile"
wait
