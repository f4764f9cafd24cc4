#!/usr/bin/env bash
# Installs Java 17 and Maven 3.8 for the peers that are too old for the present ones: Kafka 2.8 to 3.9, whose logins call an API that
# Java 24 has ended, and Apicurio Registry, whose Quarkus needs a class that Maven 3.10 lacks.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
take_turns java-17
place=$peers/java-17
is_installed java-17 "$(inputs_hash "$0")" && { say "java-17: ready"; exit 0; }

say "java-17: installing Debian's JDK 17, and Maven 3.8"
jdk=/usr/lib/jvm/java-17-openjdk-$(dpkg --print-architecture)
[ -x "$jdk/bin/javac" ] || apt_install --no-install-recommends openjdk-17-jdk-headless || die "install the package openjdk-17-jdk-headless"
rm -rf "$place"
mkdir -p "$place"
ln -s "$jdk" "$place/jdk"
(cd "$place" && mvn -q -B dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.8.8:tar.gz:bin -DoutputDirectory=.)
mv "$place/apache-maven-3.8.8" "$place/maven"
mark_installed java-17 "$(inputs_hash "$0")"
