# A three-node cluster on Kubernetes. Build the image, make it available to the cluster, and create the secret first:
#
#   docker build -f deploy/Dockerfile --build-arg PGO=false -t queen:0.10.0 .
#   kubectl create secret generic queen --from-literal=token=$(openssl rand -hex 32) \
#     --from-literal=JWT_ENABLED=true --from-literal=JWT_SECRET=$(openssl rand -hex 32)
#   kubectl apply -f deploy/kubernetes/queen.yaml
#
# The pods do not start without JWT_ENABLED. With false, every client that can reach them has full access.
#
# A change to the pods, such as another image, takes effect when you run deploy/kubernetes/update.sh.
#
# See docs/cluster-membership.md for replacing a member. A container that exits with code 75 loads a snapshot when it restarts.
apiVersion: v1
kind: Service
metadata:
  name: queen
  labels: { app: queen }
spec:
  selector: { app: queen }
  ports:
    - { name: http, port: 6632 }
---
# Headless service: gives each member a DNS name, even while it is not ready.
apiVersion: v1
kind: Service
metadata:
  name: queen-nodes
  labels: { app: queen }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: queen }
  ports:
    - { name: http, port: 6632 }
    - { name: raft, port: 7400 }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: queen
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: queen }
---
# Only members can reach the Raft port. This takes effect only if the cluster's network plugin enforces policies.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: queen
spec:
  podSelector:
    matchLabels: { app: queen }
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: { matchLabels: { app: queen } }
      ports:
        - { port: 6632 }
        - { port: 7400 }
    # Pods of this namespace that have this label. Add your other clients and Prometheus.
    - from:
        - podSelector: { matchLabels: { queenmq.com/client: queen } }
      ports:
        - { port: 6632 }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: queen
spec:
  serviceName: queen-nodes
  replicas: 3
  # A pod is ready only with a majority, so all must start at once.
  podManagementPolicy: Parallel
  # With Parallel, a rolling update deletes a pod even while another one is down.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: { app: queen }
  template:
    metadata:
      # The alert rules select job="queen". Copy this label to the targets with a `labelmap` of the pod labels, or with
      # `jobLabel: job` in a PodMonitor. Scrape each pod, not the Service, so that each node has its own `instance`.
      labels: { app: queen, job: queen }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "6632"
        prometheus.io/path: /metrics/prometheus
    spec:
      # 5 s for preStop, and 90 s to transfer leadership and write a final checkpoint.
      terminationGracePeriodSeconds: 95
      securityContext:
        runAsNonRoot: true
        # On OpenShift, remove these two.
        runAsUser: 10001
        fsGroup: 10001
        seccompProfile: { type: RuntimeDefault }
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector: { matchLabels: { app: queen } }
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector: { matchLabels: { app: queen } }
      # Service links would add QUEEN_* variables, which look like misspelled settings.
      enableServiceLinks: false
      containers:
        - name: queen
          image: queen:0.10.0
          # The node sizes its caches from the memory limit; see docs/production.md for sizing. There is no CPU limit,
          # because throttling delays heartbeats.
          resources:
            requests: { cpu: "1", memory: 2Gi }
            limits: { memory: 2Gi }
          # Keeps serving until the pod has been removed from the Service's endpoints.
          lifecycle:
            preStop:
              exec: { command: [sleep, "5"] }
          ports:
            - { name: http, containerPort: 6632 }
            - { name: raft, containerPort: 7400 }
          env:
            - name: JWT_ENABLED
              valueFrom: { secretKeyRef: { name: queen, key: JWT_ENABLED } }
            - name: JWT_SECRET
              valueFrom: { secretKeyRef: { name: queen, key: JWT_SECRET, optional: true } }
            # After a failed write or sync the container exits with code 74, and is restarted.
            - { name: QUEEN_EXIT_ON_STORAGE_FAILURE, value: "true" }
            # A Kafka topic that declares no number gets this many partitions, instead of 1024; see docs/kafka.md.
            - { name: QUEEN_KAFKA_DEFAULT_PARTITIONS, value: "8" }
            # All queues share one log, so a round of writes takes one sync. An existing directory keeps its layout.
            - { name: QUEEN_QLOG_SHARDS, value: "1" }
            - { name: QUEEN_RAFT_REPLICATOR, value: openraft }
            # Both IP families, or IPv4 on a kernel without IPv6.
            - { name: QUEEN_BIND_ADDR, value: "[::]" }
            - { name: QUEEN_RAFT_LISTEN, value: "[::]:7400" }
            # The pod's ordinal, plus one.
            - { name: QUEEN_RAFT_NODE_ID, value: ordinal }
            - name: QUEEN_RAFT_PEERS
              value: >-
                1=queen-0.queen-nodes:7400/queen-0.queen-nodes:6632,2=queen-1.queen-nodes:7400/queen-1.queen-nodes:6632,3=queen-2.queen-nodes:7400/queen-2.queen-nodes:6632
            - name: QUEEN_RAFT_TOKEN
              valueFrom: { secretKeyRef: { name: queen, key: token } }
            # Present only while the token is rotated; see docs/cluster.md.
            - name: QUEEN_RAFT_TOKEN_ACCEPT
              valueFrom: { secretKeyRef: { name: queen, key: accept, optional: true } }
          # /health responds 503 during an election, so it controls only readiness. Liveness checks only the TCP port.
          readinessProbe:
            httpGet: { path: /health, port: http }
            periodSeconds: 5
          livenessProbe:
            tcpSocket: { port: http }
            initialDelaySeconds: 60
            periodSeconds: 10
            failureThreshold: 6
          securityContext:
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /var/lib/queen/raft }
            - { name: tmp, mountPath: /tmp }
      volumes:
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 50Gi } }
