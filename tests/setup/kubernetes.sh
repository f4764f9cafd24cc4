#!/usr/bin/env bash
# Installs Kubernetes for `make kubernetes`. containerd, runc, network plugins and image builders are Debian packages. Kubernetes,
# CoreDNS, Helm and Traefik come from conda-forge. etcd is that of etcd.sh.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
packages=(buildah busybox-static conntrack containerd containernetworking-plugins iproute2 nftables openssl runc util-linux)
for package in "${packages[@]}"; do
    if [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" != installed ]; then
        apt_install "${packages[@]}" || die "make kubernetes needs root, and Debian's packages ${packages[*]}"
        break
    fi
done

"$repository/tests/setup/debian.sh"

take_turns kubernetes
tools=(kubernetes-{server,node,client}"=1.34.3" coredns=1.8.4 kubernetes-helm=4.2.0 traefik=3.7.1)
conda_install kubernetes/tools "${tools[@]}" || die "make kubernetes needs micromamba, and ${tools[*]} from conda-forge"
say "kubernetes: ready"
