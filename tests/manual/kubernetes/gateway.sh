#!/usr/bin/env bash
# Installs Gateway API and runs Traefik as its gateway, at 10.100.0.1:443, until it is killed.
set -eu
cd "$(dirname "$0")"
api=$(cd ../../system/deploy/render && go list -m -f '{{.Dir}}' sigs.k8s.io/gateway-api)
for kind in "$api"/config/crd/standard/*; do
    [[ $kind = *_vap_* ]] || kubectl apply --server-side -f "$kind"
done
kubectl wait --for=condition=Established crd --all --timeout=60s
kubectl apply -f - <<<'{apiVersion: gateway.networking.k8s.io/v1, kind: GatewayClass, metadata: {name: traefik}, spec: {controllerName: traefik.io/gateway-controller}}'
# As a load balancer would: clients know another port than the gateway listens on.
nft -f - <<<'table ip gateway { chain in { type nat hook prerouting priority -100; ip daddr 10.100.0.1 tcp dport 443 redirect to :8443; }; }'
exec traefik --global.checkNewVersion=false --global.sendAnonymousUsage=false --entryPoints.kafka.address=10.100.0.1:8443 \
    --providers.kubernetesGateway --tcpServersTransport.dialTimeout=2s
