#!/usr/bin/env bash
# Gives the volumes of Strimzi or of Bitnami's chart to ketcd's chart: see docs/migration.md#on-kubernetes. Each step can be repeated.
set -euo pipefail

usage() {
    cat >&2 <<END
usage: adopt.sh prepare NAMESPACE NAME SERVICE POD...   while Kafka runs: saves its settings, and prints values for the chart
       adopt.sh values NAMESPACE NAME                   prints those values again
       adopt.sh check NAMESPACE NAME HELM-OPTION...     while Kafka runs: tries the adoption with your values, such as -f values.yaml
       adopt.sh rebind NAMESPACE NAME                   after its stop: gives its volumes to ketcd, and frees the name SERVICE
       adopt.sh undo NAMESPACE NAME                     after helm uninstall: gives both back
NAME is the release of ketcd, SERVICE is Kafka's bootstrap Service, and POD... are all its running brokers.
If a broker is dead for good, add --without-broker ID to prepare and to check.
END
    exit 2
}

[ $# -ge 3 ] || usage
step=$1 namespace=$2 name=$3
shift 3
secret=$name-adopt
# The name of the pod that checks a broker, and of its ConfigMap.
checker=$name-adopt-check
# How long that pod may take to start.
start_seconds=300
chart=$(dirname "$0")/helm/ketcd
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
warn() { echo "warning: $*" >&2; }
kubectl() { command kubectl --namespace "$namespace" "$@"; }
# field KIND/NAME TEMPLATE: prints nothing if there is no such object.
field() { kubectl get "$1" --ignore-not-found -o "jsonpath=$2"; }
in_pod() { kubectl exec "$1" --container kafka -- "${@:2}"; }
saved() { kubectl get secret "$secret" -o "go-template={{index .data \"$1\" | base64decode}}"; }

# setting PATTERN: prints the last value of these keys in the properties on stdin.
setting() { sed -nE "s/^[[:space:]]*($1)[[:space:]]*[=:][[:space:]]*//p" | sed 's/[[:space:]]*$//' | tail -n 1; }
variables_of() { in_pod "$1" cat /proc/1/environ | tr '\0' '\n'; }

# provided POD VARIABLES CLASS ARGUMENT: prints the value that a config provider gives to the broker in this pod. Fails for other classes,
# such as Strimzi's provider of Secrets, whose private keys the adoption does not need.
provided() {
    local pod=$1 variables=$2 class=$3 argument=$4
    case $class in
        *EnvVarConfigProvider) setting "$argument" <<<"$variables" ;;
        *DirectoryConfigProvider) in_pod "$pod" cat "${argument%:*}/${argument##*:}" ;;
        *FileConfigProvider) in_pod "$pod" cat "${argument%:*}" | setting "${argument##*:}" ;;
        *) return 1 ;;
    esac
}

# Prints the server.properties of a pod as it is. Fails if the pod has none.
file_of() { in_pod "$1" cat /tmp/strimzi.properties 2>/dev/null || in_pod "$1" cat /opt/bitnami/kafka/config/server.properties; }

