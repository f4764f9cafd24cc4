#!/usr/bin/env bash
# Installs MinIO from conda-forge: the S3 server for the tests of tiered storage. Without micromamba, a `minio` on the PATH is used.
# shellcheck source=tests/setup/lib.sh
. "$(dirname "$0")/lib.sh"
take_turns s3

package=minio-server=2025.01.20.14.49.07
is_installed s3 "$package" && { say "s3: ready"; exit 0; }

rm -rf "${peers:?}/s3"
if has micromamba; then
    conda_install s3 "$package"
else
    need_or_leave s3 minio "micromamba (which installs MinIO) or the program minio"
    mkdir -p "$peers/s3/bin"
    ln -s "$(command -v minio)" "$peers/s3/bin/minio"
    say "s3: using $(command -v minio)"
fi
