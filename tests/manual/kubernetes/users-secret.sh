#!/usr/bin/env bash
# users-secret.sh NAMESPACE: the passwords of the component `security`.
set -eu
kubectl --namespace "$1" create secret generic ketcd-users --from-literal=broker=b --from-literal=admin=a --from-literal=metrics=m \
    --from-literal=client.properties="security.protocol=SASL_SSL
ssl.truststore.location=/etc/ketcd/tls/ca.crt
sasl.mechanism=SCRAM-SHA-512
sasl.username=admin
sasl.password=a"
