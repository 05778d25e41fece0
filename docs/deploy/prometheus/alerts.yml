# Alerts of a HyperCache cluster. Each has a page about what to do: docs/alerts/.
#
# `critical`: clients lose data or answers now, or one more fault would be enough for that.
# `warning`: look at it on the next working day.
#
# All nodes of a cluster must be in one scrape job, whose name contains `hypercache`.
groups:
  - name: hypercache
    rules:
      - alert: HyperCacheKeysUnavailable
        expr: max by (job) (hypercache_dist_partitions_without_quorum) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Some keys cannot be read or written, because a majority of their replicas is missing
          runbook: docs/alerts/HyperCacheKeysUnavailable.md

      - alert: HyperCacheRequestsFail
        expr: |
          count by (job) (
            sum by (job, instance) (rate(hypercache_dist_quorum_failures_total{op!="ordered"}[5m]))
              > 0.01 * sum by (job, instance) (rate(hypercache_dist_operations_total[5m]))
            or sum by (job, instance) (rate(hypercache_dist_quorum_failures_total{op="ordered"}[5m]))
              > 0.01 * sum by (job, instance) (rate(hypercache_dist_ordered_transactions_total[5m])))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: More than 1 % of the requests to a node end as Unavailable or Timeout
          runbook: docs/alerts/HyperCacheRequestsFail.md

      - alert: HyperCacheOverloaded
        # A burst that is over within two minutes raises no alert.
        expr: |
          sum by (job, instance) (rate(hypercache_dist_requests_shed_total[2m])) > 0
          or sum by (job, instance) (rate(hypercache_dist_ordered_refused_backlog_total[2m])) > 0
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: A node refuses requests, because it gets more than it can serve
          runbook: docs/alerts/HyperCacheOverloaded.md

      - alert: HyperCacheDataLoss
        # For a day after each loss, or until `hypercache acknowledge-loss`. The second part is for
        # nodes of earlier releases, which have only the counter. The third lasts until `FLUSHDB`.
        expr: |
          (hypercache_dist_possible_data_loss_until_timestamp_seconds > 0
            unless hypercache_dist_possible_data_loss_until_timestamp_seconds
              == hypercache_dist_possible_data_loss_until_timestamp_seconds offset 1d)
          or (hypercache_dist_possible_data_loss_total > 0
            unless hypercache_dist_possible_data_loss_total
              == hypercache_dist_possible_data_loss_total offset 1d
            unless hypercache_dist_possible_data_loss_until_timestamp_seconds)
          or label_replace(hypercache_dist_ordered_damaged > 0, "commands", "refused", "", "")
        labels: {severity: critical}
        annotations:
          summary: Writes may be lost, because too many nodes that hold a key restarted at once
          description: >-
            {{ if $labels.commands -}}
            An ordered database has lost its rows, and refuses commands until FLUSHDB
            {{- else -}}
            {{ with printf "hypercache_dist_possible_data_loss_from_timestamp_seconds{job=%q,instance=%q}"
            $labels.job $labels.instance | query -}}
            Writes may be lost if they were made
            {{ with . | first | value }}from {{ humanizeTimestamp . }} to{{ else }}at any time up to{{ end }}
            {{ humanizeTimestamp $value }}
            {{- else -}}
            Writes may be lost if they were made before this node started
            {{- end }}{{ end }}
          runbook: docs/alerts/HyperCacheDataLoss.md

      - alert: HyperCacheWritesRefused
        expr: |
          sum by (job) (rate(hypercache_dist_full_refusals_total[4m])) > 0
          or sum by (job) (rate(hypercache_dist_ordered_refused_full_total[4m])) > 0
        for: 4m
        labels: {severity: critical}
        annotations:
          summary: Nodes refuse writes, because their memory or disk is full
          runbook: docs/alerts/HyperCacheWritesRefused.md

      - alert: HyperCacheNodeDown
        expr: up{job=~".*hypercache.*"} == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A node does not answer; a second failure may make keys unavailable
          runbook: docs/alerts/HyperCacheNodeDown.md

      - alert: HyperCacheNodeGone
        # A pod without an address is no target, so its `up` ends and never becomes 0. The second
        # half is for nodes of earlier releases, which do not say how many members their ring has.
        expr: |
          max by (job) (hypercache_dist_ring_members) > count by (job) (up)
          or (max by (job) (hypercache_dist_members{state="dead"}) > 0
            unless on (job) hypercache_dist_ring_members
            unless on (job) up == 0)
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus no longer finds a node; a second failure may make keys unavailable
          runbook: docs/alerts/HyperCacheNodeGone.md

      - alert: HyperCacheClusterGone
        # For a day after a job has lost its last target, and for as long as no job has one.
        expr: |
          (count by (job) (count_over_time(up{job=~".*hypercache.*"}[1d])) unless on (job) up)
          or absent_over_time(up{job=~".*hypercache.*"}[1d])
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Prometheus finds no node of a cluster
          runbook: docs/alerts/HyperCacheClusterGone.md

      - alert: HyperCacheRingConflict
        expr: increase(hypercache_dist_ring_conflicts_total[10m]) > 0
        labels: {severity: critical}
        annotations:
          summary: Nodes have different rings, so there are two separate clusters
          runbook: docs/alerts/HyperCacheRingConflict.md

      - alert: HyperCacheDiskBehind
        # The ranges bridge the pauses of a disk that fails again and again.
        expr: |
          max_over_time(hypercache_dist_journal_behind_seconds[2m]) > 30
          or increase(hypercache_dist_journal_failures_total[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: A node with --data-dir does not save its changes
          runbook: docs/alerts/HyperCacheDiskBehind.md

      - alert: HyperCacheDatabaseHalted
        expr: hypercache_dist_ordered_halted > 0
        labels: {severity: critical}
        annotations:
          summary: A node has stopped an ordered database after a failed assertion
          runbook: docs/alerts/HyperCacheDatabaseHalted.md

      - alert: HyperCacheRowsDiffer
        # For a day after each difference.
        expr: |
          hypercache_dist_ordered_difference_timestamp_seconds > 0
            unless hypercache_dist_ordered_difference_timestamp_seconds
              == hypercache_dist_ordered_difference_timestamp_seconds offset 1d
        labels: {severity: warning}
        annotations:
          summary: An owner of an ordered database had different rows than the others
          runbook: docs/alerts/HyperCacheRowsDiffer.md

      - alert: HyperCacheQueueStalled
        # A new leader needs half a minute to find the queue again.
        expr: sum by (job) (increase(hypercache_dist_incidents_total{kind="stalled_queue"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: A queue or consumer group has grown, and nobody takes from it
          runbook: docs/alerts/HyperCacheQueueStalled.md

      - alert: HyperCacheQueueFlushed
        expr: sum by (job) (increase(hypercache_dist_incidents_total{kind="flushed_queue"}[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: A flush has destroyed queues
          runbook: docs/alerts/HyperCacheQueueFlushed.md

      - alert: HyperCacheLockTimeouts
        expr: sum by (job) (increase(hypercache_dist_incidents_total{kind="lock_timeout"}[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Callers keep timing out on a lock
          runbook: docs/alerts/HyperCacheLockTimeouts.md

      - alert: HyperCacheLongScript
        expr: sum by (job) (increase(hypercache_dist_incidents_total{kind=~"long_.*"}[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: A script or command has blocked an ordered database
          runbook: docs/alerts/HyperCacheLongScript.md

      - alert: HyperCacheNoRing
        expr: hypercache_dist_ring_epoch == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node has found no cluster, and serves nothing
          runbook: docs/alerts/HyperCacheNoRing.md

      - alert: HyperCacheCopiesStuck
        # Nodes without a ring count all partitions as missing, and have their own alert.
        expr: |
          hypercache_dist_partitions_warming + hypercache_dist_partitions_unsynced > 0
            and rate(hypercache_dist_transfer_pages_total[2m]) == 0
            and hypercache_dist_ring_epoch > 0
          or max by (job, database) (hypercache_dist_ordered_lag_seconds) > 120
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node lacks replicas or commits, and does not catch up
          runbook: docs/alerts/HyperCacheCopiesStuck.md

      - alert: HyperCacheLinkDown
        # A node that is down or gone has its own alert.
        expr: |
          sum by (job, instance) (hypercache_dist_members{state=~"unreachable|suspect|dead"}) > 0
            unless on (job) up == 0
            unless on (job) max by (job) (hypercache_dist_ring_members) > count by (job) (up)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node cannot reach another one, although all nodes answer Prometheus
          runbook: docs/alerts/HyperCacheLinkDown.md

      - alert: HyperCacheActorUnhealthy
        expr: hypercache_dist_unhealthy_actor_wait_seconds
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: An actor of a node is stuck, slow or has crashed
          description: >-
            {{ $labels.actor }}: {{ $labels.problem }}, mailbox
            {{ range printf "hypercache_dist_unhealthy_actor_messages{job=%q,instance=%q,actor=%q}"
            $labels.job $labels.instance $labels.actor | query }}{{ .Value }}{{ end }},
            oldest message {{ $value }} s, last crash: {{ $labels.last_crash }}
          runbook: docs/alerts/HyperCacheActorUnhealthy.md

      - alert: HyperCacheNodeSlow
        expr: |
          histogram_quantile(0.99, sum by (job, instance, le) (
            rate(hypercache_dist_loop_lag_seconds_bucket[5m]))) > 0.05
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A node or its machine is overloaded, and delays everything by more than 50 ms
          runbook: docs/alerts/HyperCacheNodeSlow.md

      - alert: HyperCacheNoHeadroom
        # The estimate of docs/alerts/HyperCacheNoHeadroom.md: the busiest node, plus what the second one has
        # above the median, plus a share of the median. Nodes of 0.3.0 do not say how busy they
        # are, but take their share. A single node has no alert.
        expr: |
          max by (job) (rate(hypercache_dist_busy_seconds_total[5m]))
            + clamp_min(
              min by (job) (topk by (job) (2, rate(hypercache_dist_busy_seconds_total[5m])))
                - quantile by (job) (0.5, rate(hypercache_dist_busy_seconds_total[5m])), 0)
            + 2.5 * quantile by (job) (0.5, rate(hypercache_dist_busy_seconds_total[5m]))
              / (count by (job) (hypercache_dist_records > 0) - 1 > 0)
            > 0.9
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The nodes are so busy that the loss of one could overload the others
          runbook: docs/alerts/HyperCacheNoHeadroom.md

      - alert: HyperCacheContainerFull
        # A node without --memory-max goes on growing, and has its alert earlier.
        expr: |
          hypercache_dist_resident_memory_bytes / hypercache_dist_container_memory_bytes > 0.7
            and hypercache_dist_memory_limit_bytes == 0
          or hypercache_dist_resident_memory_bytes / hypercache_dist_container_memory_bytes > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node uses nearly all the memory of its container or machine
          runbook: docs/alerts/HyperCacheContainerFull.md

      - alert: HyperCacheDiskFilling
        # A full cache may use nearly all of a disk that is large enough for --memory-max.
        expr: |
          hypercache_dist_disk_needed_bytes > 0.8 * hypercache_dist_disk_usable_bytes
            unless hypercache_dist_disk_usable_bytes >= 2.5 * (hypercache_dist_memory_limit_bytes > 0)
          or hypercache_dist_disk_full > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: A node has little or no room for more data on its disk
          runbook: docs/alerts/HyperCacheDiskFilling.md

      - alert: HyperCacheNodeSuspected
        expr: increase(hypercache_dist_refutations_total[15m]) > 3
        labels: {severity: warning}
        annotations:
          summary: The other nodes repeatedly suspect a running node of having failed
          runbook: docs/alerts/HyperCacheNodeSuspected.md

      - alert: HyperCacheHintsStuck
        # Hints for a node that is down wait for it, as they should.
        expr: |
          hypercache_dist_hints_oldest_age_seconds > 900
            unless on (job, instance) hypercache_dist_members{state=~"unreachable|suspect|dead"} > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A node does not accept the writes that it missed
          runbook: docs/alerts/HyperCacheHintsStuck.md

      - alert: HyperCacheCopiesNotCompared
        expr: hypercache_dist_repair_gap_seconds > 600
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Two nodes have not compared their replicas for 10 minutes
          runbook: docs/alerts/HyperCacheCopiesNotCompared.md

      - alert: HyperCacheEvictions
        # Each eviction is counted at one node, but each key is a record at all nodes that hold it.
        expr: |
          sum by (job) (increase(hypercache_dist_evicted_total[1h]))
            > 0.05 * sum by (job) (hypercache_dist_records)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: The data in use does not fit in memory or on disk, and much of it is evicted
          runbook: docs/alerts/HyperCacheEvictions.md

      - alert: HyperCacheStateGrows
        expr: hypercache_dist_state_bytes / (hypercache_dist_state_limit_bytes > 0) > 0.5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Keys that are never evicted take over half of the memory that they may use
          runbook: docs/alerts/HyperCacheStateGrows.md

      - alert: HyperCacheConnectionsFull
        expr: hypercache_dist_connections / hypercache_dist_connections_max > 0.9
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A node will soon refuse further connections
          runbook: docs/alerts/HyperCacheConnectionsFull.md

      - alert: HyperCacheClockOff
        # Half of the default of --clock-offset-max
        expr: abs(hypercache_dist_clock_offset_seconds) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clock of a machine differs from that of the others
          runbook: docs/alerts/HyperCacheClockOff.md

      - alert: HyperCacheCertificateExpires
        expr: hypercache_dist_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels: {severity: warning}
        annotations:
          summary: The certificate of a node expires within a week
          runbook: docs/alerts/HyperCacheCertificateExpires.md

      - alert: HyperCacheUnprotected
        expr: hypercache_dist_open + hypercache_dist_lenient > 0
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: Other machines can use a node without credentials or TLS
          runbook: docs/alerts/HyperCacheUnprotected.md

      - alert: HyperCacheBackupMissing
        # The ranges outlast restarts of the nodes. The first backup is due counting from the hour
        # in which --backup-max-age was first seen.
        expr: |
          time() - (
            max by (job) (max_over_time(hypercache_dist_backup_timestamp_seconds[15d])) > 0
            or min by (job) (min_over_time(timestamp(hypercache_dist_backup_max_age_seconds > 0)[15d:1h])))
          > max by (job) (hypercache_dist_backup_max_age_seconds > 0)
        labels: {severity: warning}
        annotations:
          summary: A scheduled backup has failed or has not run
          runbook: docs/alerts/HyperCacheBackupMissing.md
