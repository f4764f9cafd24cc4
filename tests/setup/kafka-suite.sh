#!/usr/bin/env bash
# Installs what `make kafka-suite` runs: for each version of Kafka in tests/kafka_suite/classes.txt, its tests
# from Maven Central, and the adapter with the classes that it has changed.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
for tool in javac mvn; do has $tool || die "make kafka-suite needs a JDK and Maven"; done
need_package ip iproute2
take_turns kafka-suite
from=$repository/tests/kafka_suite
options=@$repository/tests/setup/java.options

fetch() {
    local peer=$1 version=$2 pom
    pom=$(inputs_hash "$from/pom.xml")
    [ "$(cat "$peers/$peer/.pom" 2>/dev/null)" != "$pom" ] || return 0

    say "kafka-suite: fetching Kafka $version with its tests"
    rm -rf "${peers:?}/$peer"
    mvn -q -B -f "$from/pom.xml" -Dkafka.version="$version" \
        dependency:copy-dependencies -DoutputDirectory="$peers/$peer/lib"
    printf '%s\n' "$pom" >"$peers/$peer/.pom"
}

build_adapter() {
    local folder=$1 classes=$1/classes services=$1/classes/META-INF/services
    rm -rf "$classes"

    javac -J-XX:TieredStopAtLevel=1 -proc:none -nowarn -XDignore.symbol.file \
        -cp "$folder/lib/*" -d "$classes" "$from"/adapter/*.java
    java "$options" -cp "$classes:$folder/lib/*" ketcd.adapter.Patch "$classes"

    mkdir -p "$services"
    echo "ketcd.adapter.Run\$Variants" >"$services/org.junit.jupiter.api.extension.Extension"
}

hash=$(inputs_hash "$0" <(java -version 2>&1) "$from/pom.xml" "$from"/adapter/*.java)
mapfile -t versions < <(sed -n 's/^\[\(.*\)\]$/\1/p' "$from/classes.txt")
for version in "${versions[@]}"; do
    peer=kafka-suite-$version
    is_installed "$peer" "$hash" && continue

    fetch "$peer" "$version"
    say "kafka-suite: compiling the adapter for Kafka $version"
    build_adapter "$peers/$peer"
    mark_installed "$peer" "$hash"
done
say "kafka-suite: ready"
