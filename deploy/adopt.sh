#!/usr/bin/env bash
# Gives the volumes of Strimzi or of Bitnami's chart to ketcd's chart: see docs/migration.md#on-kubernetes. Each step can be repeated.
set -euo pipefail

usage() {
    cat >&2 <<END
usage: adopt.sh prepare NAMESPACE NAME SERVICE POD...   while Kafka runs: saves its settings, and prints values for the chart
       adopt.sh values NAMESPACE NAME                   prints those values again
       adopt.sh rebind NAMESPACE NAME                   after its stop: gives its volumes to ketcd, and frees the name SERVICE
       adopt.sh undo NAMESPACE NAME                     after helm uninstall: gives both back
NAME is the release of ketcd, SERVICE is Kafka's bootstrap Service, and POD... are all its brokers.
END
    exit 2
}

[ $# -ge 3 ] || usage
step=$1 namespace=$2 name=$3
shift 3
secret=$name-adopt
# Where the chart mounts that Secret.
mounted=/etc/ketcd/kafka
# The settings that become values of the chart.
kept_keys='log\.retention\.(ms|minutes|hours|bytes)|log\.cleanup\.policy|log\.cleaner\.(delete\.retention|min\.compaction\.lag)\.ms'
kept_keys+='|log\.segment\.bytes|log\.roll\.(ms|hours)|log\.message\.timestamp\.type|offsets\.retention\.minutes|message\.max\.bytes'
kept_keys+='|compression\.type|num\.partitions|default\.replication\.factor|min\.insync\.replicas|auto\.create\.topics\.enable'
kept_keys+='|delete\.topic\.enable|transaction\.max\.timeout\.ms|transaction\.state\.log\.(replication\.factor|min\.isr)'
kept_keys+='|offsets\.topic\.replication\.factor'

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

die() { echo "error: $*" >&2; exit 1; }
kubectl() { command kubectl --namespace "$namespace" "$@"; }
# field KIND/NAME TEMPLATE: prints nothing if there is no such object.
field() { kubectl get "$1" --ignore-not-found -o "jsonpath=$2"; }
in_pod() { kubectl exec "$1" --container kafka -- "${@:2}"; }
saved() { kubectl get secret "$secret" -o "go-template={{index .data \"$1\" | base64decode}}"; }

# setting PATTERN: prints the last value of these keys in the properties on stdin.
setting() { sed -nE "s/^[[:space:]]*($1)[[:space:]]*[=:][[:space:]]*//p" | sed 's/[[:space:]]*$//' | tail -n 1; }
variables_of() { in_pod "$1" cat /proc/1/environ | tr '\0' '\n'; }

# Prints the server.properties of a pod. Strimzi leaves the values of variables to a config provider, so they are filled in here.
properties_of() {
    local text variables value placeholder='\$\{(strimzienv|env):([A-Za-z0-9_]+)\}'
    text=$(in_pod "$1" cat /tmp/strimzi.properties 2>/dev/null || in_pod "$1" cat /opt/bitnami/kafka/config/server.properties) ||
        die "$1 is no running broker of Strimzi or of Bitnami's chart; after the stop, use: adopt.sh values $namespace $name"
    variables=$(variables_of "$1") || exit
    while [[ $text =~ $placeholder ]]; do
        value=$(setting "${BASH_REMATCH[2]}" <<<"$variables")
        printf %s "${text%%"${BASH_REMATCH[0]}"*}$value"
        text=${text#*"${BASH_REMATCH[0]}"}
    done
    printf '%s\n' "$text"
}

# Prints the id of a broker, its claim, and the volume of that. Saves the claim.
describe_broker() {
    local pod=$1 directory id mount claim volume
    directory=$(properties_of "$pod" | setting 'log\.dirs?')
    [[ $directory != *,* ]] || die "$pod has several log directories: move its replicas to one volume first"
    id=$(in_pod "$pod" cat "$directory/meta.properties" | setting 'node\.id|broker\.id')
    mount=$(field "pod/$pod" "{.spec.containers[?(@.name=='kafka')].volumeMounts[?(@.mountPath=='$(dirname "$directory")')]['name','subPath']}")
    claim=$(field "pod/$pod" "{.spec.volumes[?(@.name=='$mount')].persistentVolumeClaim.claimName}")
    [ -n "$claim" ] || die "$directory of $pod is not at the top of a persistent volume"
    volume=$(field "pvc/$claim" '{.spec.volumeName}')

    field "pvc/$claim" '{.spec}' >"$work/claim-$id.spec"
    field "pvc/$claim" '{.metadata.labels}' >"$work/claim-$id.labels"
    echo "$id $claim $volume"
}

# Saves server.properties, and the files with which the broker logs in to ZooKeeper.
save_settings() {
    local pod=$1 file=$work/server.properties store path
    properties_of "$pod" >"$file"
    for store in keystore truststore; do
        path=$(setting "zookeeper\.ssl\.$store\.location" <"$file")
        [ -n "$path" ] || continue
        in_pod "$pod" cat "$path" >"$work/$store"
        echo "zookeeper.ssl.$store.location=$mounted/$store" >>"$file"
    done

    path=$(variables_of "$pod" | sed -nE 's/.*-Djava\.security\.auth\.login\.config=+([^ ]+).*/\1/p' | tail -n 1)
    if [ -n "$path" ]; then
        in_pod "$pod" cat "$path" >"$work/jaas.conf"
        echo "java.security.auth.login.config=$mounted/jaas.conf" >>"$file"
    fi
}

save_service() {
    kubectl get service "$1" -o jsonpath='apiVersion: v1
kind: Service
metadata:
  name: {.metadata.name}
  labels: {.metadata.labels}
  annotations: {.metadata.annotations}
spec:
  selector: {.spec.selector}
  ports: {.spec.ports}
' >"$work/service.yaml"
    [[ $(field "service/$1" '{.spec.type} {.spec.clusterIP}') =~ ^ClusterIP\ [^N] ]] ||
        die "only a Service of the type ClusterIP that is not headless can keep its name: write - in the place of $1"
    echo "$1" >"$work/service"
}

# Strimzi's policy admits only its own pods. Where there is none, ours would lock those out.
allow_zookeeper() {
    local cluster selector
    cluster=$(field "pod/$1" '{.metadata.labels.strimzi\.io/cluster}')
    selector=$(field "networkpolicy/$cluster-network-policy-zookeeper" '{.spec.podSelector}')
    [ -z "$selector" ] || kubectl apply -f - <<END
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: $secret}
spec:
  podSelector: $selector
  ingress:
    - from: [{podSelector: {matchLabels: {app.kubernetes.io/name: ketcd, app.kubernetes.io/instance: $name}}}]
      ports: [{port: 2181}]
END
}

print_values() {
    local pod=$1 first claim ids user group fs_group storage
    read -r first claim _ <"$work/brokers"
    # If the ids have gaps, each broker takes that of its volume.
    ids=$(awk -v first="$first" '$1 != first + NR - 1 { gap = 1 } END { if (!gap) print "{" first "+ordinal}" }' "$work/brokers")
    user=$(in_pod "$pod" id -u)
    group=$(in_pod "$pod" id -g)
    fs_group=$(field "pod/$pod" '{.spec.securityContext.fsGroup}')
    storage=$(field "pvc/$claim" 'size: "{.spec.resources.requests.storage}", className: "{.spec.storageClassName}"')

    cat <<END
adopt: {enabled: true}
fullnameOverride: $name
replicas: $#
extraBootstrapService: "$(cat "$work/service")"
podSecurityContext: {runAsUser: $user, runAsGroup: $group, fsGroup: ${fs_group:-null}, runAsNonRoot: $([ "$user" = 0 ] && echo false || echo true)}
storage: {$storage}
config:
  node.id: "$ids"
  # Users of Kafka with the names admin and broker keep their passwords.
  scram.initial.users.update: false
END
    # With the chart's default, topics with two replicas would refuse writes while one broker restarts.
    { echo min.insync.replicas=1; cat "$work/server.properties"; } | tr -d ' \t\r' | grep -E "^($kept_keys)[=:]" |
        awk -F '[=:]' '{ values[$1] = $2 } END { for (key in values) printf "  %s: \"%s\"\n", key, values[key] }' | sort
}

prepare() {
    local service=$1 pod
    shift
    set -- "${@#pod/}"
    [[ $service != "$name" && $service != "$name-bootstrap" ]] || die "the chart needs the name $service itself: choose another NAME"

    for pod in "$@"; do describe_broker "$pod"; done | sort -n >"$work/brokers"
    [ -z "$(uniq -d "$work/brokers")" ] || die "a pod is named twice"
    save_settings "$1"
    [ "$(setting 'remote\.log\.storage\.system\.enable' <"$work/server.properties")" != true ] ||
        die "Kafka has tiered storage, whose topics cannot be adopted: use MirrorMaker"
    touch "$work/service"
    [ "$service" = - ] || save_service "$service"
    allow_zookeeper "$1" >&2
    print_values "$@" >"$work/values.yaml"

    kubectl delete secret "$secret" --ignore-not-found >&2
    kubectl create secret generic "$secret" --from-file="$work" >&2
    saved values.yaml
}

# check_claims ID VOLUME FROM TO: no pod may use the claim FROM, and neither claim may have another volume.
check_claims() {
    local volume=$2 from=$3 claim bound users
    for claim in "${@:3}"; do
        bound=$(field "pvc/$claim" '{.metadata.name} {.spec.volumeName}')
        [[ -z $bound || $bound = "$claim $volume" ]] || die "the claim $claim exists, and does not have the volume $volume"
    done
    users=$(kubectl get pods -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.volumes[*].persistentVolumeClaim.claimName} {"\n"}{end}')
    users=$(awk -v claim=" $from " 'index($0, claim) { print $1 }' <<<"$users")
    [ -z "$users" ] || die "the pod $users still uses $from: stop it first, and wait until it is gone"
}

# move_volume ID VOLUME FROM TO
move_volume() {
    local id=$1 volume=$2 from=$3 to=$4 spec labels
    [ "$(field "pvc/$to" '{.status.phase}')" != Bound ] || return 0
    spec=$(saved "claim-$id.spec")
    labels="{app.kubernetes.io/name: ketcd, app.kubernetes.io/instance: $name}"
    [ "$step" = rebind ] || labels=$(saved "claim-$id.labels")

    # ORDER: with another policy, the deletion of the claim would delete the data.
    kubectl patch pv "$volume" --patch '{"spec": {"persistentVolumeReclaimPolicy": "Retain"}}'
    [ "$(field "pv/$volume" '{.spec.persistentVolumeReclaimPolicy}')" = Retain ] || die "the volume $volume did not keep the policy Retain"
    kubectl delete pvc "$from" --ignore-not-found

    # The volume is never free, so no other claim can get it.
    kubectl patch pv "$volume" --type merge --patch "{\"spec\": {\"claimRef\": {\"name\": \"$to\", \"uid\": null, \"resourceVersion\": null}}}"
    kubectl apply -f - <<END
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: $to
  labels: $labels
spec: $spec
END
    kubectl wait "pvc/$to" --for 'jsonpath={.status.phase}=Bound' --timeout 5m
}

# Calls a function with ID VOLUME FROM TO for each broker.
for_each_volume() {
    local brokers id claim volume ordinal=0
    brokers=$(saved brokers) || die "run the step prepare first, while Kafka runs"
    while read -r id claim volume; do
        case $step in
            rebind) "$1" "$id" "$volume" "$claim" "data-$name-$ordinal" ;;
            undo) "$1" "$id" "$volume" "data-$name-$ordinal" "$claim" ;;
        esac
        ordinal=$((ordinal + 1))
    done <<<"$brokers"
}

move_service() {
    local service selected
    service=$(saved service)
    [ -n "$service" ] || return 0
    selected=$(field "service/$service" '{.spec.selector.app\.kubernetes\.io/name}')
    case $step in
        rebind) [ "$selected" = ketcd ] || kubectl delete service "$service" --ignore-not-found ;;
        undo)
            [ "$selected" != ketcd ] || kubectl delete service "$service"
            saved service.yaml | kubectl apply -f -
            ;;
    esac
}

case $step in
    prepare)
        [ $# -ge 2 ] || usage
        prepare "$@"
        ;;
    values) saved values.yaml ;;
    rebind | undo)
        for_each_volume check_claims
        for_each_volume move_volume
        move_service
        ;;
    *) usage ;;
esac
