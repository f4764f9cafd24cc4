#!/usr/bin/env bash
# try.sh ENGINE IMAGE: starts an image with its own command and user, and runs the README's first commands with the image's `ketcd`.
# They use the default ports, so the broker and they get a network that has only a loopback interface.
set -euo pipefail
engine=$1 image=$2
if [ "$engine" = buildah ] && [ "${3:-}" != --inside ]; then
    export BUILDAH_ISOLATION=chroot
    as_root=()
    [ "$(id -u)" = 0 ] || as_root=(buildah unshare)
    exec "${as_root[@]}" unshare --net "$0" "$engine" "$image" --inside
fi
readme=$(realpath "$(dirname "$0")/../../../README.md")
work=$(mktemp -d)
name=ketcd-test-${work##*.}
broker=
cd "$work"

clean_up() {
    if [ "$engine" = docker ]; then
        docker rm --force --volumes "$name" >/dev/null || true
    else
        [ -z "$broker" ] || { kill -KILL "$broker" && wait "$broker"; } 2>/dev/null || true
        buildah rm "$name" "$name-client" >/dev/null || true
    fi
    rm -rf "$work"
}
trap clean_up EXIT
fail() { cat broker.log; echo "FAILED: $image: $*"; exit 1; }

if [ "$engine" = docker ]; then
    docker run --pull never --name "$name" --network none "$image" >broker.log 2>&1 &
    client="docker exec --interactive $name"
else
    ip link set lo up
    for container in "$name" "$name-client"; do buildah from --pull-never --name "$container" "$image" >/dev/null; done
    # `buildah run` takes the user, the variables and the volumes from the image, but not its command.
    words='{{with .OCIv1.Config}}{{range .Entrypoint}}{{println .}}{{end}}{{range .Cmd}}{{println .}}{{end}}{{end}}'
    mapfile -t command < <(buildah inspect --format "$words" "$name")
    # The kernel ends all processes of the container with the first one of this namespace.
    unshare --pid --fork --kill-child --mount-proc buildah run "$name" -- "${command[@]}" >broker.log 2>&1 &
    client="buildah run $name-client --"
fi
broker=$!

# The README expects the program here.
mkdir -p target/release
printf '#!/bin/sh\nexec %s ketcd "$@"\n' "$client" >target/release/ketcd
chmod +x target/release/ketcd
PATH=$work/target/release:$PATH
exec </dev/null

# A broker that listened only on 127.0.0.1 would not answer here, nor on a published port.
until ketcd cluster health -b 127.0.0.2:9092 >printed 2>&1; do
    kill -0 "$broker" 2>/dev/null || { broker=; fail "the broker has ended"; }
    [ $SECONDS -lt 120 ] || fail "the broker does not become healthy: $(cat printed)"
    sleep 0.2
done

first_commands=$(sed -n '/^\$ export PATH/,/^```/s/^\$ //p' "$readme")
timeout 120 bash -eo pipefail -c "$first_commands" >printed || fail "the README's commands fail after: $(cat printed)"
grep -qx hi printed || fail "the README's commands print: $(cat printed)"
echo "ok: $image runs the README's first commands"

# The image in the place of Kafka's also has what Compose files call.
[[ $image = *kafka* ]] || exit 0
for check in {/opt/kafka/bin/kafka-topics.sh,/opt/bitnami/kafka/bin/kafka-topics.sh,/usr/bin/kafka-topics}" --list --bootstrap-server localhost:9092" \
    "cub kafka-ready -b localhost:9092 1 30" "nc -z localhost 9092" "etcd --help"; do
    $client sh -c "ETCD_UNSUPPORTED_ARCH=arm64 $check" >printed 2>&1 || fail "$check: $(cat printed)"
done
echo "ok: $image runs the health checks of Compose files"

# shellcheck disable=SC2016
$client env A-B=1 /bin/sh -c '! false &>/dev/null && env | grep -qx A-B=1 && [ -n "$BASH" ]' || fail "sh is not bash"

as_bitnami=(buildah run --user 1001:0 "$name-client" --)
[ "$engine" = buildah ] || as_bitnami=(docker exec --user 1001:0 "$name")
"${as_bitnami[@]}" touch /var/lib/kafka/data/file /bitnami/kafka/data/file || fail "Bitnami's user cannot write to the log directories"
