#!/usr/bin/env bash
# A Kubernetes of three nodes on this machine, each a zone of its own. It needs root.
#
#   up.sh IMAGE.tar...      then: in.sh kubectl get nodes
#
# All of it lives in namespaces of its own (network, mounts, processes): it opens no port of this machine and changes no firewall.
# There is no registry: pods run the images that are given here. Each node has 80 volumes of 100 GiB on this machine's disk, for one use each.
. "$(dirname "$0")/lib.sh"
[ "$(id -u)" = 0 ] || die "needs root"
[ -x "$tools/kubelet" ] || die "no $tools/kubelet: tests/setup/kubernetes.sh"
[ -x "$etcd" ] || die "no $etcd: tests/setup/etcd.sh"
"$here/down.sh"
mkdir -p "$run/log" "$run/config"

# One certificate for all parts: authority, server and administrator.
names=$(printf 'IP:10.100.0.%d,' $(seq 11 $((10 + nodes))))IP:127.0.0.1,IP:10.96.0.1,IP:10.100.0.1,DNS:localhost,DNS:kubernetes.default.svc
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 30 -subj "/O=system:masters/CN=admin" \
    -addext "subjectAltName=$names" -addext "extendedKeyUsage=serverAuth,clientAuth" \
    -keyout "$run/key.pem" -out "$run/cert.pem" 2>/dev/null
for file in "$here"/config/*; do sed "s,@RUN@,$run,g" "$file" >"$run/config/$(basename "$file")"; done
mv "$run/config/kubeconfig" "$KUBECONFIG"

setsid unshare --mount --propagation slave --net --pid --uts --ipc --fork --kill-child --mount-proc \
    "$here/inside.sh" </dev/null >"$run/log/inside.log" 2>&1 &
until pid=$(cat "/proc/$!/task/$!/children") && [ -n "$pid" ]; do sleep 0.05; done
echo "${pid%% *} $(started_at "${pid%% *}")" >"$run/first-process"

within() { # within SECONDS COMMAND...: until it succeeds
    local end=$((SECONDS + $1))
    shift
    until "$@" >/dev/null 2>&1; do
        first_process >/dev/null || die "the cluster ended: $(cat "$run/log/inside.log")"
        [ $SECONDS -lt $end ] || die "not in time: $* (logs: $run/log, $run/node-*/log)"
        sleep 0.2
    done
}
for n in $(seq $nodes); do
    ctr=(ctr --address "$run/node-$n/containerd.sock" --namespace k8s.io)
    within 60 "${ctr[@]}" version
    for image in "$@"; do "${ctr[@]}" images import "$image" >/dev/null; done
done
within 120 kubectl get --raw /readyz
{
    echo '{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: "true"}}, provisioner: kubernetes.io/no-provisioner, volumeBindingMode: WaitForFirstConsumer}'
    for n in $(seq $nodes); do for v in $(seq 80); do
        mkdir -p "$run/node-$n/volumes/$v"
        cat <<YAML
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: node-$n-$v}
spec:
  capacity: {storage: 100Gi}
  accessModes: [ReadWriteOnce]
  storageClassName: local
  local: {path: $run/node-$n/volumes/$v}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [node-$n]}]}]}}
YAML
    done; done
} | kubectl create -f - >/dev/null
for n in $(seq $nodes); do within 120 kubectl wait --for=condition=Ready "node/node-$n" --timeout=5s; done
within 60 kubectl get serviceaccount default
