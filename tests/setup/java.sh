#!/usr/bin/env bash
# Installs the Java client: kafka-clients with Maven, the test programs with javac.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
need_or_leave java javac "JDK"
need_or_leave java mvn "Maven"
take_turns java
from=$repository/tests/system/clients/java

# install PEER POM PROGRAM...
install() {
    local peer=$1 pom=$2 hash libraries
    shift 2
    hash=$(inputs_hash "$0" "$pom" "$@")
    is_installed "$peer" "$hash" && { say "$peer: ready"; return; }

    libraries=$(inputs_hash "$pom")
    if [ "$(cat "$peers/$peer/.pom" 2>/dev/null)" != "$libraries" ]; then
        say "$peer: fetching kafka-clients"
        rm -rf "${peers:?}/$peer"
        mkdir -p "$peers/$peer"
        mvn -q -B -f "$pom" dependency:copy-dependencies -DoutputDirectory="$peers/$peer/lib"
        printf '%s\n' "$libraries" >"$peers/$peer/.pom"
    fi
    say "$peer: compiling the client programs"
    rm -rf "$peers/$peer/classes"
    javac -nowarn -cp "$peers/$peer/lib/*" -d "$peers/$peer/classes" "$@"
    mark_installed "$peer" "$hash"
}

install java "$from/pom.xml" "$from"/*.java "$repository"/tests/system/cluster/*.java
install java-4.4 "$from/4.4/pom.xml" "$from"/4.4/*.java
