# What somebody has to know of. docs/metrics.md says what each series means.
groups:
  - name: queen
    rules:
      - alert: QueenDown
        expr: up{job="queen"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
          description: "When it refused to start, its log ends with a FATAL line that says why and what to do."

      - alert: QueenNoQuorum
        # A restart must not resolve the alert. last_over_time covers the time in which the node is down or loading. After that
        # its age starts at zero again, so a missing leader counts too, except on a node that waits to be added.
        expr: |
          (
            last_over_time(queen_raft_quorum_ack_seconds[10m]) > 5
            or (last_over_time(queen_raft_quorum_ack_seconds[10m]) and last_over_time(queen_raft_has_leader[10m]) == 0)
          ) unless ignoring (role) last_over_time(queen_raft_role{role="learner"}[10m]) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has heard of no majority for {{ $value | humanizeDuration }}"
          description: "Nothing is written. Bring back the nodes that are away, and change nothing else: docs/cluster.md."

      - alert: QueenCannotCommit
        expr: queen_raft_commit_stall_seconds > 0
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} leads but has been unable to commit for {{ $value | humanizeDuration }}"
          description: "Writes time out. Check the disks of the voters and the links between them."

      - alert: QueenNotServing
        expr: queen_serving == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running but not serving; /health gives the reason"

      - alert: QueenPartitionStuck
        expr: max without (instance) (queen_stuck_partition_expired_leases) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "Leases of {{ $labels.group }} keep expiring on {{ $labels.queue }}, partition {{ $labels.partition }}"

      - alert: QueenClockDisagrees
        expr: abs(queen_clock_offset_seconds) >= 5
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a clock that disagrees with stored times"

      - alert: QueenClockStepped
        expr: sum without (direction) (increase(queen_clock_steps_total[15m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} saw its system clock step"

      - alert: QueenMemoryPressure
        expr: queen_memory_pressure > 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses requests because it is close to its memory limit"

      - alert: QueenConnectionLimit
        expr: sum without (limit) (increase(queen_http_limited_total{limit="connections"}[5m])) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reached its connection limit"

      - alert: QueenFrequentElections
        expr: increase(queen_raft_leader_changes_total[15m]) > 5
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen more than 5 leader changes in 15 minutes"

      - alert: QueenDiskFull
        expr: queen_raft_storage_full == 1
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses pushes: its disk is too full"
          description: "Consumers go on. Grow the volume, or let retention remove more."

      - alert: QueenDiskFilling
        expr: predict_linear(queen_disk_used_ratio[6h], 86400) > 0.85 and queen_disk_used_ratio > 0.6
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses pushes within a day if its disk goes on filling"

      - alert: QueenDamage
        expr: queen_raft_checksum_failures_total > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has read damaged data"
          description: "Its log names the file and the place. What is damaged is never served; replace the node, or restore it."

      - alert: QueenConsumerStopped
        expr: max by (queue, group) (queen_group_oldest_wait_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.group }} has left a message of {{ $labels.queue }} waiting for {{ $value | humanizeDuration }}"

      - alert: QueenDeadLetters
        # A queue without dead letters has no series: then all of them are new, if anything was known of the nodes at that time.
        expr: |
          max by (queue) (queen_dlq_depth_by_queue)
            - (max by (queue) (queen_dlq_depth_by_queue offset 15m)
              or (0 * max by (queue) (queen_dlq_depth_by_queue) and on () sum(up{job="queen"} offset 15m) > 0)) > 0
        labels: { severity: warning }
        annotations:
          summary: "Messages of {{ $labels.queue }} were given up"
          description: "The dashboard's page of dead letters says why, and replays them."

      - alert: QueenRefusesWrites
        expr: rate(queen_raft_admit_total{outcome="refused"}[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} tells writers to come again later: more comes than its disk takes"

      - alert: QueenBehind
        expr: queen_raft_index{kind="committed"} - ignoring(kind) queen_raft_index{kind="applied"} > 1000
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
