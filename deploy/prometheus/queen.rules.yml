# Alert rules for Queen. docs/metrics.md describes the metrics.
#
# An alert about a cluster drops the labels that identify a node, also those of a PodMonitor. An alert about a queue keeps `tenant`.
#
# A missed scrape removes all series of a node. keep_firing_for, which needs Prometheus 2.42, keeps an alert firing across that gap.
# The alerts without it have an expression that still holds in the gap.
#
# The gap would also restart the delay of a pending alert, so an alert with a delay of 5 minutes or more reads its gauges with last_over_time.
# If a series disappears when its cause ends, `and on (instance) up == 0` limits that to the gap.
groups:
  - name: queen
    rules:
      - alert: QueenDown
        expr: up{job="queen"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is down or unreachable"
          description: "If the node failed to start, the FATAL line at the end of its log gives the cause."

      - alert: QueenNoQuorum
        # A restart must not resolve the alert. last_over_time covers the time while the node is down or loading. The age
        # then restarts at zero, so a missing leader also fires the alert, except on a node that is waiting to be added.
        # `up` ends the alert of a pod that has come back with another address.
        expr: |
          (
            last_over_time(queen_raft_quorum_ack_seconds[10m]) > 5
            or (last_over_time(queen_raft_quorum_ack_seconds[10m]) and last_over_time(queen_raft_has_leader[10m]) == 0)
          ) and on (instance) up
          unless ignoring (role) last_over_time(queen_raft_role{role="learner"}[10m]) == 1
        for: 15s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has had no contact with a quorum for {{ $value | humanizeDuration }}"
          description: "Writes cannot commit. Restart the failed nodes and change nothing else. See docs/cluster-recovery.md."

      - alert: QueenGroupWithoutLeader
        expr: max without (instance, pod, container, endpoint) (queen_raft_has_leader{group!=""}) == 0
        for: 30s
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Raft group {{ $labels.group }} has no leader"
          description: "Its tenants are not served. Run queen cluster status, and see docs/raft-groups.md."

      - alert: QueenPlacementPending
        expr: max without (group) (last_over_time(queen_raft_placement_pending[2m])) == 1
        for: 30m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The tenant pins of {{ $labels.instance }} are not in effect"
          description: "Tenants with a changed pin are not served. Give all nodes the same QUEEN_TENANT_GROUPS."

      - alert: QueenCannotCommit
        expr: queen_raft_commit_stall_seconds > 0
        for: 15s
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is the leader but has been unable to commit for {{ $value | humanizeDuration }}"
          description: "Writes time out. Check the disks of the voters and the links between them."

      - alert: QueenNotServing
        expr: last_over_time(queen_serving[2m]) == 0
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is running but not serving; /health gives the reason"

      - alert: QueenPartitionStuck
        expr: |
          max without (instance, pod, container, endpoint) (
            queen_stuck_partition_expired_leases or last_over_time(queen_stuck_partition_expired_leases[2m]) and on (instance) up == 0
          ) > 0
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Leases of {{ $labels.group }} keep expiring on {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }}{{ with $labels.partition }}, partition {{ . }}{{ end }}"

      - alert: QueenPartitionHeld
        expr: max without (instance, pod, container, endpoint) (queen_held_partitions) > 0
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions of {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }} are held for {{ $labels.group }}; queen lag shows the errors"

      - alert: QueenClockDisagrees
        expr: max without (group) (abs(queen_clock_offset_seconds)) >= 5
        for: 2m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has a clock that disagrees with stored times"

      - alert: QueenClockStepped
        expr: sum without (direction, group) (increase(queen_clock_steps_total[15m])) > 0
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} detected a step of its system clock"

      - alert: QueenMemoryPressure
        expr: queen_memory_pressure > 0
        for: 2m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is rejecting requests because it is close to its memory limit"

      - alert: QueenConnectionLimit
        expr: sum without (limit) (increase(queen_http_limited_total{limit="connections"}[5m])) > 0
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has reached its connection limit"

      - alert: QueenFrequentElections
        expr: increase(queen_raft_leader_changes_total[15m]) > 5
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has seen more than 5 leader changes in 15 minutes"

      - alert: QueenDiskFull
        expr: max without (group) (queen_raft_storage_full) == 1
        for: 1m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is rejecting pushes because its disk is nearly full"
          description: "Consumers are still served. Enlarge the volume, or run queen usage to see what holds the space. See docs/retention.md."

      - alert: QueenDiskFilling
        expr: max without (group) (predict_linear(queen_disk_used_ratio[6h], 86400) > 0.85 and last_over_time(queen_disk_used_ratio[2m]) > 0.6)
        for: 30m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} will reject pushes within a day if its disk keeps filling"

      - alert: QueenExpirySuspended
        expr: |
          max by (cluster, namespace, tenant, queue) (
            queen_expiry_suspended or last_over_time(queen_expiry_suspended[2m]) and on (instance) up == 0
          ) == 1
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Expiry of {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }} is suspended after a restore"
          description: "Consume the restored backlog, then run queen resume-expiry. See docs/retention.md."

      - alert: QueenDamage
        expr: queen_raft_checksum_failures_total > 0
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has detected corrupt data"
          description: "The node's log gives the file and byte offset. Corrupt data is never served. Replace the node or restore a backup. See docs/recovery.md."

      - alert: QueenConsumerStopped
        # A pause, a limit or a delay excuses only what it keeps back, and never a leased message.
        # A retry wait is excused if the handler asked for it without an error.
        # The second series exists only while the group has a live consumer.
        expr: |
          max by (cluster, namespace, tenant, queue, group) (
            queen_group_oldest_wait_seconds or last_over_time(queen_group_oldest_wait_seconds[2m]) and on (instance) up == 0
          ) > 900
          unless max by (cluster, namespace, tenant, queue, group) (
            queen_group_unexplained_wait_seconds or last_over_time(queen_group_unexplained_wait_seconds[2m]) and on (instance) up == 0
          ) <= 900
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Group {{ $labels.group }} has an unconsumed message in {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }} that has waited for {{ $value | humanizeDuration }}"
          description: "Run queen status for the cause, such as no worker, a hung worker or too few workers. See docs/status.md."

      - alert: QueenQueueUnread
        # A queue that was fetched in the last 25 hours has a reader. A node forgets its fetches when it restarts, so the
        # history of the series counts too.
        expr: |
          max by (cluster, namespace, tenant, queue) (
            queen_queue_unread_wait_seconds or last_over_time(queen_queue_unread_wait_seconds[2m]) and on (instance) up == 0
          ) > 900
          unless on (cluster, namespace, tenant, queue) queen_queue_fetch_age_seconds
          unless on (cluster, namespace, tenant, queue) min_over_time(queen_queue_fetch_age_seconds[24h]) < 3600
        for: 5m
        keep_firing_for: 2m
        labels: { severity: info }
        annotations:
          summary: "Queue {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }} has no consumer, and a message has waited for {{ $value | humanizeDuration }}"
          description: "Start its worker, or check the queue's name in the producer. If the queue is an archive, silence this alert for it."

      - alert: QueenJobsFailing
        # Three cases: over half of the attempts fail; over 5% fail and a key is failing; a key was also failing 10 minutes ago.
        # With the recommended retries, one bad job fails 11 times and marks its key as failing for up to 19 minutes.
        # The first two cases therefore need 20 failures, and the third takes 20 minutes.
        expr: |
          (
            sum by (cluster, namespace, tenant, queue, group) (increase(queen_group_failed_attempts_total[5m])) >= 20
            unless sum by (cluster, namespace, tenant, queue, group) (increase(queen_group_failed_attempts_total[5m]))
              <= sum by (cluster, namespace, tenant, queue, group) (increase(queen_group_completed_messages_total[5m]))
          ) or (
            max by (cluster, namespace, tenant, queue, group) (
              queen_group_failing_keys or last_over_time(queen_group_failing_keys[2m]) and on (instance) up == 0
            )
            and sum by (cluster, namespace, tenant, queue, group) (increase(queen_group_failed_attempts_total[5m])) >= 20
            unless 19 * sum by (cluster, namespace, tenant, queue, group) (increase(queen_group_failed_attempts_total[5m]))
              <= sum by (cluster, namespace, tenant, queue, group) (increase(queen_group_completed_messages_total[5m]))
          ) or (
            max by (cluster, namespace, tenant, queue, group) (
              queen_group_failing_keys or last_over_time(queen_group_failing_keys[2m]) and on (instance) up == 0
            )
            and max by (cluster, namespace, tenant, queue, group) (last_over_time(queen_group_failing_keys[2m] offset 10m))
          )
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Jobs of {{ $labels.group }} keep failing on {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }}"
          description: "Run queen status for the failing keys and their errors. See docs/status.md."

      - alert: QueenBacklogUnknown
        # Every leader has the second series, even if it has no backlog figures at all.
        expr: |
          last_over_time(queen_backlog_stats_age_seconds[2m]) > 900
          or (last_over_time(queen_consumer_group_lag_complete[2m]) unless last_over_time(queen_backlog_stats_age_seconds[2m]))
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no recent backlog figures, so a stopped consumer may go unnoticed"

      - alert: QueenDeadLetters
        # A queue without dead letters has no series. A missing earlier value counts as 0 if any node was being scraped then.
        # last_over_time supplies the earlier value if only the leader's scrape was missed.
        expr: |
          max by (cluster, namespace, tenant, queue) (queen_dlq_depth_by_queue)
            - (max by (cluster, namespace, tenant, queue) (queen_dlq_depth_by_queue offset 15m)
              or max by (cluster, namespace, tenant, queue) (last_over_time(queen_dlq_depth_by_queue[3m] offset 15m))
              or (0 * max by (cluster, namespace, tenant, queue) (queen_dlq_depth_by_queue)
                and on (cluster, namespace) up{job="queen"} offset 15m == 1)) > 0
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Queue {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }} has new dead letters"
          description: "Inspect and replay them in the dashboard, or with queen dlq."

      - alert: QueenPushesRefused
        # A series can begin with a refusal. That counts as an increase if the node was being scraped before.
        expr: |
          sum by (cluster, namespace, tenant, queue, reason) (
            increase(queen_queue_refused_messages_total[10m]) > 0
            or (queen_queue_refused_messages_total > 0 unless queen_queue_refused_messages_total offset 10m)
              and on (instance) up{job="queen"} offset 10m == 1
          )
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Pushes to {{ $labels.queue }}{{ with $labels.tenant }} of tenant {{ . }}{{ end }} are refused with {{ $labels.reason }}"
          description: "queen keys shows the keys that are at a cap, and the leader's log names the partitions. See docs/keys.md."

      - alert: QueenBackupOverdue
        expr: time() - max by (cluster, namespace) (last_over_time(queen_backup_last_success_timestamp_seconds[10m]) > 0) > 26 * 3600
        for: 5m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The last verified backup is {{ $value | humanizeDuration }} old"
          description: "Read the log of the job that runs queen backup --keep. See docs/recovery.md."

      - alert: QueenNoBackup
        # Without last_over_time, each missed scrape would start the 26 hours again.
        expr: max by (cluster, namespace) (last_over_time(queen_backup_last_success_timestamp_seconds[10m])) == 0
        for: 26h
        labels: { severity: warning }
        annotations:
          summary: "No verified backup has ever been recorded"
          description: "Schedule queen backup --keep. See docs/recovery.md."

      - alert: QueenForeignBackups
        expr: max by (cluster, namespace) (queen_backup_foreign) > 0
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Backups of another history were found: {{ $value }}"
          description: "The broker may have started on an empty volume. Do not delete these backups before you have checked. See docs/recovery.md."

      - alert: QueenRefusesWrites
        expr: rate(queen_raft_admit_total{outcome="refused"}[5m]) > 0
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is rejecting writes with 429 because they arrive faster than it can commit them"

      - alert: QueenBehind
        expr: queen_raft_index{kind="committed"} - ignoring(kind) queen_raft_index{kind="applied"} > 1000
        for: 2m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"

      - alert: QueenClusterFenced
        expr: queen_link_fenced == 1
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The cluster of {{ $labels.instance }} is fenced and rejects writes"
          description: "Another cluster has taken its place. Move its clients, and see Fencing in docs/standby.md."

      - alert: QueenSplitBrain
        expr: queen_link_other_cluster{state="writable"} == 1
        for: 30s
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The cluster of {{ $labels.instance }} and the other cluster both accept writes"
          description: "Stop one of them, or run queen standby fence on it."

      - alert: QueenFormerSourceFenced
        expr: queen_link_other_cluster{state="fenced"} == 1
        for: 30s
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The former source of {{ $labels.instance }} has returned and is fenced"
          description: "It may hold writes that this cluster lacks. Back it up, and seed it again as a standby."

      - alert: QueenStandbyBroken
        expr: queen_link_reader_missing_entries and queen_link_reader_broken == 1
        for: 1m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "Standby {{ $labels.reader }} cannot continue from the log of {{ $labels.instance }}: {{ $value }} entries are purged"
          description: "Seed it again, or remove it with queen standby forget."

      - alert: QueenStandbyHalted
        expr: queen_link_follower_state{state="halted"} == 1
        for: 1m
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The standby led by {{ $labels.instance }} has stopped copying and needs a new seed"
          description: "Run queen standby status for the cause."

      - alert: QueenStandbyWaiting
        expr: last_over_time(queen_link_follower_state{state="waiting"}[2m]) == 1
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The standby led by {{ $labels.instance }} is not copying its source"
          description: "Run queen standby status for the cause. A failover now loses every write since copying stopped."

      - alert: QueenStandbyLagging
        expr: last_over_time(queen_link_lag_seconds[2m]) > 30
        for: 5m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The standby led by {{ $labels.instance }} is {{ $value | humanizeDuration }} behind its source"

      - alert: QueenStandbyDiffers
        expr: queen_link_digest_equal == 0
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The standby led by {{ $labels.instance }} has another state than its source"
          description: "Keep a backup of both clusters, report it as a bug, and seed the standby again."

      - alert: QueenStandbySilent
        expr: queen_link_reader_idle_seconds > 300
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "Standby {{ $labels.reader }} has not reported to {{ $labels.instance }} for more than 5 minutes"
          description: "The source keeps its log for QUEEN_LINK_HOLD_S. After that, the standby may need a new seed."

      # On a node of cluster version 7, an expired hold removes the reader and its series. A switchover does too, but leaves a standby.
      - alert: QueenStandbyHoldReleased
        expr: >-
          queen_link_holding == 0
          or (max_over_time(queen_link_readers[1h]) > 0 unless queen_link_readers > 0)
          and on (job, instance) queen_serving == 1
          unless ignoring (role) queen_link_role{role="standby"} == 1
        for: 1m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} no longer keeps its log for standbys"
          description: "Its disk is above QUEEN_LINK_HOLD_DISK_PCT, or the standby has been silent for QUEEN_LINK_HOLD_S. A standby that is behind may need a new seed."

      - alert: QueenSlowDisk
        expr: histogram_quantile(0.99, rate(queen_raft_log_fsync_duration_seconds_bucket[5m])) > 1
        for: 15m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} needs more than a second for over 1% of its log syncs"

      - alert: QueenHandlerPanics
        expr: increase(queen_http_panics_total[15m]) > 0
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} failed a request because of a bug"
          description: "Search its log for 'a request handler panicked', and report that line."

      - alert: QueenCertificateExpiring
        expr: last_over_time(queen_tls_certificate_expiry_timestamp_seconds[2m]) - time() < 14 * 86400
        for: 15m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 14 days left"
          description: "Replace the file. The node reloads it without a restart."

      - alert: QueenCertificateExpiryImminent
        expr: queen_tls_certificate_expiry_timestamp_seconds - time() < 86400
        keep_firing_for: 2m
        labels: { severity: critical }
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has expired or expires within a day"
          description: "Replace the file. The node reloads it without a restart."

      - alert: QueenTokenExpiring
        expr: queen_auth_expiring_tokens > 0
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "A client of {{ $labels.instance }} uses a token that has less than a week left"
          description: "`queen check` names its subject. Give it a new token."

      # A single failure is normal while a certificate and its key are replaced one after the other.
      - alert: QueenTlsReloadFailing
        expr: increase(queen_tls_reload_failures_total[5m]) > 0
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reload its TLS files and keeps using the previous ones"
          description: "Its log names the file. Fix it before the node restarts."

      - alert: QueenTlsHandshakesFailing
        expr: rate(queen_tls_handshake_failures_total[5m]) > 1
        for: 10m
        keep_firing_for: 2m
        labels: { severity: warning }
        annotations:
          summary: "More than one TLS handshake per second is failing on {{ $labels.instance }}"
