# promtool test rules deploy/prometheus/queen.rules.test.yml
rule_files: [queen.rules.yml]
evaluation_interval: 15s

tests:
  - name: a consumer that has stopped
    interval: 1m
    input_series:
      - series: queen_group_oldest_wait_seconds{instance="a", queue="orders", group="packing"}
        values: "0+60x30"
      - series: queen_group_oldest_wait_seconds{instance="a", queue="orders", group="billing"}
        values: "2x30"
    alert_rule_test:
      - { eval_time: 16m, alertname: QueenConsumerStopped, exp_alerts: [] }
      - eval_time: 25m
        alertname: QueenConsumerStopped
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: packing }
            exp_annotations:
              summary: Group packing has an unconsumed message in orders that has waited for 25m 0s
              description: "Run queen status for the cause, such as no worker, a hung worker or too few workers. See docs/status.md."

  - name: a limited group, whose consumer dies after half an hour
    interval: 1m
    input_series:
      - { series: 'queen_group_oldest_wait_seconds{instance="a", queue="orders", group="limited"}', values: "0+60x45" }
      - { series: 'queen_group_unexplained_wait_seconds{instance="a", queue="orders", group="limited"}', values: "0x29 stale" }
    alert_rule_test:
      - { eval_time: 29m, alertname: QueenConsumerStopped, exp_alerts: [] }
      - eval_time: 40m
        alertname: QueenConsumerStopped
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: limited }
            exp_annotations:
              summary: Group limited has an unconsumed message in orders that has waited for 40m 0s
              description: "Run queen status for the cause, such as no worker, a hung worker or too few workers. See docs/status.md."

  - name: a queue whose worker never started, and one that is fetched through another node
    interval: 1m
    input_series:
      - { series: 'queen_queue_unread_wait_seconds{instance="a", queue="orders"}', values: "0+60x30" }
      - { series: 'queen_queue_unread_wait_seconds{instance="a", queue="audit"}', values: "0+60x30" }
      - { series: 'queen_queue_fetch_age_seconds{instance="b", queue="audit"}', values: "7200+60x30" }
      - { series: 'queen_queue_unread_wait_seconds{instance="a", queue="audit", tenant="t"}', values: "0+60x30" }
    alert_rule_test:
      - { eval_time: 20m, alertname: QueenQueueUnread, exp_alerts: [] }
      - eval_time: 25m
        alertname: QueenQueueUnread
        exp_alerts:
          - exp_labels: { severity: info, queue: orders }
            exp_annotations:
              summary: Queue orders has no consumer, and a message has waited for 25m 0s
              description: "Start its worker, or check the queue's name in the producer. If the queue is an archive, silence this alert for it."
          - exp_labels: { severity: info, queue: audit, tenant: t }
            exp_annotations:
              summary: Queue audit of tenant t has no consumer, and a message has waited for 25m 0s
              description: "Start its worker, or check the queue's name in the producer. If the queue is an archive, silence this alert for it."

  - name: most attempts fail, with and without failing keys, and across a leader change
    interval: 1m
    input_series:
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="most"}', values: "0+60x6 360x10" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="most"}', values: "0+40x6 240x10" }
      - { series: 'queen_group_failed_attempts_total{instance="b", queue="orders", group="most"}', values: "_x6 0+60x10" }
      - { series: 'queen_group_completed_messages_total{instance="b", queue="orders", group="most"}', values: "_x6 0+40x10" }
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="most", tenant="t"}', values: "0+40x16" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="most", tenant="t"}', values: "0+60x16" }
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="all", tenant="t"}', values: "0+60x16" }
      - { series: 'queen_group_failing_keys{instance="a", queue="orders", group="all", tenant="t"}', values: "7x16" }
    alert_rule_test:
      - { eval_time: 10m, alertname: QueenJobsFailing, exp_alerts: [] }
      - eval_time: 12m
        alertname: QueenJobsFailing
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: most }
            exp_annotations:
              summary: Jobs of most keep failing on orders
              description: "Run queen status for the failing keys and their errors. See docs/status.md."
          - exp_labels: { severity: warning, queue: orders, group: all, tenant: t }
            exp_annotations:
              summary: Jobs of all keep failing on orders of tenant t
              description: "Run queen status for the failing keys and their errors. See docs/status.md."

  - name: a failing key with a large share of the attempts, and one with a small share
    interval: 1m
    input_series:
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="large"}', values: "0+60x25" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="large"}', values: "0+600x25" }
      - { series: 'queen_group_failing_keys{instance="a", queue="orders", group="large"}', values: "1x25" }
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="small"}', values: "0+1x25" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="small"}', values: "0+600x25" }
      - { series: 'queen_group_failing_keys{instance="a", queue="orders", group="small"}', values: "1x25" }
    alert_rule_test:
      - { eval_time: 10m, alertname: QueenJobsFailing, exp_alerts: [] }
      - eval_time: 12m
        alertname: QueenJobsFailing
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: large }
            exp_annotations:
              summary: Jobs of large keep failing on orders
              description: "Run queen status for the failing keys and their errors. See docs/status.md."
      - eval_time: 21m
        alertname: QueenJobsFailing
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: large }
            exp_annotations:
              summary: Jobs of large keep failing on orders
              description: "Run queen status for the failing keys and their errors. See docs/status.md."
          - exp_labels: { severity: warning, queue: orders, group: small }
            exp_annotations:
              summary: Jobs of small keep failing on orders
              description: "Run queen status for the failing keys and their errors. See docs/status.md."

  - name: 2% of retries, and one bad job with the recommended retries, alone and beside those 2%
    interval: 1m
    input_series:
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="retries"}', values: "0+12x30" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="retries"}', values: "0+588x30" }
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="alone"}', values: "0 6 7 8 8 9 9 9 9 10 10 10 10 10 11x16" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="alone"}', values: "0x30" }
      - { series: 'queen_group_failing_keys{instance="a", queue="orders", group="alone"}', values: "_ 1x18 stale" }
      - { series: 'queen_group_failed_attempts_total{instance="a", queue="orders", group="both"}', values: "0 18 31 44 56 69 81 93 105 118 130 142 154 166 179+12x16" }
      - { series: 'queen_group_completed_messages_total{instance="a", queue="orders", group="both"}', values: "0+588x30" }
      - { series: 'queen_group_failing_keys{instance="a", queue="orders", group="both"}', values: "_ 1x18 stale" }
    alert_rule_test:
      - { eval_time: 12m, alertname: QueenJobsFailing, exp_alerts: [] }
      - { eval_time: 15m, alertname: QueenJobsFailing, exp_alerts: [] }
      - { eval_time: 19m, alertname: QueenJobsFailing, exp_alerts: [] }
      - { eval_time: 22m, alertname: QueenJobsFailing, exp_alerts: [] }

  - name: a new queue, whose refusals begin at 0
    interval: 1m
    input_series:
      - { series: 'up{instance="a", job="queen"}', values: "1x30" }
      - { series: 'queen_queue_refused_messages_total{instance="a", queue="orders", reason="backlog_full"}', values: "_x15 0x15" }
    alert_rule_test:
      - { eval_time: 16m, alertname: QueenPushesRefused, exp_alerts: [] }

  - name: one burst of refusals, which creates the series, and a later one
    interval: 1m
    input_series:
      - { series: 'up{instance="a", job="queen"}', values: "1x60" }
      - { series: 'queen_queue_refused_messages_total{instance="a", queue="orders", reason="backlog_full"}', values: "_x15 100x29 101x15" }
    alert_rule_test:
      - { eval_time: 14m, alertname: QueenPushesRefused, exp_alerts: [] }
      - eval_time: 16m
        alertname: QueenPushesRefused
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, reason: backlog_full }
            exp_annotations:
              summary: Pushes to orders are refused with backlog_full
              description: queen keys shows the keys that are at a cap, and the leader's log names the partitions. See docs/keys.md.
      - { eval_time: 40m, alertname: QueenPushesRefused, exp_alerts: [] }
      - eval_time: 47m
        alertname: QueenPushesRefused
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, reason: backlog_full }
            exp_annotations:
              summary: Pushes to orders are refused with backlog_full
              description: queen keys shows the keys that are at a cap, and the leader's log names the partitions. See docs/keys.md.

  # These share a test, because evaluating a day takes promtool several seconds.
  # The scrape at 28h5m is missed, and for the second cluster also one while its alert is pending.
  - name: a backup that is late, a cluster that never had one, and a fetch that a restarted node has forgotten
    interval: 5m
    input_series:
      - { series: 'queen_backup_last_success_timestamp_seconds{instance="a", cluster="late"}', values: "3600x336 stale 3600x2" }
      - { series: 'queen_backup_last_success_timestamp_seconds{instance="b", cluster="never"}', values: "0x99 stale 0x235 stale 0x2" }
      - { series: 'queen_queue_unread_wait_seconds{instance="a", queue="audit"}', values: "0+300x300" }
      - { series: 'queen_queue_fetch_age_seconds{instance="b", queue="audit"}', values: "0 300 600 stale" }
    alert_rule_test:
      - { eval_time: 1h, alertname: QueenQueueUnread, exp_alerts: [] }
      - { eval_time: 24h, alertname: QueenQueueUnread, exp_alerts: [] }
      - eval_time: 25h
        alertname: QueenQueueUnread
        exp_alerts:
          - exp_labels: { severity: info, queue: audit }
            exp_annotations:
              summary: Queue audit has no consumer, and a message has waited for 1d 1h 0m 0s
              description: "Start its worker, or check the queue's name in the producer. If the queue is an archive, silence this alert for it."
      - { eval_time: 25h, alertname: QueenBackupOverdue, exp_alerts: [] }
      - { eval_time: 25h, alertname: QueenNoBackup, exp_alerts: [] }
      - eval_time: 28h
        alertname: QueenBackupOverdue
        exp_alerts:
          - exp_labels: { severity: critical, cluster: late }
            exp_annotations:
              summary: The last verified backup is 1d 3h 0m 0s old
              description: Read the log of the job that runs queen backup --keep. See docs/recovery.md.
      - eval_time: 28h
        alertname: QueenNoBackup
        exp_alerts:
          - exp_labels: { severity: warning, cluster: never }
            exp_annotations:
              summary: No verified backup has ever been recorded
              description: Schedule queen backup --keep. See docs/recovery.md.
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing", alertname=~".*Backup.*"})
        eval_time: 28h6m
        exp_samples:
          - { labels: '{alertname="QueenBackupOverdue"}', value: 1 }
          - { labels: '{alertname="QueenNoBackup"}', value: 1 }

  - name: backups of another history
    interval: 1m
    input_series:
      - { series: 'queen_backup_foreign{instance="a", cluster="emptied"}', values: "0 2 0" }
      - { series: 'queen_backup_foreign{instance="b", cluster="emptied"}', values: "0 2 0" }
    alert_rule_test:
      - eval_time: 1m
        alertname: QueenForeignBackups
        exp_alerts:
          - exp_labels: { severity: critical, cluster: emptied }
            exp_annotations:
              summary: "Backups of another history were found: 2"
              description: The broker may have started on an empty volume. Do not delete these backups before you have checked. See docs/recovery.md.
      - { eval_time: 4m, alertname: QueenForeignBackups, exp_alerts: [] }

  - name: backlog figures that are old or missing, and suspended expiry
    interval: 1m
    input_series:
      - { series: 'queen_consumer_group_lag_complete{instance="fresh"}', values: "0x30" }
      - { series: 'queen_backlog_stats_age_seconds{instance="fresh"}', values: "3x30" }
      - { series: 'queen_consumer_group_lag_complete{instance="old"}', values: "1x30" }
      - { series: 'queen_backlog_stats_age_seconds{instance="old"}', values: "0+60x30" }
      - { series: 'queen_consumer_group_lag_complete{instance="missing"}', values: "0x30" }
      - { series: 'queen_expiry_suspended{instance="fresh", queue="orders"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 25m
        alertname: QueenBacklogUnknown
        exp_alerts:
          - exp_labels: { severity: warning, instance: old }
            exp_annotations:
              summary: old has no recent backlog figures, so a stopped consumer may go unnoticed
          - exp_labels: { severity: warning, instance: missing }
            exp_annotations:
              summary: missing has no recent backlog figures, so a stopped consumer may go unnoticed
      - eval_time: 25m
        alertname: QueenExpirySuspended
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders }
            exp_annotations:
              summary: Expiry of orders is suspended after a restore
              description: Consume the restored backlog, then run queen resume-expiry. See docs/retention.md.

  - name: a full disk
    interval: 1m
    input_series:
      - series: queen_raft_storage_full{instance="a", job="queen"}
        values: "0 0 1x10"
    alert_rule_test:
      - { eval_time: 2m, alertname: QueenDiskFull, exp_alerts: [] }
      - eval_time: 4m
        alertname: QueenDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: queen }
            exp_annotations:
              summary: "a is rejecting pushes because its disk is nearly full"
              description: Consumers are still served. Enlarge the volume, or run queen usage to see what holds the space. See docs/retention.md.

  - name: a lost majority
    interval: 15s
    input_series:
      - series: queen_raft_quorum_ack_seconds{instance="a", job="queen"}
        values: "0.1 0.1 15 30 45 60"
      - series: up{instance="a", job="queen"}
        values: "1x12"
      - series: up{instance="b", job="queen"}
        values: "1 1 0x10"
    alert_rule_test:
      - { eval_time: 15s, alertname: QueenNoQuorum, exp_alerts: [] }
      - eval_time: 60s
        alertname: QueenNoQuorum
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, job: queen }
            exp_annotations:
              summary: a has had no contact with a quorum for 45s
              description: "Writes cannot commit. Restart the failed nodes and change nothing else. See docs/cluster-recovery.md."
      - eval_time: 2m
        alertname: QueenDown
        exp_alerts:
          - exp_labels: { severity: critical, instance: b, job: queen }
            exp_annotations:
              summary: b is down or unreachable
              description: "If the node failed to start, the FATAL line at the end of its log gives the cause."

  - name: a restart during an outage
    interval: 15s
    input_series:
      - series: queen_raft_quorum_ack_seconds{instance="a"}
        values: "0.1 15 30 stale _ 2 17 0.1"
      - series: queen_raft_has_leader{instance="a"}
        values: "1 0 0 stale _ 0 0 1"
      - { series: 'up{instance="a"}', values: "1 1 1 0 0 1 1 1" }
    alert_rule_test:
      - eval_time: 60s
        alertname: QueenNoQuorum
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a has had no contact with a quorum for 30s
              description: "Writes cannot commit. Restart the failed nodes and change nothing else. See docs/cluster-recovery.md."
      - eval_time: 75s
        alertname: QueenNoQuorum
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a has had no contact with a quorum for 2s
              description: "Writes cannot commit. Restart the failed nodes and change nothing else. See docs/cluster-recovery.md."
      - eval_time: 90s
        alertname: QueenNoQuorum
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a has had no contact with a quorum for 17s
              description: "Writes cannot commit. Restart the failed nodes and change nothing else. See docs/cluster-recovery.md."
      - { eval_time: 105s, alertname: QueenNoQuorum, exp_alerts: [] }

  - name: a restart in a healthy cluster, and a node that is waiting to be added
    interval: 15s
    input_series:
      - series: queen_raft_quorum_ack_seconds{instance="a"}
        values: "0.1 stale _ _ 40 0.1"
      - series: queen_raft_has_leader{instance="a"}
        values: "1 stale _ _ 0 1"
      - { series: 'up{instance="a"}', values: "1 0 0 0 1 1" }
      - { series: 'up{instance="new"}', values: "1x30" }
      - series: queen_raft_quorum_ack_seconds{instance="new"}
        values: "0+15x30"
      - series: queen_raft_role{instance="new", role="learner"}
        values: "1x30"
      - series: queen_serving{instance="new"}
        values: "0x30"
    alert_rule_test:
      - { eval_time: 60s, alertname: QueenNoQuorum, exp_alerts: [] }
      - { eval_time: 75s, alertname: QueenNoQuorum, exp_alerts: [] }
      - { eval_time: 4m, alertname: QueenNotServing, exp_alerts: [] }
      - eval_time: 6m
        alertname: QueenNotServing
        exp_alerts:
          - exp_labels: { severity: warning, instance: new }
            exp_annotations:
              summary: new is running but not serving; /health gives the reason

  - name: a leader that cannot commit
    interval: 15s
    input_series:
      - series: queen_raft_commit_stall_seconds{instance="a"}
        values: "0 10 25 0"
    alert_rule_test:
      - eval_time: 30s
        alertname: QueenCannotCommit
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a is the leader but has been unable to commit for 25s
              description: Writes time out. Check the disks of the voters and the links between them.
      - { eval_time: 2m45s, alertname: QueenCannotCommit, exp_alerts: [] }

  - name: repeated elections, and a rolling restart
    interval: 1m
    input_series:
      - series: queen_raft_leader_changes_total{instance="a"}
        values: "1+1x15"
      - series: queen_raft_leader_changes_total{instance="b"}
        values: "1x5 2 1 2x8"
    alert_rule_test:
      - eval_time: 15m
        alertname: QueenFrequentElections
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a has seen more than 5 leader changes in 15 minutes

  - name: clock, memory and connections
    interval: 1m
    input_series:
      - series: queen_clock_offset_seconds{instance="a"}
        values: "-60+0x10"
      - series: queen_clock_steps_total{direction="forward", instance="a"}
        values: "0 1+0x9"
      - series: queen_memory_pressure{instance="a"}
        values: "2+0x10"
      - series: queen_http_limited_total{limit="connections", instance="a"}
        values: "0+5x10"
    alert_rule_test:
      - eval_time: 6m
        alertname: QueenClockDisagrees
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a has a clock that disagrees with stored times
      - eval_time: 6m
        alertname: QueenClockStepped
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a detected a step of its system clock
      - eval_time: 6m
        alertname: QueenMemoryPressure
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a is rejecting requests because it is close to its memory limit
      - eval_time: 6m
        alertname: QueenConnectionLimit
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a has reached its connection limit

  - name: a stuck partition
    interval: 1m
    input_series:
      - series: queen_stuck_partition_expired_leases{queue="q", partition="p", group="g", instance="a"}
        values: "3+1x10"
    alert_rule_test:
      - eval_time: 6m
        alertname: QueenPartitionStuck
        exp_alerts:
          - exp_labels: { severity: warning, queue: q, partition: p, group: g }
            exp_annotations:
              summary: Leases of g keep expiring on q, partition p

  - name: held partitions, until they are unblocked
    interval: 1m
    input_series:
      - series: queen_held_partitions{queue="q", group="g", instance="a"}
        values: "2x3 stale"
    alert_rule_test:
      - eval_time: 2m
        alertname: QueenPartitionHeld
        exp_alerts:
          - exp_labels: { severity: warning, queue: q, group: g }
            exp_annotations:
              summary: 2 partitions of q are held for g; queen lag shows the errors
      - eval_time: 6m
        alertname: QueenPartitionHeld
        exp_alerts: []

  - name: the first dead letters of a queue, and existing ones after a leader change
    interval: 15s
    input_series:
      - series: up{job="queen", instance="a"}
        values: "1x160"
      - series: queen_dlq_depth_by_queue{queue="new", instance="a"}
        values: "_x80 500x80"
      - series: queen_dlq_depth_by_queue{queue="old", instance="a"}
        values: "7x80 _x80"
      - series: queen_dlq_depth_by_queue{queue="old", instance="b"}
        values: "_x80 7x80"
    alert_rule_test:
      - eval_time: 21m
        alertname: QueenDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, queue: new }
            exp_annotations:
              summary: Queue new has new dead letters
              description: "Inspect and replay them in the dashboard, or with queen dlq."
      - { eval_time: 39m, alertname: QueenDeadLetters, exp_alerts: [] }

  - name: existing dead letters after a gap in scraping
    interval: 15s
    input_series:
      - series: up{job="queen", instance="a"}
        values: "1x40 _x80 1x80"
      - series: queen_dlq_depth_by_queue{queue="old", instance="a"}
        values: "7x40 _x80 7x80"
    alert_rule_test:
      - { eval_time: 32m, alertname: QueenDeadLetters, exp_alerts: [] }
      - { eval_time: 49m, alertname: QueenDeadLetters, exp_alerts: [] }

  - name: a certificate with a day and 20 minutes left is replaced after 30 minutes
    interval: 1m
    input_series:
      - series: queen_tls_certificate_expiry_timestamp_seconds{instance="a", certificate="http"}
        values: "87600x30 7776000x10"
      - series: queen_tls_certificate_expiry_timestamp_seconds{instance="a", certificate="raft_ca"}
        values: "7776000x40"
    alert_rule_test:
      - eval_time: 16m
        alertname: QueenCertificateExpiring
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, certificate: http }
            exp_annotations:
              summary: The http certificate of a has less than 14 days left
              description: "Replace the file. The node reloads it without a restart."
      - { eval_time: 16m, alertname: QueenCertificateExpiryImminent, exp_alerts: [] }
      - eval_time: 21m
        alertname: QueenCertificateExpiryImminent
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, certificate: http }
            exp_annotations:
              summary: The http certificate of a has expired or expires within a day
              description: "Replace the file. The node reloads it without a restart."
      - { eval_time: 33m, alertname: QueenCertificateExpiring, exp_alerts: [] }
      - { eval_time: 33m, alertname: QueenCertificateExpiryImminent, exp_alerts: [] }

  - name: a token enters its last week
    interval: 1m
    input_series:
      - series: queen_auth_expiring_tokens{instance="a"}
        values: "0x5 1x5"
    alert_rule_test:
      - { eval_time: 4m, alertname: QueenTokenExpiring, exp_alerts: [] }
      - eval_time: 8m
        alertname: QueenTokenExpiring
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: A client of a uses a token that has less than a week left
              description: "`queen check` names its subject. Give it a new token."

  - name: lasting TLS failures on one node, and occasional ones on another
    interval: 1m
    input_series:
      - series: queen_tls_reload_failures_total{instance="a"}
        values: "0+12x20"
      - series: queen_tls_reload_failures_total{instance="b"}
        values: "0x12 1x8"
      - series: queen_tls_handshake_failures_total{instance="a"}
        values: "0+300x20"
      - series: queen_tls_handshake_failures_total{instance="b"}
        values: "0+6x20"
    alert_rule_test:
      - eval_time: 15m
        alertname: QueenTlsReloadFailing
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a cannot reload its TLS files and keeps using the previous ones
              description: "Its log names the file. Fix it before the node restarts."
      - eval_time: 15m
        alertname: QueenTlsHandshakesFailing
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: More than one TLS handshake per second is failing on a

  - name: a slow disk and a panic
    interval: 1m
    input_series:
      - series: queen_raft_log_fsync_duration_seconds_bucket{instance="a", le="1"}
        values: "0+90x30"
      - series: queen_raft_log_fsync_duration_seconds_bucket{instance="a", le="2.5"}
        values: "0+100x30"
      - series: queen_raft_log_fsync_duration_seconds_bucket{instance="a", le="+Inf"}
        values: "0+100x30"
      - series: queen_raft_log_fsync_duration_seconds_bucket{instance="b", le="1"}
        values: "0+100x30"
      - series: queen_raft_log_fsync_duration_seconds_bucket{instance="b", le="2.5"}
        values: "0+100x30"
      - series: queen_raft_log_fsync_duration_seconds_bucket{instance="b", le="+Inf"}
        values: "0+100x30"
      - series: queen_http_panics_total{instance="a"}
        values: "0x5 1x25"
    alert_rule_test:
      - eval_time: 20m
        alertname: QueenSlowDisk
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a needs more than a second for over 1% of its log syncs
      - eval_time: 10m
        alertname: QueenHandlerPanics
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a failed a request because of a bug
              description: "Search its log for 'a request handler panicked', and report that line."
      - { eval_time: 25m, alertname: QueenHandlerPanics, exp_alerts: [] }

  - name: a standby that falls behind, waits and halts
    interval: 1m
    input_series:
      - series: queen_link_follower_state{instance="a", state="waiting"}
        values: "0x2 1x10 0x10"
      - series: queen_link_follower_state{instance="a", state="halted"}
        values: "0x13 1x10"
      - series: queen_link_lag_seconds{instance="a"}
        values: "90x20"
      - series: queen_link_lag_seconds{instance="b"}
        values: "90x2 0x18"
      - series: queen_link_digest_equal{instance="a"}
        values: "1x10 0x10"
      - series: queen_link_reader_idle_seconds{instance="a", reader="dr"}
        values: "0+60x20"
      - series: queen_link_holding{instance="a"}
        values: "1x10 0x10"
    alert_rule_test:
      - { eval_time: 12m, alertname: QueenStandbyHalted, exp_alerts: [] }
      - eval_time: 17m
        alertname: QueenStandbyHalted
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, state: halted }
            exp_annotations:
              summary: The standby led by a has stopped copying and needs a new seed
              description: "Run queen standby status for the cause."
      - { eval_time: 6m, alertname: QueenStandbyWaiting, exp_alerts: [] }
      - eval_time: 10m
        alertname: QueenStandbyWaiting
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, state: waiting }
            exp_annotations:
              summary: The standby led by a is not copying its source
              description: "Run queen standby status for the cause. A failover now loses every write since copying stopped."
      - { eval_time: 4m, alertname: QueenStandbyLagging, exp_alerts: [] }
      - eval_time: 10m
        alertname: QueenStandbyLagging
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The standby led by a is 1m 30s behind its source
      - { eval_time: 9m, alertname: QueenStandbyDiffers, exp_alerts: [] }
      - eval_time: 12m
        alertname: QueenStandbyDiffers
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: The standby led by a has another state than its source
              description: "Keep a backup of both clusters, report it as a bug, and seed the standby again."
      - { eval_time: 4m, alertname: QueenStandbySilent, exp_alerts: [] }
      - eval_time: 7m
        alertname: QueenStandbySilent
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, reader: dr }
            exp_annotations:
              summary: Standby dr has not reported to a for more than 5 minutes
              description: "The source keeps its log for QUEEN_LINK_HOLD_S. After that, the standby may need a new seed."
      - { eval_time: 9m, alertname: QueenStandbyHoldReleased, exp_alerts: [] }
      - eval_time: 14m
        alertname: QueenStandbyHoldReleased
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a no longer keeps its log for standbys
              description: "Its disk is above QUEEN_LINK_HOLD_DISK_PCT, or the standby has been silent for QUEEN_LINK_HOLD_S. A standby that is behind may need a new seed."

  - name: a source that returns, and a standby behind the purge point
    interval: 1m
    input_series:
      - { series: 'queen_link_fenced{instance="a"}', values: "0x5 1x10" }
      - { series: 'queen_link_other_cluster{instance="a", state="writable"}', values: "0x5 1x10" }
      - { series: 'queen_link_other_cluster{instance="a", state="fenced"}', values: "0x5 1x10" }
      - { series: 'queen_link_reader_broken{instance="a", reader="dr"}', values: "0x5 1x10" }
      - { series: 'queen_link_reader_missing_entries{instance="a", reader="dr"}', values: "0x5 40x10" }
    alert_rule_test:
      - { eval_time: 5m, alertname: QueenClusterFenced, exp_alerts: [] }
      - eval_time: 8m
        alertname: QueenClusterFenced
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: "The cluster of a is fenced and rejects writes"
              description: "Another cluster has taken its place. Move its clients, and see Fencing in docs/standby.md."
      - { eval_time: 5m, alertname: QueenSplitBrain, exp_alerts: [] }
      - eval_time: 8m
        alertname: QueenSplitBrain
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, state: writable }
            exp_annotations:
              summary: "The cluster of a and the other cluster both accept writes"
              description: "Stop one of them, or run queen standby fence on it."
      - { eval_time: 5m, alertname: QueenFormerSourceFenced, exp_alerts: [] }
      - eval_time: 8m
        alertname: QueenFormerSourceFenced
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, state: fenced }
            exp_annotations:
              summary: "The former source of a has returned and is fenced"
              description: "It may hold writes that this cluster lacks. Back it up, and seed it again as a standby."
      - { eval_time: 5m, alertname: QueenStandbyBroken, exp_alerts: [] }
      - eval_time: 8m
        alertname: QueenStandbyBroken
        exp_alerts:
          - exp_labels: { severity: critical, instance: a, reader: dr }
            exp_annotations:
              summary: "Standby dr cannot continue from the log of a: 40 entries are purged"
              description: "Seed it again, or remove it with queen standby forget."

  - name: a hold that expires, and one that ends in a switchover
    interval: 1m
    input_series:
      - series: queen_link_readers{instance="a"}
        values: "1x10 stale"
      - series: queen_serving{instance="a"}
        values: "1x20"
      - series: queen_link_readers{instance="b"}
        values: "1x10 0x10"
      - series: queen_link_role{instance="b", role="standby"}
        values: "0x10 1x10"
      - series: queen_serving{instance="b"}
        values: "1x20"
    alert_rule_test:
      - { eval_time: 9m, alertname: QueenStandbyHoldReleased, exp_alerts: [] }
      - eval_time: 15m
        alertname: QueenStandbyHoldReleased
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a no longer keeps its log for standbys
              description: "Its disk is above QUEEN_LINK_HOLD_DISK_PCT, or the standby has been silent for QUEEN_LINK_HOLD_S. A standby that is behind may need a new seed."

  - name: one of two Raft groups has no leader, and their disk is full
    interval: 15s
    input_series:
      - { series: 'queen_raft_has_leader{instance="a", group="0"}', values: "1x20" }
      - { series: 'queen_raft_has_leader{instance="b", group="0"}', values: "1x20" }
      - { series: 'queen_raft_has_leader{instance="a", group="1"}', values: "0x20" }
      - { series: 'queen_raft_has_leader{instance="b", group="1"}', values: "0x20" }
      - { series: 'queen_raft_has_leader{instance="c", group="0"}', values: "0x20" }
      - { series: 'queen_raft_storage_full{instance="a", group="0"}', values: "1x20" }
      - { series: 'queen_raft_storage_full{instance="a", group="1"}', values: "1x20" }
      - { series: 'queen_raft_placement_pending{instance="a", group="1"}', values: "1x130" }
    alert_rule_test:
      - eval_time: 2m
        alertname: QueenGroupWithoutLeader
        exp_alerts:
          - exp_labels: { severity: critical, group: "1" }
            exp_annotations:
              summary: Raft group 1 has no leader
              description: "Its tenants are not served. Run queen cluster status, and see docs/raft-groups.md."
      - eval_time: 2m
        alertname: QueenDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a is rejecting pushes because its disk is nearly full
              description: "Consumers are still served. Enlarge the volume, or run queen usage to see what holds the space. See docs/retention.md."
      - eval_time: 31m
        alertname: QueenPlacementPending
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: The tenant pins of a are not in effect
              description: "Tenants with a changed pin are not served. Give all nodes the same QUEEN_TENANT_GROUPS."

  - name: a pod that stopped during an election and came back with another address
    interval: 15s
    input_series:
      - { series: 'queen_raft_quorum_ack_seconds{instance="old"}', values: "0.1 0.1 stale" }
      - { series: 'queen_raft_has_leader{instance="old"}', values: "1 0 stale" }
      - { series: 'up{instance="old"}', values: "1 1 stale" }
    alert_rule_test:
      - { eval_time: 2m, alertname: QueenNoQuorum, exp_alerts: [] }

  - name: two tenants with a queue of the same name
    interval: 1m
    input_series:
      - { series: 'up{instance="a", job="queen"}', values: "1x30" }
      - { series: 'queen_dlq_depth_by_queue{instance="a", queue="orders"}', values: "900x30" }
      - { series: 'queen_dlq_depth_by_queue{instance="a", queue="orders", tenant="t"}', values: "1x19 2x10" }
      - { series: 'queen_group_oldest_wait_seconds{instance="a", queue="orders", group="g"}', values: "7200x30" }
      - { series: 'queen_group_oldest_wait_seconds{instance="a", queue="orders", group="g", tenant="t"}', values: "1200x30" }
      - { series: 'queen_held_partitions{instance="a", queue="orders", group="g", tenant="t"}', values: "1x30" }
      - { series: 'queen_stuck_partition_expired_leases{instance="a", queue="orders", partition="p", group="g", tenant="t"}', values: "3x30" }
    alert_rule_test:
      - eval_time: 25m
        alertname: QueenDeadLetters
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, tenant: t }
            exp_annotations:
              summary: Queue orders of tenant t has new dead letters
              description: "Inspect and replay them in the dashboard, or with queen dlq."
      - eval_time: 25m
        alertname: QueenConsumerStopped
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: g }
            exp_annotations:
              summary: Group g has an unconsumed message in orders that has waited for 2h 0m 0s
              description: "Run queen status for the cause, such as no worker, a hung worker or too few workers. See docs/status.md."
          - exp_labels: { severity: warning, queue: orders, group: g, tenant: t }
            exp_annotations:
              summary: Group g has an unconsumed message in orders of tenant t that has waited for 20m 0s
              description: "Run queen status for the cause, such as no worker, a hung worker or too few workers. See docs/status.md."
      - eval_time: 25m
        alertname: QueenPartitionHeld
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, group: g, tenant: t }
            exp_annotations:
              summary: 1 partitions of orders of tenant t are held for g; queen lag shows the errors
      - eval_time: 25m
        alertname: QueenPartitionStuck
        exp_alerts:
          - exp_labels: { severity: warning, queue: orders, partition: p, group: g, tenant: t }
            exp_annotations:
              summary: Leases of g keep expiring on orders of tenant t, partition p

  - name: a disk that fills, corrupt data, refused writes and a member that is behind
    interval: 1m
    input_series:
      - { series: 'queen_disk_used_ratio{instance="a"}', values: "0.7+0.001x60" }
      - { series: 'queen_raft_checksum_failures_total{instance="a"}', values: "1x60" }
      - { series: 'queen_raft_admit_total{instance="a", outcome="refused"}', values: "0+10x60" }
      - { series: 'queen_raft_index{instance="a", kind="committed"}', values: "5000x60" }
      - { series: 'queen_raft_index{instance="a", kind="applied"}', values: "3000x60" }
    alert_rule_test:
      - eval_time: 40m
        alertname: QueenDiskFilling
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a will reject pushes within a day if its disk keeps filling
      - eval_time: 40m
        alertname: QueenDamage
        exp_alerts:
          - exp_labels: { severity: critical, instance: a }
            exp_annotations:
              summary: a has detected corrupt data
              description: "The node's log gives the file and byte offset. Corrupt data is never served. Replace the node or restore a backup. See docs/recovery.md."
      - eval_time: 40m
        alertname: QueenRefusesWrites
        exp_alerts:
          - exp_labels: { severity: warning, instance: a, outcome: refused }
            exp_annotations:
              summary: a is rejecting writes with 429 because they arrive faster than it can commit them
      - eval_time: 40m
        alertname: QueenBehind
        exp_alerts:
          - exp_labels: { severity: warning, instance: a }
            exp_annotations:
              summary: a is 2000 entries behind

  # Add each new alert here. The two alerts that take a day are in the test of the late backup.
  # The window includes minute 45, at which `offset 10m` reads the gap. An alert without a gap fires in all 64 evaluations.
  - name: no alert resolves for the missed scrape of minute 35
    interval: 1m
    input_series:
      - { series: 'up{instance="down", job="queen"}', values: "0x50" }
      - { series: 'up{instance="a", job="queen"}', values: "1x34 0 1x15" }
      - { series: 'queen_raft_quorum_ack_seconds{instance="a"}', values: "60x34 stale 60x15" }
      - { series: 'queen_raft_has_leader{instance="a", group="1"}', values: "0x34 stale 0x15" }
      - { series: 'queen_raft_placement_pending{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_raft_commit_stall_seconds{instance="a"}', values: "60x34 stale 60x15" }
      - { series: 'queen_serving{instance="a"}', values: "0x34 stale 0x15" }
      - { series: 'queen_stuck_partition_expired_leases{instance="a", queue="q", group="g"}', values: "3x34 stale 3x15" }
      - { series: 'queen_held_partitions{instance="a", queue="q", group="g"}', values: "1x34 stale 1x15" }
      - { series: 'queen_clock_offset_seconds{instance="a"}', values: "60x34 stale 60x15" }
      - { series: 'queen_clock_steps_total{instance="a"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_memory_pressure{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_http_limited_total{instance="a", limit="connections"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_raft_leader_changes_total{instance="a"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_raft_storage_full{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_disk_used_ratio{instance="a"}', values: "0.9x34 stale 0.9x15" }
      - { series: 'queen_expiry_suspended{instance="a", queue="q"}', values: "1x34 stale 1x15" }
      - { series: 'queen_raft_checksum_failures_total{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_group_oldest_wait_seconds{instance="a", queue="q", group="g"}', values: "1000x34 stale 1000x15" }
      - { series: 'queen_queue_unread_wait_seconds{instance="a", queue="q"}', values: "1000x34 stale 1000x15" }
      - { series: 'queen_group_failing_keys{instance="a", queue="q", group="g"}', values: "1x34 stale 1x15" }
      - { series: 'queen_backlog_stats_age_seconds{instance="a"}', values: "1000x34 stale 1000x15" }
      - { series: 'queen_dlq_depth_by_queue{instance="a", queue="q"}', values: "1+1x34 stale 37+1x15" }
      - { series: 'queen_queue_refused_messages_total{instance="a", queue="q"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_backup_foreign{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_raft_admit_total{instance="a", outcome="refused"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_raft_index{instance="a", kind="committed"}', values: "5000x34 stale 5000x15" }
      - { series: 'queen_raft_index{instance="a", kind="applied"}', values: "0x34 stale 0x15" }
      - { series: 'queen_link_fenced{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_link_other_cluster{instance="a", state="writable"}', values: "1x34 stale 1x15" }
      - { series: 'queen_link_other_cluster{instance="a", state="fenced"}', values: "1x34 stale 1x15" }
      - { series: 'queen_link_reader_missing_entries{instance="a"}', values: "40x34 stale 40x15" }
      - { series: 'queen_link_reader_broken{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_link_follower_state{instance="a", state="halted"}', values: "1x34 stale 1x15" }
      - { series: 'queen_link_follower_state{instance="a", state="waiting"}', values: "1x34 stale 1x15" }
      - { series: 'queen_link_lag_seconds{instance="a"}', values: "90x34 stale 90x15" }
      - { series: 'queen_link_digest_equal{instance="a"}', values: "0x34 stale 0x15" }
      - { series: 'queen_link_reader_idle_seconds{instance="a"}', values: "400x34 stale 400x15" }
      - { series: 'queen_link_holding{instance="a"}', values: "0x34 stale 0x15" }
      - { series: 'queen_raft_log_fsync_duration_seconds_bucket{instance="a", le="2.5"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_raft_log_fsync_duration_seconds_bucket{instance="a", le="+Inf"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_http_panics_total{instance="a"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: "0x34 stale 0x15" }
      - { series: 'queen_auth_expiring_tokens{instance="a"}', values: "1x34 stale 1x15" }
      - { series: 'queen_tls_reload_failures_total{instance="a"}', values: "0+1x34 stale 36+1x15" }
      - { series: 'queen_tls_handshake_failures_total{instance="a"}', values: "0+300x34 stale 10800+300x15" }
    promql_expr_test:
      - expr: sum by (alertname) (count_over_time(ALERTS{alertstate="firing"}[15m59s]))
        eval_time: 50m
        exp_samples:
          - { labels: '{alertname="QueenDown"}', value: 64 }
          - { labels: '{alertname="QueenNoQuorum"}', value: 64 }
          - { labels: '{alertname="QueenGroupWithoutLeader"}', value: 64 }
          - { labels: '{alertname="QueenPlacementPending"}', value: 64 }
          - { labels: '{alertname="QueenCannotCommit"}', value: 64 }
          - { labels: '{alertname="QueenNotServing"}', value: 64 }
          - { labels: '{alertname="QueenPartitionStuck"}', value: 64 }
          - { labels: '{alertname="QueenPartitionHeld"}', value: 64 }
          - { labels: '{alertname="QueenClockDisagrees"}', value: 64 }
          - { labels: '{alertname="QueenClockStepped"}', value: 64 }
          - { labels: '{alertname="QueenMemoryPressure"}', value: 64 }
          - { labels: '{alertname="QueenConnectionLimit"}', value: 64 }
          - { labels: '{alertname="QueenFrequentElections"}', value: 64 }
          - { labels: '{alertname="QueenDiskFull"}', value: 64 }
          - { labels: '{alertname="QueenDiskFilling"}', value: 64 }
          - { labels: '{alertname="QueenExpirySuspended"}', value: 64 }
          - { labels: '{alertname="QueenDamage"}', value: 64 }
          - { labels: '{alertname="QueenConsumerStopped"}', value: 64 }
          - { labels: '{alertname="QueenQueueUnread"}', value: 64 }
          - { labels: '{alertname="QueenJobsFailing"}', value: 64 }
          - { labels: '{alertname="QueenBacklogUnknown"}', value: 64 }
          - { labels: '{alertname="QueenDeadLetters"}', value: 64 }
          - { labels: '{alertname="QueenPushesRefused"}', value: 64 }
          - { labels: '{alertname="QueenForeignBackups"}', value: 64 }
          - { labels: '{alertname="QueenRefusesWrites"}', value: 64 }
          - { labels: '{alertname="QueenBehind"}', value: 64 }
          - { labels: '{alertname="QueenClusterFenced"}', value: 64 }
          - { labels: '{alertname="QueenSplitBrain"}', value: 64 }
          - { labels: '{alertname="QueenFormerSourceFenced"}', value: 64 }
          - { labels: '{alertname="QueenStandbyBroken"}', value: 64 }
          - { labels: '{alertname="QueenStandbyHalted"}', value: 64 }
          - { labels: '{alertname="QueenStandbyWaiting"}', value: 64 }
          - { labels: '{alertname="QueenStandbyLagging"}', value: 64 }
          - { labels: '{alertname="QueenStandbyDiffers"}', value: 64 }
          - { labels: '{alertname="QueenStandbySilent"}', value: 64 }
          - { labels: '{alertname="QueenStandbyHoldReleased"}', value: 64 }
          - { labels: '{alertname="QueenSlowDisk"}', value: 64 }
          - { labels: '{alertname="QueenHandlerPanics"}', value: 64 }
          - { labels: '{alertname="QueenCertificateExpiring"}', value: 64 }
          - { labels: '{alertname="QueenCertificateExpiryImminent"}', value: 64 }
          - { labels: '{alertname="QueenTokenExpiring"}', value: 64 }
          - { labels: '{alertname="QueenTlsReloadFailing"}', value: 64 }
          - { labels: '{alertname="QueenTlsHandshakesFailing"}', value: 64 }

  - name: old dead letters are not new 15 minutes after a missed scrape of the leader
    interval: 1m
    input_series:
      - { series: 'up{instance="a", job="queen"}', values: "1x4 0 1x25" }
      - { series: 'up{instance="b", job="queen"}', values: "1x30" }
      - { series: 'queen_dlq_depth_by_queue{instance="a", queue="old"}', values: "7x4 stale 7x25" }
    alert_rule_test:
      - { eval_time: 20m, alertname: QueenDeadLetters, exp_alerts: [] }

  - name: every alert with a long delay fires although every 19th scrape is missed
    interval: 15s
    input_series:
      - { series: 'up{instance="a", job="queen"}', values: "1x17 0 1x17 0 1x17 0 1x17 0 1x17 0 1x17 0 1x17 0 1x17" }
      - { series: 'queen_raft_placement_pending{instance="a"}', values: &gaps1 "1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17 stale 1x17" }
      - { series: 'queen_serving{instance="a"}', values: &gaps0 "0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17 stale 0x17" }
      - { series: 'queen_stuck_partition_expired_leases{instance="a", queue="q", group="g"}', values: *gaps1 }
      - { series: 'queen_disk_used_ratio{instance="a"}', values: *gaps1 }
      - { series: 'queen_expiry_suspended{instance="a", queue="q"}', values: *gaps1 }
      - { series: 'queen_group_oldest_wait_seconds{instance="a", queue="q", group="g"}', values: &gaps1000 "1000x17 stale 1000x17 stale 1000x17 stale 1000x17 stale 1000x17 stale 1000x17 stale 1000x17 stale 1000x17" }
      - { series: 'queen_queue_unread_wait_seconds{instance="a", queue="q"}', values: *gaps1000 }
      - { series: 'queen_group_failing_keys{instance="a", queue="q", group="g"}', values: *gaps1 }
      - { series: 'queen_backlog_stats_age_seconds{instance="a"}', values: *gaps1000 }
      - { series: 'queen_link_follower_state{instance="a", state="waiting"}', values: *gaps1 }
      - { series: 'queen_link_lag_seconds{instance="a"}', values: *gaps1000 }
      - { series: 'queen_tls_certificate_expiry_timestamp_seconds{instance="a"}', values: &gaps1000000 "1000000x17 stale 1000000x17 stale 1000000x17 stale 1000000x17 stale 1000000x17 stale 1000000x17 stale 1000000x17 stale 1000000x17" }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples:
          - { labels: '{alertname="QueenPlacementPending"}', value: 1 }
          - { labels: '{alertname="QueenNotServing"}', value: 1 }
          - { labels: '{alertname="QueenPartitionStuck"}', value: 1 }
          - { labels: '{alertname="QueenDiskFilling"}', value: 1 }
          - { labels: '{alertname="QueenExpirySuspended"}', value: 1 }
          - { labels: '{alertname="QueenConsumerStopped"}', value: 1 }
          - { labels: '{alertname="QueenQueueUnread"}', value: 1 }
          - { labels: '{alertname="QueenJobsFailing"}', value: 1 }
          - { labels: '{alertname="QueenBacklogUnknown"}', value: 1 }
          - { labels: '{alertname="QueenStandbyWaiting"}', value: 1 }
          - { labels: '{alertname="QueenStandbyLagging"}', value: 1 }
          - { labels: '{alertname="QueenCertificateExpiring"}', value: 1 }
