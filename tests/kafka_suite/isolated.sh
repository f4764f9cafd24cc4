#!/usr/bin/env bash
# isolated.sh ETCD JAVA_ARGUMENT...: runs a JVM beside an etcd of its own, in new namespaces.
#
# - The network has only loopback, because some of Kafka's tests connect to fixed ports.
# - The kernel ends all processes of the namespace when the JVM ends, or when the caller does.
# - The data of etcd and of the brokers is in memory, where it needs no fsync and no cleaning up.
set -euo pipefail

# The script calls itself, and is then the first process of the new namespace.
if [ $$ != 1 ]; then
    exec setpriv --pdeathsig KILL unshare --map-root-user --net --pid --mount-proc --kill-child "$0" "$@"
fi

etcd=$1
shift
url=http://127.0.0.1:2379

ip link set lo up
mkdir -p tmp
mount -t tmpfs none tmp

"$etcd" --data-dir tmp/etcd --listen-client-urls $url --advertise-client-urls $url \
    --heartbeat-interval 50 --election-timeout 250 >etcd.log 2>&1 &
exec java -Djava.io.tmpdir="$PWD/tmp" -Dketcd.etcd=$url "$@"
