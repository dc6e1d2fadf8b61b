# Takes and verifies a backup each day, and keeps the last seven. It works with queen.yaml and with the operator.
#
#   kubectl apply -f deploy/kubernetes/backup.yaml
#
# With authentication, store an operator's admin token first. See docs/recovery.md.
#
#   kubectl create secret generic queen-backup --from-literal=token=TOKEN
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: queen-backups
spec:
  accessModes: [ReadWriteOnce]
  # Room for the kept backups, a new one and a damaged one. Choose a storage class that outlives the nodes' volumes.
  resources: { requests: { storage: 450Gi } }
---
apiVersion: batch/v1
kind: CronJob
metadata:
  name: queen-backup
spec:
  schedule: "0 3 * * *"
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      # A run that hangs would keep the next from starting.
      activeDeadlineSeconds: 43200
      # Exit code 3: the backup is damaged, and another one would be too.
      podFailurePolicy:
        rules:
          - { action: FailJob, onExitCodes: { operator: In, values: [3] } }
      template:
        metadata:
          # The network policy admits pods with this label. Its value is the name of the cluster.
          labels: { queenmq.com/client: queen }
        spec:
          restartPolicy: Never
          enableServiceLinks: false
          automountServiceAccountToken: false
          securityContext:
            runAsNonRoot: true
            # On OpenShift, remove these two.
            runAsUser: 10001
            fsGroup: 10001
            fsGroupChangePolicy: OnRootMismatch
            seccompProfile: { type: RuntimeDefault }
          containers:
            - name: backup
              image: queen:0.10.0
              args: [backup, --to, /backups, --keep, "7"]
              env:
                - { name: QUEEN_URL, value: "http://queen:6632" }
                - name: QUEEN_TOKEN
                  valueFrom: { secretKeyRef: { name: queen-backup, key: token, optional: true } }
              # The check loads the backup's state, so it needs as much memory as a node.
              resources:
                requests: { cpu: 500m, memory: 2Gi }
                limits: { memory: 2Gi }
              securityContext:
                readOnlyRootFilesystem: true
                allowPrivilegeEscalation: false
                capabilities: { drop: [ALL] }
              volumeMounts:
                - { name: backups, mountPath: /backups }
                - { name: tmp, mountPath: /tmp }
          volumes:
            - { name: backups, persistentVolumeClaim: { claimName: queen-backups } }
            - { name: tmp, emptyDir: {} }
