# Run with: promtool test rules operator.rules.test.yml
rule_files: [operator.rules.yml]
tests:
  - name: a new cluster that is forming raises no alert
    interval: 1m
    input_series:
      - { series: 'queen_operator_leader{namespace="queen-system",pod="p",instance="i"}', values: 1x20 }
      - { series: 'queen_operator_cluster_commits{namespace="queen-system",pod="p",instance="i",queencluster="a/b"}', values: 0x20 }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/b",phase="Forming"}', values: 1x20 }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/b",phase="Ready"}', values: 0x20 }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 20m, exp_samples: [] }

  - name: every alert fires, and a blocked cluster is not also reported as not ready
    interval: 1m
    input_series:
      - { series: 'queen_operator_leader{namespace="queen-system",pod="p",instance="i"}', values: 0x40 }
      - { series: 'queen_operator_reconciliations_total{namespace="queen-system",pod="p",instance="i",result="error"}', values: 0+1x40 }
      - { series: 'queen_operator_cluster_commits{namespace="queen-system",pod="p",instance="i",queencluster="a/down"}', values: 0x40 }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/down",phase="Ready"}', values: 0x40 }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/blocked",phase="Ready"}', values: 0x40 }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/blocked",phase="Blocked"}', values: 1x40 }
    promql_expr_test:
      - expr: count by (alertname, queencluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - { labels: '{alertname="QueenOperatorDown"}', value: 1 }
          - { labels: '{alertname="QueenOperatorFailing"}', value: 1 }
          - { labels: '{alertname="QueenClusterNotCommitting",queencluster="a/down"}', value: 1 }
          - { labels: '{alertname="QueenClusterNotReady",queencluster="a/down"}', value: 1 }
          - { labels: '{alertname="QueenClusterBlocked",queencluster="a/blocked"}', value: 1 }

  # Add each new alert here. An alert without a gap fires in all 16 evaluations.
  - name: no alert resolves for the missed scrape of minute 35
    interval: 1m
    input_series:
      - { series: 'queen_operator_leader{namespace="queen-system",pod="p",instance="i"}', values: "0x34 stale 0x15" }
      - { series: 'queen_operator_reconciliations_total{namespace="queen-system",pod="p",instance="i",result="error"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_operator_cluster_commits{namespace="queen-system",pod="p",instance="i",queencluster="a/down"}', values: "0x34 stale 0x15" }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/down",phase="Ready"}', values: "0x34 stale 0x15" }
      - { series: 'queen_operator_cluster_phase{namespace="queen-system",pod="p",instance="i",queencluster="a/blocked",phase="Blocked"}', values: "1x34 stale 1x15" }
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[15m59s]))
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="QueenOperatorDown"}', value: 16 }
          - { labels: '{alertname="QueenOperatorFailing"}', value: 16 }
          - { labels: '{alertname="QueenClusterNotCommitting"}', value: 16 }
          - { labels: '{alertname="QueenClusterBlocked"}', value: 16 }
          - { labels: '{alertname="QueenClusterNotReady"}', value: 16 }

  - name: the alerts with a long delay fire although every 19th scrape is missed
    interval: 15s
    input_series:
      - { series: 'queen_operator_leader{instance="i"}', values: "1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17" }
      - { series: 'queen_operator_cluster_phase{instance="i",queencluster="a/down",phase="Ready"}', values: "0x14 stale 0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17" }
      - { series: 'queen_operator_cluster_phase{instance="i",queencluster="a/blocked",phase="Blocked"}', values: "1x15 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="QueenClusterBlocked"}', value: 1 }
          - { labels: '{alertname="QueenClusterNotReady"}', value: 1 }
