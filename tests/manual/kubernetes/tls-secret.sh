#!/usr/bin/env bash
# tls-secret.sh NAMESPACE: creates or replaces the certificate of the brokers, in the form of cert-manager.
set -eu
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
key=(-newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 30)
openssl req -x509 "${key[@]}" -subj /CN=authority -keyout "$work/ca.key" -out "$work/ca.crt" 2>/dev/null
openssl req -x509 "${key[@]}" -subj /CN=ketcd -CA "$work/ca.crt" -CAkey "$work/ca.key" -addext basicConstraints=critical,CA:FALSE \
    -addext "subjectAltName=DNS:*.ketcd.$1.svc,DNS:localhost,DNS:*.kafka.example.com" -keyout "$work/tls.key" -out "$work/tls.crt" 2>/dev/null
kubectl --namespace "$1" create secret generic ketcd-tls --dry-run=client -o yaml \
    --from-file="$work/ca.crt" --from-file="$work/tls.crt" --from-file="$work/tls.key" | kubectl apply -f -
