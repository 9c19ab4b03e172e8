# docker build -f docs/deploy/Dockerfile -t spandrel:0.4.0 .     (from the root of the repository)
FROM rust:1.95-slim-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends build-essential cmake && rm -rf /var/lib/apt/lists/*
WORKDIR /source
COPY . .
# jemalloc fixes its page size when it is built, and fails on a kernel with larger pages. Some on arm64 have 64 KiB.
RUN if [ "$(uname -m)" = aarch64 ]; then export JEMALLOC_SYS_WITH_LG_PAGE=16; fi \
    && cargo build --release --locked -p spandrel --bin spandrel

FROM debian:bookworm-slim
# The clients of object stores need the certificates, even for plain HTTP. The job of the Helm chart needs curl and jq.
RUN apt-get update && apt-get install -y --no-install-recommends ca-certificates curl jq && rm -rf /var/lib/apt/lists/*
RUN groupadd --system --gid 10001 spandrel \
    && useradd --system --uid 10001 --gid 10001 --home-dir /data --shell /usr/sbin/nologin spandrel \
    && install -d -o spandrel -g spandrel -m 0700 /data
COPY --from=build /source/target/release/spandrel /usr/local/bin/spandrel
COPY --chmod=0755 docs/deploy/entrypoint.sh /usr/local/bin/spandrel-entrypoint
COPY docs CHANGELOG.md /usr/share/doc/spandrel/
USER 10001:10001
# All requests need a token, also those of a sidecar. Commands in the container find their own: `spandrel token create`.
ENV SPANDREL_DATA_DIR=/data SPANDREL_ACCESS=always
VOLUME /data
# Native API; OTLP by gRPC and by HTTP; between nodes.
EXPOSE 3200 4317 4318 7200
STOPSIGNAL SIGTERM
ENTRYPOINT ["/usr/local/bin/spandrel-entrypoint"]
