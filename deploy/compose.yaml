# Three nodes on one machine, for trying a cluster. In production, give each node its own machine, or at least its own disk.
#
#   QUEEN_RAFT_TOKEN=$(openssl rand -hex 32) docker compose -f deploy/compose.yaml up --build
#
# Check it with curl -s localhost:6631/health. The other nodes use ports 6632 and 6633. See docs/cluster.md.
x-node: &node
  # Only queen-1 builds the image, because parallel builds of one tag conflict.
  image: queen
  pull_policy: never
  # A node exits with code 75 to load a snapshot, and with 74 after a failed write or sync. It must be restarted.
  restart: unless-stopped
  stop_grace_period: 90s
  read_only: true
  tmpfs: [/tmp]
  ulimits:
    nofile: 1048576

x-settings: &settings
  # Clients need no token, because the ports below are published only on loopback.
  JWT_ENABLED: "false"
  QUEEN_EXIT_ON_STORAGE_FAILURE: "true"
  # A Kafka topic that declares no number gets this many partitions, instead of 1024; see docs/kafka.md.
  QUEEN_KAFKA_DEFAULT_PARTITIONS: "8"
  # All queues share one log, so a round of writes takes one sync. An existing directory keeps its layout.
  QUEEN_QLOG_SHARDS: "1"
  QUEEN_RAFT_REPLICATOR: openraft
  QUEEN_RAFT_PEERS: 1=queen-1:7400/queen-1:6632,2=queen-2:7400/queen-2:6632,3=queen-3:7400/queen-3:6632
  QUEEN_RAFT_TOKEN: ${QUEEN_RAFT_TOKEN:?set it to a secret of your own}

services:
  queen-1:
    <<: *node
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      args: { PGO: "false" }
    environment:
      <<: *settings
      QUEEN_RAFT_NODE_ID: "1"
    # Only local clients can connect. The Raft port is not published.
    ports: ["127.0.0.1:6631:6632"]
    volumes: ["queen-1:/var/lib/queen/raft"]

  queen-2:
    <<: *node
    environment:
      <<: *settings
      QUEEN_RAFT_NODE_ID: "2"
    ports: ["127.0.0.1:6632:6632"]
    volumes: ["queen-2:/var/lib/queen/raft"]

  queen-3:
    <<: *node
    environment:
      <<: *settings
      QUEEN_RAFT_NODE_ID: "3"
    ports: ["127.0.0.1:6633:6632"]
    volumes: ["queen-3:/var/lib/queen/raft"]

volumes:
  queen-1:
  queen-2:
  queen-3:
