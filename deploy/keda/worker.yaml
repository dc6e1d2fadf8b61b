# Scales the Deployment `caller` to the number of partitions that its group can work on. See docs/autoscaling.md.
#
# KEDA runs in another namespace. Admit it to the broker as that page says, or no worker starts from zero.
apiVersion: keda.sh/v1alpha1
kind: ScaledObject
metadata:
  name: caller
spec:
  scaleTargetRef:
    name: caller
  minReplicaCount: 0
  maxReplicaCount: 50
  pollingInterval: 10
  triggers:
    - type: metrics-api
      metadata:
        # Give the workers' own subscriptionMode. Without it, a group that has not popped yet has no demand, and never starts.
        url: "http://queen.default.svc:6632/api/v1/resources/queues/calls/demand?consumerGroup=callers&subscriptionMode=all"
        valueLocation: deliverablePartitions
        # The jobs that one pod runs at once.
        targetValue: "4"
        # Remove this and authenticationRef if the broker requires no token.
        authMode: bearer
      authenticationRef:
        name: queen-reader
---
apiVersion: keda.sh/v1alpha1
kind: TriggerAuthentication
metadata:
  name: queen-reader
spec:
  secretTargetRef:
    # A token with the grant `read queue=calls`.
    - parameter: token
      name: queen-reader
      key: token
---
# The workers. If you have a Deployment already, remove this one, and copy its labels and its grace period. KEDA sets `replicas`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: caller
spec:
  selector:
    matchLabels: { app: caller }
  template:
    metadata:
      # The broker's network policy admits pods with the second label. Its value is the name of the cluster.
      labels: { app: caller, queenmq.com/client: queen }
    spec:
      # Keep this above your longest task, which here takes up to 600 seconds. Scaling down can stop a busy pod, and
      # Kubernetes kills it after this time, by default 30 seconds. A killed Celery task without acks_late is lost.
      terminationGracePeriodSeconds: 660
      containers:
        - name: worker
          # Your worker. It must receive SIGTERM, so a shell script must start it with `exec`.
          image: caller
