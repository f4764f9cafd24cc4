# docker build -f deploy/Dockerfile -t ketcd .
#   The broker alone: no shell, uid 65532, works with a read-only root. Data is in /data.
# docker build -f deploy/Dockerfile -t ketcd:kafka --target kafka .
#   In the place of apache/kafka and Confluent's images, for Compose files and Testcontainers: their variables, scripts and tools.
# Where no registry is reached, RUST and DEBIAN name images of yours; with --build-context program=FOLDER nothing is compiled:
# FOLDER has ketcd.
ARG RUST=docker.io/library/rust:1.100-bookworm
ARG DEBIAN=docker.io/library/debian:12-slim

FROM ${RUST} AS build
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install -y --no-install-recommends protobuf-compiler libprotobuf-dev \
 && rm -rf /var/lib/apt/lists/*
WORKDIR /src
# .dockerignore chooses the files.
COPY . .
# The build directory would add gigabytes to the cache of layers with each build.
RUN cargo build --locked --profile dist --bin ketcd \
 && mv target/dist/ketcd /ketcd \
 && rm -rf target

FROM scratch AS program
COPY --from=build /ketcd /ketcd

# The public CAs, for the stores of tiered storage.
FROM ${DEBIAN} AS authorities
# hadolint ignore=DL3008,DL3009
RUN test -s /etc/ssl/certs/ca-certificates.crt \
 || { apt-get update && apt-get install -y --no-install-recommends ca-certificates; }

FROM ${DEBIAN} AS kafka
# etcd runs in the place of KRaft controllers. Health checks call nc. Scripts for Kafka's images expect that sh is bash: dash drops variables
# with a dash in their name, and runs `check &>/dev/null` in the background.
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install -y --no-install-recommends etcd-server netcat-openbsd \
 && ln -sf bash /bin/sh \
 && rm -rf /var/lib/apt/lists/*
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
COPY --from=program /ketcd /usr/bin/ketcd
COPY deploy/kafka/run /etc/kafka/docker/run
COPY deploy/kafka/confluent /etc/confluent/docker
COPY deploy/kafka/bitnami /opt/bitnami/scripts/kafka
COPY deploy/kafka/bin /usr/local/bin
# The user of apache/kafka: volumes that it wrote stay readable. Testcontainers writes scripts as this user. Any other, such as Bitnami's 1001,
# has the group 0.
RUN useradd --uid 1000 --home-dir /home/appuser --create-home appuser \
 && mkdir -p /var/lib/kafka/data /mnt/shared/config /opt/kafka /opt/bitnami/kafka /bitnami/kafka/data /tmp/kraft-combined-logs /tmp/kafka-logs \
 && ln -s /usr/local/bin /opt/kafka/bin \
 && ln -s /usr/local/bin /opt/bitnami/kafka/bin \
 && find /usr/local/bin -mindepth 1 ! -name '*.sh' -exec ln -s {} /usr/bin \; \
 && chown -R appuser:0 /var/lib/kafka /bitnami /tmp/kraft-combined-logs /tmp/kafka-logs /opt/kafka /etc/confluent/docker \
 && chmod -R g+w /var/lib/kafka /bitnami /tmp/kraft-combined-logs /tmp/kafka-logs
USER appuser
WORKDIR /home/appuser
EXPOSE 9092
CMD ["/etc/kafka/docker/run"]

# What a dynamically linked program needs, and nothing else.
FROM ${DEBIAN} AS files
SHELL ["/bin/bash", "-o", "pipefail", "-c"]
COPY --from=program /ketcd /files/usr/bin/ketcd
# ldd fails for a static program that is not position-independent, as on Arm, and succeeds if a library is missing. So its status is
# ignored, and the program has to show that it starts.
RUN /files/usr/bin/ketcd --version \
 && mkdir -p /files/etc /files/data /files/tmp \
 && { ldd /files/usr/bin/ketcd || true; } | sed -n 's,^[^/]*\(/[^ ]*\).*,\1,p' | while read -r library; do cp --parents -L "$library" /files; done \
 && cp -L --parents /lib/*-linux-gnu/libnss_dns.so.2 /lib/*-linux-gnu/libnss_files.so.2 /lib/*-linux-gnu/libresolv.so.2 /files \
 && printf 'ketcd:x:65532:65532::/data:/none\n' > /files/etc/passwd \
 && printf 'hosts: files dns\n' > /files/etc/nsswitch.conf \
 && chmod 1777 /files/tmp \
 && chown 65532:65532 /files/data

FROM scratch
COPY --from=files /files /
COPY --from=authorities /etc/ssl/certs/ca-certificates.crt /etc/ssl/certs/
USER 65532:65532
VOLUME /data
EXPOSE 9092 9192
ENTRYPOINT ["/usr/bin/ketcd"]
# Unless a variable or the file in KETCD_CONFIG names a listener, --image opens port 9092 and advertises it as localhost:9092.
CMD ["dev", "--data", "/data", "--image"]
