#!/usr/bin/env bash
# Installs what `make applications` runs: Flink and Debezium from Maven Central, and PostgreSQL from conda-forge.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
for tool in javac mvn; do has $tool || die "make applications needs a JDK and Maven"; done
take_turns applications
shopt -s nullglob

for peer in flink debezium; do
    from=$repository/tests/manual/applications/$peer
    hash=$(inputs_hash "$0" "$from"/*)
    is_installed $peer "$hash" && continue

    say "applications: fetching $peer"
    rm -rf "${peers:?}/$peer"
    mvn -q -B -f "$from/pom.xml" dependency:copy-dependencies -DoutputDirectory="$peers/$peer/lib"
    for program in "$from"/*.java; do
        javac -nowarn -cp "$peers/$peer/lib/*" -d "$peers/$peer/classes" "$program"
    done
    mark_installed $peer "$hash"
done

conda_install postgresql postgresql=17.9 || die "make applications needs micromamba, and postgresql from conda-forge"
say "applications: ready"
