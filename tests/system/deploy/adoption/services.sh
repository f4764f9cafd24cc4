# shellcheck shell=sh
# Functions for the shell of a container, which runs Apache Kafka and ketcd's image in turn with the same variables.
# JAVA is the program, JAVA_OPTIONS a file with its options, and JARS the folder of Kafka's libraries. AS_USER may be a command that changes the user.

export KETCD_TIMEOUT=120s

# Prints the server.properties that Kafka's images make of their variables. Its arguments are the defaults of an image.
properties() {
    printf '%s\n' "$@" log.cleaner.dedupe.buffer.size=4194304
    env | sed -n 's/^KAFKA_\(CFG_\)\{0,1\}//p' | while IFS='=' read -r name value; do
        echo "$(echo "$name" | tr '[:upper:]_' '[:lower:].')=$value"
    done
}

# Starts a Java program in the background, with its output in the file $1.
start_java() {
    output=$1
    shift
    : >"$output"
    $AS_USER "$JAVA" "@$JAVA_OPTIONS" -cp "$JARS/*" -Dlog4j2.level=INFO -Dzookeeper.jmx.log4j.disable=true "$@" >"$output" 2>&1 &
}

# Waits until the file $1 has the text $2. Fails if the process $3 ends before that.
until_printed() {
    until grep -q "$2" "$1"; do
        if ! grep -qs '^State:.[^Z]' "/proc/$3/status" && ! grep -q "$2" "$1"; then
            tail -n 40 "$1"
            return 1
        fi
        sleep 0.1
    done
}

format() {
    start_java /tmp/format.log kafka.tools.StorageTool format -t "$1" -c /tmp/server.properties
    wait $! || ! cat /tmp/format.log
}

start_zookeeper() {
    printf '%s\n' dataDir=/tmp/zookeeper clientPort=2181 admin.enableServer=false forceSync=no >/tmp/zoo.cfg
    start_java /tmp/zookeeper.log org.apache.zookeeper.server.ZooKeeperServerMain /tmp/zoo.cfg
    zookeeper=$!
    until_printed /tmp/zookeeper.log 'Using checkIntervalMs' $zookeeper
}

stop_zookeeper() {
    kill "$zookeeper"
    wait "$zookeeper" || true
}

start_kafka() {
    start_java /tmp/kafka.log kafka.Kafka /tmp/server.properties
    broker=$!
    until_printed /tmp/kafka.log 'Kafka Server started\|KafkaServer id=[0-9]*] started' $broker
}

# A Kafka with ZooKeeper says that it has started before it knows its topics.
restart_kafka() {
    start_kafka || return
    until ketcd topic list | grep -q orders; do sleep 0.1; done
}

# Runs the image until it ends. The arguments are more variables, and then perhaps a program that runs the image.
image() {
    $AS_USER env "$@" /etc/confluent/docker/run
}

# Starts the image in the background, with more variables.
spawn_image() {
    : >/tmp/ketcd.log
    $AS_USER env "$@" /etc/confluent/docker/run >/tmp/ketcd.log 2>&1 &
    broker=$!
}

until_image_prints() {
    until_printed /tmp/ketcd.log "$1" "$broker"
}

start_image() {
    spawn_image "$@"
    until_image_prints 'Kafka Server started'
}

# Stops Kafka or the image, with SIGTERM unless an argument names another signal.
stop_broker() {
    kill "-${1:-TERM}" "$broker"
    wait "$broker" || true
}

# Runs the image with the variable $3, and kills it when it begins the system call $1 for the time number $2.
kill_image_at() {
    image "$3" strace -f -o /dev/null -e "trace=$1" -e "inject=$1:signal=KILL:when=$2"
    [ $? = 137 ]
}

# Writes three partitions, and lets the group `readers` read a part of them.
fill() {
    ketcd topic create orders -p 3 -r 1 || return
    for partition in 0 1 2; do
        seq -f "old-$partition-%g" 100 | ketcd topic produce orders -p $partition || return
    done
    ketcd topic consume orders -g readers --from start -n 150 >/dev/null
}

# Prints each record with its offset, and the committed offsets.
state() {
    ketcd topic consume orders --from start -e -f '%p %o %T %s\n' | sort
    kafka-consumer-groups --bootstrap-server localhost:9092 --describe --group readers | grep '^readers' | tr -s ' ' | cut -d ' ' -f 1-4 | sort
}

# Saves the state under the name $1. It must have $2 records, and the group.
remember() {
    state >"/tmp/$1.state"
    [ "$(grep -c '^[0-9]' "/tmp/$1.state")" = "$2" ] && grep -q '^readers orders . [1-9]' "/tmp/$1.state"
}

has_state() {
    state | diff "/tmp/$1.state" -
}

# Prints the names and the checksums of all that is in these directories, except for ketcd's folders.
files() {
    find "$@" \( -name ketcd -o -name '*.ketcd-future' \) -prune -o -type f -exec cksum {} + -o -print | sort
}
