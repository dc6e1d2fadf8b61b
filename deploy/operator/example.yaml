# A three-node cluster. Install the operator and create the Secret first; see docs/operator.md.
apiVersion: queenmq.com/v1alpha1
kind: QueenCluster
metadata:
  name: queen
  namespace: queen
spec:
  version: 0.10.0
  secretName: queen
  replicas: 3
  storage:
    size: 50Gi
  env:
    # The cluster is blocked until you choose. With false, every client that can reach it has full
    # access. For tokens, see production.yaml.
    #- { name: JWT_ENABLED, value: "false" }
    # A Kafka topic that declares no number gets this many partitions, instead of 1024; see docs/kafka.md.
    - { name: QUEEN_KAFKA_DEFAULT_PARTITIONS, value: "8" }
