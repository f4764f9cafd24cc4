#!/bin/sh
# Starts the broker. Compose files for Bitnami's image call this in the background, and then create their topics.
exec /etc/kafka/docker/run
