# Alert rules for the operator. docs/operator.md describes the metrics.
#
# keep_firing_for, which needs Prometheus 2.42, keeps an alert firing across a missed scrape.
groups:
  - name: queen-operator
    rules:
      - alert: QueenOperatorDown
        expr: absent(queen_operator_leader == 1)
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "No operator holds the Lease"
          description: "The clusters keep running, but changes to their specs are not applied. Check the pods in queen-system."

      - alert: QueenOperatorFailing
        expr: rate(queen_operator_reconciliations_total{result="error"}[5m]) > 0
        for: 15m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The operator cannot reconcile a cluster"
          description: "The operator's log names the cluster and the error."

      - alert: QueenClusterNotCommitting
        expr: queen_operator_cluster_commits == 0 unless ignoring (phase) queen_operator_cluster_phase{phase="Forming"} == 1
        for: 2m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.queencluster }} has no leader, or its probe fails"
          description: "Run queen-operator status, and see docs/cluster.md."

      - alert: QueenClusterBlocked
        # last_over_time keeps a missed scrape from restarting the delay.
        expr: last_over_time(queen_operator_cluster_phase{phase="Blocked"}[2m]) == 1
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.queencluster }} is blocked or paused"
          description: "kubectl get queencluster -o wide shows the reason."

      - alert: QueenClusterNotReady
        expr: |
          last_over_time(queen_operator_cluster_phase{phase="Ready"}[2m]) == 0
          unless ignoring (phase) last_over_time(queen_operator_cluster_phase{phase="Blocked"}[2m]) == 1
        for: 30m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.queencluster }} has not been Ready for 30 minutes"
          description: "kubectl get queencluster -o wide shows what the operator is waiting for."
