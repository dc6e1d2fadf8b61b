# The image for all nodes. Build it from the repository root:
#   docker build -f deploy/Dockerfile --build-arg PGO=false -t queen .
# In an unpacked release archive, this takes the archive's binary and compiles nothing:
#   docker build -f deploy/Dockerfile --build-context build=. -t queen .
# `queen init` removes this stage up to the first empty line.
FROM rust:1.95-bookworm AS build
RUN apt-get update && apt-get install -y --no-install-recommends rsync
WORKDIR /src
COPY . .
# Profile-guided optimization compiles the broker twice, and makes it faster.
ARG PGO=true
ARG TARGETARCH
# COPY keeps modification times, so Cargo could take a changed file for a cached one. in-copy compares contents.
RUN --mount=type=cache,id=queen-registry,target=/usr/local/cargo/registry,sharing=locked \
    --mount=type=cache,id=queen-build-$TARGETARCH,target=/cache,sharing=locked \
    bash .ci/in-copy /cache/src sh -c 'case "$PGO" in \
      true) rustup component add llvm-tools && cargo xtask pgo && cp target/pgo/queen /queen ;; \
      false) cargo build --locked --profile dist --package queen && cp target/dist/queen /queen ;; \
      *) echo "PGO must be true or false, not $PGO" >&2; exit 1 ;; \
    esac'

FROM debian:bookworm-slim
# curl runs the health check.
RUN apt-get update \
 && apt-get install -y --no-install-recommends ca-certificates curl \
 && rm -rf /var/lib/apt/lists/* \
 && useradd --system --uid 10001 --home-dir /var/lib/queen --create-home queen \
 && install -d -o queen -g queen -m 0700 /var/lib/queen/raft
COPY --from=build /queen /usr/local/bin/queen
COPY deploy/healthcheck.sh /usr/local/bin/queen-healthcheck
USER queen
ENV QUEEN_RAFT_DIR=/var/lib/queen/raft
# Exit with code 74 after a failed write or sync. Run the container with a restart policy.
ENV QUEEN_EXIT_ON_STORAGE_FAILURE=true
# Clients are outside the container, so refuse to start until the settings say who is served.
ENV QUEEN_REQUIRE_ACCESS_CHOICE=true
VOLUME /var/lib/queen/raft
EXPOSE 6632 7400
# Use this check to route traffic, not to restart the node: /health responds 503 during an election.
HEALTHCHECK --interval=5s --timeout=3s --start-period=60s CMD ["queen-healthcheck"]
ENTRYPOINT ["queen"]