# Prints the server.properties of a pod. Strimzi leaves values to config providers, whose variables and files exist only in Kafka's pod, so
# they are filled in here.
properties_of() {
    local text variables rest found provider argument class value placeholder='\$\{([A-Za-z0-9_-]+):([^}]+)\}'
    text=$(file_of "$1") || die "$1 is no running broker of Strimzi or of Bitnami's chart; after the stop, use: adopt.sh values $namespace $name"
    variables=$(variables_of "$1") || exit
    rest=$text
    while [[ $rest =~ $placeholder ]]; do
        found=${BASH_REMATCH[0]} provider=${BASH_REMATCH[1]} argument=${BASH_REMATCH[2]}
        class=$(setting "config\.providers\.$provider\.class" <<<"$text")
        [[ $provider != env && $provider != strimzienv ]] || class=EnvVarConfigProvider
        if value=$(provided "$1" "$variables" "$class" "$argument"); then
            value=${value//\\/\\\\}
            value=${value//$'\n'/\\n}
        else
            value=$found
        fi
        printf %s "${rest%%"$found"*}$value"
        rest=${rest#*"$found"}
    done
    printf '%s\n' "$rest"
}

# The next three functions take the text of a server.properties.
log_directory() { setting 'log\.dirs' <<<"$1" | grep . || setting 'log\.dir' <<<"$1"; }
uses_zookeeper() { [ -z "$(setting 'process\.roles' <<<"$1")" ]; }
is_broker() { uses_zookeeper "$1" || [[ $(setting 'process\.roles' <<<"$1") = *broker* ]]; }

# cluster_of POD: prints the id of the Kafka cluster, if the pod is a running broker.
cluster_of() {
    local properties directories
    properties=$(file_of "$1") && is_broker "$properties" || return 0
    directories=$(log_directory "$properties")
    in_pod "$1" cat "${directories%%,*}/meta.properties" | setting 'cluster\.id'
}

# Prints the id of a broker, its claim, and the volume of that claim. Saves the claim.
describe_broker() {
    local pod=$1 properties directory metadata id mount claim volume
    properties=$(properties_of "$pod") || exit
    is_broker "$properties" || die "$pod is only a controller: leave it out"
    directory=$(log_directory "$properties")
    [[ $directory != *,* ]] || die "$pod has several log directories: move its replicas to one volume first"
    [ "$(basename "$directory")" != log ] || die "$pod has its logs in $directory, but the chart needs the name log for ketcd's directory"
    metadata=$(setting 'metadata\.log\.dir' <<<"$properties")
    [ "$(dirname "${metadata:-$directory}")" = "$(dirname "$directory")" ] ||
        die "$pod has its metadata log in $metadata, which ketcd's pod will not see: move it to the volume of $directory first"

    # A broker that once used ZooKeeper may have broker.id in this file, also with KRaft.
    id=$(in_pod "$pod" cat "$directory/meta.properties" | setting 'node\.id|broker\.id')
    [ -n "$id" ] || die "$directory/meta.properties of $pod has no broker id"
    mount=$(field "pod/$pod" "{.spec.containers[?(@.name=='kafka')].volumeMounts[?(@.mountPath=='$(dirname "$directory")')]['name','subPath']}")
    claim=$(field "pod/$pod" "{.spec.volumes[?(@.name=='$mount')].persistentVolumeClaim.claimName}")
    [ -n "$claim" ] || die "$directory of $pod is not at the top of a persistent volume"
    volume=$(field "pvc/$claim" '{.spec.volumeName}')

    field "pvc/$claim" '{.spec}' >"$work/claim-$id.spec"
    field "pvc/$claim" '{.metadata.labels}' >"$work/claim-$id.labels"
    echo "$id $claim $volume"
}

# Fails unless these pods are all running brokers of one cluster. After the stop, the adoption would wait for a broker that was forgotten.
check_pods_are_cluster() {
    local cluster pod label value
    cluster=$(cluster_of "$1")
    for pod in "${@:2}"; do
        [ "$(cluster_of "$pod")" = "$cluster" ] || die "$1 and $pod are brokers of different clusters"
    done

    for label in strimzi.io/cluster app.kubernetes.io/instance; do
        value=$(field "pod/$1" "{.metadata.labels.${label//./\\.}}")
        [ -z "$value" ] || break
    done
    for pod in $(kubectl get pods --selector "$label=$value" -o 'jsonpath={.items[*].metadata.name}'); do
        [[ " $* " != *" $pod "* ]] || continue
        [[ -z $cluster || $(cluster_of "$pod" 2>/dev/null) != "$cluster" ]] || die "$pod is a running broker of this cluster too: name it"
    done
}

# Saves server.properties, and the files with which the broker logs in to ZooKeeper.
save_settings() {
    local pod=$1 file=$work/server.properties store path
    properties_of "$pod" >"$file"
    for store in keystore truststore; do
        path=$(setting "zookeeper\.ssl\.$store\.location" <"$file")
        { [ -n "$path" ] && uses_zookeeper "$(<"$file")"; } || continue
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
    - from:
        - podSelector: {matchLabels: {app.kubernetes.io/name: ketcd, app.kubernetes.io/instance: $name}}
        - podSelector: {matchLabels: {app.kubernetes.io/name: ketcd-adopt-check, app.kubernetes.io/instance: $name}}
      ports: [{port: 2181}]
END
}

# The chart's other claims must not follow Kafka's class, which may have only large disks, or no free ones.
print_other_storage_classes() {
    local defaults
    defaults=$(kubectl get storageclasses -o 'jsonpath={.items[*].metadata.annotations.storageclass\.kubernetes\.io/is-default-class}') || true
    if [[ $defaults = *true* ]]; then
        printf '%s\n' "# The cluster's default StorageClass." 'etcd: {storageClassName: ""}' 'backup: {storageClassName: ""}'
    else
        warn "no default StorageClass is found, so etcd will need three new volumes of Kafka's class: to choose another, set etcd.storageClassName"
    fi
}

print_values() {
    local pod=$1 first claim ids user group fs_group storage
    read -r first _ <"$work/brokers"
    claim=$(awk '$2 { print $2; exit }' "$work/brokers")
    # If the ids have gaps, each broker takes that of its volume.
    ids=$(awk -v first="$first" '$1 != first + NR - 1 { gap = 1 } END { if (!gap) print "{" first "+ordinal}" }' "$work/brokers")
    user=$(in_pod "$pod" id -u)
    group=$(in_pod "$pod" id -g)
    fs_group=$(field "pod/$pod" '{.spec.securityContext.fsGroup}')
    storage=$(field "pvc/$claim" 'size: "{.spec.resources.requests.storage}", className: "{.spec.storageClassName}"')

    print_other_storage_classes
    cat <<END
adopt: {enabled: true}
fullnameOverride: $name
replicas: $(awk 'END { print NR }' "$work/brokers")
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
    local service=$1 pod id
    shift
    set -- "${@#pod/}"
    [[ $service != "$name" && $service != "$name-bootstrap" ]] || die "the chart needs the name $service itself: choose another NAME"

    # A dead broker has a line without a claim, so that a pod with a new volume takes its place.
    {
        for pod in "$@"; do describe_broker "$pod"; done
        for id in ${dead//,/ }; do echo "$id"; done
    } | sort -n >"$work/brokers"
    id=$(cut -d ' ' -f 1 "$work/brokers" | uniq -d | xargs)
    [ -z "$id" ] || die "the broker $id is named twice"
    check_pods_are_cluster "$@"
    save_settings "$1"
    [ "$(setting 'remote\.log\.storage\.system\.enable' <"$work/server.properties")" != true ] ||
        die "Kafka has tiered storage, whose topics cannot be adopted: use MirrorMaker"
    touch "$work/service"
    [ "$service" = - ] || save_service "$service"
    if uses_zookeeper "$(<"$work/server.properties")"; then allow_zookeeper "$1" >&2; fi
    print_values "$1" >"$work/values.yaml"

    kubectl delete secret "$secret" --ignore-not-found >&2
    kubectl create secret generic "$secret" --from-file="$work" >&2
    saved values.yaml
}

# check_claim CLAIM VOLUME: the claim must have this volume, or not exist.
check_claim() {
    local bound
    bound=$(field "pvc/$1" '{.metadata.name} {.spec.volumeName}')
    [[ -z $bound || $bound = "$1 $2" ]] || die "the claim $1 exists, and does not have the volume $2"
}

# Prints the pods that use a claim.
users_of() {
    kubectl get pods -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.volumes[*].persistentVolumeClaim.claimName} {"\n"}{end}' |
        awk -v claim=" $1 " 'index($0, claim) { print $1 }'
}

# check_claims ID VOLUME FROM TO: no pod may use the claim FROM, and neither claim may have another volume.
check_claims() {
    local volume=$2 from=$3 to=$4 users
    check_claim "$from" "$volume"
    check_claim "$to" "$volume"
    users=$(users_of "$from")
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

# Calls a function with ID VOLUME FROM TO for each broker that has a volume.
for_each_volume() {
    local brokers id claim volume ordinal=0
    brokers=$(saved brokers) || die "run the step prepare first, while Kafka runs"
    while read -r id claim volume; do
        [ -z "$claim" ] || case $step in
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

remove_checker() { kubectl delete "pod/$checker" "configmap/$checker" --ignore-not-found >/dev/null; }

# Prints what keeps the checking pod from starting. It prints nothing while the pod may still start by itself.
obstacle() {
    local uid
    field "pod/$checker" '{.status.message}'
    field "pod/$checker" '{..waiting.reason}: {..waiting.message}' | grep -E '^[A-Za-z]*(BackOff|Error|Invalid|NeverPull)[A-Za-z]*:' || true
    # For a pod that may run on any node, an autoscaler can still add a node.
    if [ -n "$(field "pod/$checker" '{.spec.affinity}')" ]; then
        field "pod/$checker" '{.status.conditions[?(@.reason=="Unschedulable")].message}'
    fi

    uid=$(field "pod/$checker" '{.metadata.uid}')
    kubectl get events --field-selector "involvedObject.uid=$uid" -o 'jsonpath={range .items[*]}{.reason}: {.message}{"\n"}{end}' |
        grep -E '^Failed(Mount|AttachVolume):' | grep -v 'timed out' || true
}

# start_checker FIELDS: renders the checking pod with these JSON fields of the value adopt.check, and creates it.
start_checker() {
    helm template "$name" "$chart" --namespace "$namespace" "${arguments[@]}" --set-json "adopt.check={$1}" \
        --show-only templates/adopt-check.yaml >"$work/checker.yaml"
    grep -qx "  name: $checker" "$work/checker.yaml" || die "the values must have fullnameOverride: $name"
    remove_checker
    kubectl create -f "$work/checker.yaml" >/dev/null
}

# Waits until the checking pod has started. If it cannot start, this prints the reason.
until_checker_starts() {
    local why end=$((SECONDS + start_seconds))
    until [ -n "$(field "pod/$checker" '{.status.containerStatuses[?(@.name=="adopt")].state..startedAt}')" ]; do
        why=$(obstacle)
        if [[ -n $why || $SECONDS -ge $end ]]; then
            echo "${why:-the pod has not started within $start_seconds seconds}"
            return
        fi
        sleep 1
    done
}

# Prints the output of the checking pod, and then sets `status` to its exit code.
follow_checker() {
    kubectl logs "$checker" --container adopt --follow
    until status=$(field "pod/$checker" '{.status.containerStatuses[?(@.name=="adopt")].state.terminated.exitCode}') && [ -n "$status" ]; do
        kubectl get "pod/$checker" >/dev/null
        sleep 1
    done
}

# check_broker ID CLAIM FIELDS: checks one broker with its volume, or else only its settings. Adds the broker to `refused` or `unread`.
check_broker() {
    local id=$1 claim=$2 fields=$3 pod node='' why='' mistake status
    if [ -n "$claim" ]; then
        pod=$(users_of "$claim" | sed -n 1p)
        [ -z "$pod" ] || node=$(field "pod/$pod" '{.spec.nodeName}')
        start_checker "$fields, \"claim\": \"$claim\", \"node\": \"$node\""
        why=$(until_checker_starts)
    fi

    if [[ -z $claim || -n $why ]]; then
        start_checker "$fields"
        mistake=$(until_checker_starts)
        [ -z "$mistake" ] || die "the pod of the broker $id cannot start with these values: $mistake"
    fi
    if [ -n "$why" ]; then
        echo "Not checked: the logs on the volume of $claim, because no second pod can start with it: $why"
        unread+=" $id"
    fi

    follow_checker
    [ "$status" = 0 ] || refused+=" $id"
}

# Fails if the step rebind would fail after the stop.
check_rebind() {
    local id claim volume ordinal=0
    while read -r id claim volume; do
        if [ -n "$claim" ]; then
            [ -n "$(field "pvc/$claim" '{.metadata.name}')" ] || die "Kafka's claim $claim is gone: the check comes before the step rebind"
            check_claim "$claim" "$volume"
            check_claim "data-$name-$ordinal" "$volume"
            kubectl auth can-i patch "pv/$volume" --all-namespaces --quiet || die "you lack the permission to change the volume $volume"
        elif [ -n "$(field "pvc/data-$name-$ordinal" '{.metadata.name}')" ]; then
            die "the claim data-$name-$ordinal exists, but the pod that replaces the broker $id must begin with an empty volume"
        fi
        ordinal=$((ordinal + 1))
    done <<<"$1"
}

check() {
    local brokers count id claim ordinal=0 refused='' unread=''
    command -v helm >/dev/null || die "the check needs helm"
    brokers=$(saved brokers) || die "run the step prepare first, while Kafka runs"
    count=$(awk 'END { print NR }' <<<"$brokers")
    check_rebind "$brokers"
    [ -z "$(field "pvc/data-$name-etcd-0" '{.metadata.name}')" ] ||
        warn "the claim data-$name-etcd-0 exists: if an earlier attempt has left it, delete the claims of etcd, or the adoption will be refused"

    trap 'remove_checker; rm -rf "$work"' EXIT
    remove_checker
    while read -r -u 3 id claim _; do
        echo "=== The pod $name-$ordinal, for Kafka's broker $id"
        check_broker "$id" "$claim" "\"brokers\": $count, \"ordinal\": $ordinal, \"withoutBrokers\": \"$dead\""
        echo
        ordinal=$((ordinal + 1))
    done 3<<<"$brokers"

    [ -z "$refused" ] || die "do not stop Kafka: the adoption would be refused for these brokers:$refused"
    [ -z "$unread" ] || warn "only the settings of these brokers are checked, and not their logs:$unread"
    echo "The check has passed for each broker."
}

# Sets `dead` to the ids after --without-broker, with commas, and `arguments` to all other arguments.
read_arguments() {
    dead='' arguments=()
    while [ $# -gt 0 ]; do
        case $1 in
            --without-broker=*) dead+=,${1#*=} ;;
            --without-broker)
                [ $# -ge 2 ] || usage
                dead+=,$2
                shift
                ;;
            *) arguments+=("$1") ;;
        esac
        shift
    done
    [[ $dead =~ ^(,[0-9]+)*$ ]] || die "--without-broker takes the id of a broker"
    dead=${dead#,}
}

read_arguments "$@"
case $step in
    prepare)
        [ ${#arguments[@]} -ge 2 ] || usage
        prepare "${arguments[@]}"
        ;;
    check)
        [ ${#arguments[@]} -ge 1 ] || usage
        check
        ;;
    values) saved values.yaml ;;
    rebind | undo)
        for_each_volume check_claims
        for_each_volume move_volume
        move_service
        ;;
    *) usage ;;
esac
