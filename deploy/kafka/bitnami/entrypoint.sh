#!/bin/sh
# Runs its arguments. Unlike in Bitnami's image, nothing must be set up before.
exec "$@"
