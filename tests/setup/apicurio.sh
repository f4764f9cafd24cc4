#!/usr/bin/env bash
# Builds Apicurio Registry, a schema registry with Confluent's API, from its libraries. It keeps its schemas in memory.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
need_or_leave apicurio javac "JDK"
need_or_leave apicurio mvn "Maven"
"$repository/tests/setup/java-17.sh"
export JAVA_HOME=$peers/java-17/jdk PATH=$peers/java-17/jdk/bin:$peers/java-17/maven/bin:$PATH
take_turns apicurio
from=$repository/tests/system/clients/apicurio
hash=$(inputs_hash "$0" "$from"/*)
is_installed apicurio "$hash" && { say "apicurio: ready"; exit 0; }

say "apicurio: building the schema registry"
rm -rf "$peers/apicurio"
work=$peers/apicurio/work
mkdir -p "$work/target/classes"
cp "$from/pom.xml" "$work/"
# As global settings, these leave a mirror in the user's own settings in force.
maven() { mvn -q -B -gs "$from/settings.xml" -f "$work/pom.xml" "$@" >"$work/log" 2>&1 || die "apicurio: Maven failed, see $work/log"; }

maven dependency:copy-dependencies -DoutputDirectory="$work/lib"
# Quarkus looks for the application's classes and settings among those of the project.
(cd "$work/target/classes" && jar xf "$work"/lib/apicurio-registry-app-*.jar)
javac -nowarn -proc:none --release 11 -cp "$work/lib/*" -d "$work/target/classes" "$from"/*.java
maven quarkus:build -Dquarkus.package.type=fast-jar
mv "$work"/target/quarkus-app/* "$peers/apicurio/"
rm -rf "$work"
mark_installed apicurio "$hash"
