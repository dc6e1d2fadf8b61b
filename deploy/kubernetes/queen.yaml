# A three-node cluster on Kubernetes. Create the secret first:
#
#   kubectl create secret generic queen --from-literal=token=$(openssl rand -hex 32)
#   kubectl apply -f deploy/kubernetes/queen.yaml
#
# See docs/cluster.md for replacing a member. A container that exits with code 75 loads a snapshot when it restarts.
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
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: queen
spec:
  serviceName: queen-nodes
  replicas: 3
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: queen }
  template:
    metadata:
      labels: { app: queen }
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "6632"
        prometheus.io/path: /metrics/prometheus
    spec:
      # Shutdown transfers leadership and writes a final checkpoint.
      terminationGracePeriodSeconds: 90
      securityContext: { runAsNonRoot: true, runAsUser: 10001, fsGroup: 10001 }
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
          image: queen
          ports:
            - { name: http, containerPort: 6632 }
            - { name: raft, containerPort: 7400 }
          env:
            - { name: QUEEN_RAFT_REPLICATOR, value: openraft }
            # The pod's ordinal, plus one.
            - { name: QUEEN_RAFT_NODE_ID, value: ordinal }
            - name: QUEEN_RAFT_PEERS
              value: >-
                1=queen-0.queen-nodes:7400/queen-0.queen-nodes:6632,2=queen-1.queen-nodes:7400/queen-1.queen-nodes:6632,3=queen-2.queen-nodes:7400/queen-2.queen-nodes:6632
            - name: QUEEN_RAFT_TOKEN
              valueFrom: { secretKeyRef: { name: queen, key: token } }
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
