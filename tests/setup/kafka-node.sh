#!/usr/bin/env bash
# Starts Apache Kafka with the arguments of ketcd: `kafka-node.sh dev --port P --data DIR`. With
# KETCD_TEST_BROKER=tests/setup/kafka-node.sh the client tests run against Kafka, which checks the tests themselves.
# `--kafka 3.9` starts that version. `--node N --controller PORT` starts node N of a cluster; node 1 is the controller, on that port.
# `--quick-start` is for tests: Kafka starts with a fraction of the processor time, and is slower under load.
# `--heap MIB` is for a small memory limit: Kafka gets this heap, and the collector and the buffers that need the least memory.
# `--tiered` turns tiered storage on, with the folder DIR/remote as its store.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"

port=9092 controller=9093 data='' settings='' peer=kafka node=1 heap='' is_quick=false is_tiered=false
while [ $# -gt 0 ]; do
    case $1 in
        --port) port=$2; shift 2 ;;
        --data) data=$2; shift 2 ;;
        --kafka) peer=kafka-$2 PATH=$peers/java-17/jdk/bin:$PATH; shift 2 ;;
        --node) node=$2; shift 2 ;;
        --controller) controller=$2; shift 2 ;;
        --heap) heap=$2; shift 2 ;;
        --quick-start) is_quick=true; shift ;;
        --tiered) is_tiered=true; shift ;;
        --set) settings+=$2$'\n'; shift 2 ;;
        *) shift ;;
    esac
done
[ -n "$data" ] || die "usage: kafka-node.sh dev --port P --data DIR"

quick=("@$repository/tests/setup/java.options")
[ ! -e "$peers/$peer/classes.jsa" ] || quick+=("-XX:SharedArchiveFile=$peers/$peer/classes.jsa")
options=(-Xmx1G -server -XX:+UseG1GC)
[ -z "$heap" ] || options=("-Xmx${heap}m" -server -XX:+UseSerialGC)
if $is_quick; then
    options=("${quick[@]}")
fi
if $is_quick || [ -n "$heap" ]; then
    # The cleaner fills its buffer of 128 MB with zeros.
    settings=log.cleaner.dedupe.buffer.size=4194304$'\n'$settings
fi
jars="$peers/$peer/lib/*"
if $is_tiered; then
    jars+=":$peers/kafka-tiered/lib/*"
    mkdir -p "$data/remote"
    settings="remote.log.storage.system.enable=true
remote.log.storage.manager.class.name=org.apache.kafka.server.log.remote.storage.LocalTieredStorage
rsm.config.dir=$data/remote
remote.log.metadata.manager.listener.name=PLAINTEXT
rlmm.config.remote.log.metadata.topic.replication.factor=1
rlmm.config.remote.log.metadata.topic.min.isr=1
rlmm.config.remote.log.metadata.topic.num.partitions=1
$settings"
fi

roles=broker listeners=PLAINTEXT://127.0.0.1:$port
[ "$node" != 1 ] || { roles+=,controller listeners+=,CONTROLLER://127.0.0.1:$controller; }

cat >"$data/server.properties" <<END
process.roles=$roles
node.id=$node
controller.quorum.voters=1@127.0.0.1:$controller
listeners=$listeners
advertised.listeners=PLAINTEXT://127.0.0.1:$port
controller.listener.names=CONTROLLER
log.dirs=$data/log
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
$settings
END
cat >"$data/log4j2.properties" <<END
rootLogger.level=INFO
rootLogger.appenderRefs=out
rootLogger.appenderRef.out.ref=out
appenders=out
appender.out.type=Console
appender.out.name=out
appender.out.layout.type=PatternLayout
appender.out.layout.pattern=%p %c{1} %m%n
END
java=(java -cp "$jars" "-Dlog4j2.configurationFile=file:$data/log4j2.properties")
[ -e "$data/log/meta.properties" ] ||
    "${java[@]}" "${quick[@]}" kafka.tools.StorageTool format -t 5L6g3nShT-eMCtK--X86sw -c "$data/server.properties" >"$data/format.out" 2>&1

: >"$data/server.out"
pid=$$
(
    until grep -q 'Kafka Server started' "$data/server.out"; do
        kill -0 $pid 2>/dev/null || exit 0
        sleep 0.1
    done
    echo "Apache Kafka is ready on 127.0.0.1:$port"
) &
exec "${java[@]}" "${options[@]}" kafka.Kafka "$data/server.properties" >"$data/server.out" 2>&1
