#!/usr/bin/env bash
# Creates the files of a minimal Debian 12, from which base images are made where no registry is reached.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
take_turns debian
[ ! -d "$peers/debian" ] || { say "debian: ready"; exit 0; }
[ "$(id -u)" = 0 ] || die "creating a base image without a registry needs root"
need_package debootstrap debootstrap

say "debian: creating the files of the base image (a minute, once)"
rm -rf "$peers/debian.part"
# With mounts of its own, an interrupted run leaves none in the folder.
unshare --mount debootstrap --variant=minbase bookworm "$peers/debian.part" >"$peers/debian.log" || die "debootstrap failed, see $peers/debian.log"
rm -f "$peers"/debian.part/var/cache/apt/archives/*.deb "$peers"/debian.part/var/lib/apt/lists/*_*
mv "$peers/debian.part" "$peers/debian"
