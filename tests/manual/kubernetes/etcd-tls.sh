#!/usr/bin/env bash
# What the overlay `production-brokers` expects: an etcd of three members in the namespace etcd, which want a client's certificate, and the
# namespace and the secrets of the brokers.
set -eu
cd "$(dirname "$0")"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 30)
openssl req -x509 "${key[@]}" -subj /CN=authority -keyout "$work/ca.key" -out "$work/ca.crt" 2>/dev/null
openssl req -x509 "${key[@]}" -subj /CN=etcd -CA "$work/ca.crt" -CAkey "$work/ca.key" -addext basicConstraints=critical,CA:FALSE \
    -addext 'subjectAltName=DNS:*.etcd.etcd.svc,DNS:localhost' -keyout "$work/tls.key" -out "$work/tls.crt" 2>/dev/null
kubectl create namespace etcd
kubectl create -f ../../../deploy/kubernetes/once/namespace.yaml
for namespace in etcd ketcd; do
    kubectl --namespace $namespace create secret generic ketcd-etcd-tls \
        --from-file="$work/ca.crt" --from-file="$work/tls.crt" --from-file="$work/tls.key"
done
./tls-secret.sh ketcd
./users-secret.sh ketcd
kubectl --namespace etcd apply -f etcd-tls.yaml
kubectl --namespace etcd rollout status statefulset/etcd --timeout=120s
