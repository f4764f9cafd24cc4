# shellcheck shell=bash
# Gives the shell that reads this file three machines, kafka-1 to kafka-3, on a network without a route out. Each machine is a set of
# namespaces with its own /etc, /root, /usr/local and /var. The scripts beside this file stand in for ssh, scp, systemctl and sysctl.
export MACHINES=$PWD/target/machines
stand_ins=$(realpath tests/integration/docs/machines)
PATH=$stand_ins:$PATH

mkdir -p "$MACHINES"
printf '127.0.0.1 localhost\n192.0.2.1 kafka-1\n192.0.2.2 kafka-2\n192.0.2.3 kafka-3\n' >"$MACHINES/hosts"
mount --bind "$MACHINES/hosts" /etc/hosts

ip link add lan type bridge
ip address add 192.0.2.100/24 dev lan
ip link set lan up

for number in 1 2 3; do
    disk=$MACHINES/kafka-$number
    mkdir -p "$disk"/{root,usr/local/bin,var/{lib,log,backups}}
    cp -a /etc "$disk/etc"
    # The guide begins with empty machines, but this one may have Debian's etcd, or a broker.
    sed -i -E '/^k?etcd:/d' "$disk"/etc/{passwd,shadow,group,gshadow}
    rm -rf "$disk"/etc/{etcd,ketcd}
    cp "$stand_ins"/{systemctl,sysctl} "$disk/usr/local/bin"
    mkdir -p "$disk"/etc/{cron.d,sysctl.d,systemd/system}

    # The machine lasts as long as this process. It must not be a job of the shell, which stops its jobs when a page says so.
    (unshare --net --uts --mount sleep infinity & echo $! >"$disk/pid")
    pid=$(cat "$disk/pid")
    until [ "$(cat "/proc/$pid/comm")" = sleep ]; do sleep 0.01; done

    ip link add "to-$number" type veth peer name eth0 netns "$pid"
    ip link set "to-$number" master lan up
    nsenter --target "$pid" --net --uts --mount bash -e <<END
hostname kafka-$number
ip link set lo up
ip address add 192.0.2.$number/24 dev eth0
ip link set eth0 up
mount --bind $disk /mnt
for folder in etc root usr/local var; do mount --no-mtab --bind /mnt/\$folder /\$folder; done
END
done
