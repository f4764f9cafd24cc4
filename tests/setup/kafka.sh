#!/usr/bin/env bash
# Installs Apache Kafka: the tests run its tools against ketcd, and its broker for comparison.
# Of the versions 2.8, 3.3 and 3.9 it installs the broker, with ZooKeeper.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
need_or_leave kafka javac "JDK"
need_or_leave kafka mvn "Maven"
"$repository/tests/setup/java-17.sh"
take_turns kafka
from=$repository/tests/system/clients/kafka

# fetch PEER POM WHAT: copies the artifacts of a POM file into the folder of the peer, unless they are there.
fetch() {
    local pom
    pom=$(inputs_hash "$2")
    [ "$(cat "$peers/$1/.pom" 2>/dev/null)" != "$pom" ] || return 0
    say "kafka: fetching $3"
    rm -rf "${peers:?}/$1"
    mkdir -p "$peers/$1"
    mvn -q -B -f "$2" dependency:copy-dependencies -DoutputDirectory="$peers/$1/lib"
    printf '%s\n' "$pom" >"$peers/$1/.pom"
}

# Prints the classes that a broker loads until it serves. Its ports are below those of the tests.
classes_of_a_broker() {
    local work=$1 broker
    JAVA_TOOL_OPTIONS=-XX:DumpLoadedClassList=$work/%p.classes \
        "$repository/tests/setup/kafka-node.sh" dev --quick-start --port 10992 --controller 10993 --data "$work" >"$work/printed" 9>&- &
    broker=$!
    while kill -0 $broker 2>/dev/null && ! grep -q ready "$work/printed"; do sleep 0.1; done
    kill $broker 2>/dev/null || true
    wait $broker || true
    # Each process numbers its classes, and the lists of several processes can be joined only without these numbers.
    sed 's/ id: [0-9]*$//' "$work"/*.classes | awk '!/ id: / && !seen[$0]++'
}

# A class data archive halves the processor time of a start. Java runs without it too.
archive_classes() {
    local work
    work=$(mktemp -d)
    classes_of_a_broker "$work" >"$work/list"
    java "@$repository/tests/setup/java.options" -Xshare:dump -XX:SharedClassListFile="$work/list" \
        -XX:SharedArchiveFile="$peers/kafka/classes.jsa" -cp "$peers/kafka/lib/*" >/dev/null 2>&1 ||
        say "kafka: this JDK creates no class data archive"
    rm -rf "$work"
}

hash=$(inputs_hash "$0" "$repository/tests/setup/java.options" <(java -version 2>&1) "$from/pom.xml" "$from"/*/pom.xml "$from"/*.java)
is_installed kafka "$hash" && { say "kafka: ready"; exit 0; }

fetch kafka "$from/pom.xml" "Apache Kafka's broker and tools (140 MB)"
for version in 2.8 3.3 3.9; do fetch "kafka-$version" "$from/$version/pom.xml" "the broker of Kafka $version (50 MB)"; done
fetch kafka-tiered "$from/tiered/pom.xml" "Kafka's store in a folder"
say "kafka: compiling the tool runner"
rm -rf "$peers/kafka/classes"
javac -nowarn -cp "$peers/kafka/lib/*" -d "$peers/kafka/classes" "$from"/*.java
say "kafka: creating a class data archive"
rm -f "$peers/kafka/classes.jsa"
archive_classes
mark_installed kafka "$hash"
