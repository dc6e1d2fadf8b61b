# A new three-node cluster with the choices of `queen init`. Create its two Secrets first; see
# docs/operator.md.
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
  # HTTPS only, and mutual TLS between the nodes.
  tls:
    secretName: queen-tls
  # The memory guard follows this limit.
  resources:
    requests: { cpu: "1", memory: 4Gi }
    limits: { memory: 4Gi }
  env:
    # Every request needs a token, except for /health and the dashboard's files.
    - { name: JWT_ENABLED, value: "true" }
    - name: JWT_SECRET
      valueFrom: { secretKeyRef: { name: queen, key: JWT_SECRET } }
    - { name: JWT_REQUIRE_EXP, value: "true" }
    - { name: JWT_SKIP_PATHS, value: "" }
    # New queues remove a message of this age once every group has consumed it.
    # A group that is created later misses the removed messages.
    - { name: QUEEN_DEFAULT_CONSUMED_RETENTION_S, value: "7d" }
    - { name: QUEEN_DEFAULT_TIMELINE, value: "true" }
    # Timers may be up to ten years away.
    - { name: QUEEN_TIMERS_MAX_HORIZON_S, value: "3653d" }
