# Alerts for Millstream brokers. Each `runbook` is the section of Millstream's manual that explains what to do.
# `critical`: clients are affected, or soon will be. `warning`: can wait until the morning.
groups:
  - name: millstream
    rules:
      # A target counts as a broker if it was one within the last day, in any job. The job of prometheus.yml
      # also covers brokers that have been down for longer, or were never up.
      - alert: MillstreamDown
        expr: up == 0 and on (job, instance) (last_over_time(millstream_ready[1d]) or up{job="millstream"})
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          runbook: docs/operate/alerts.md#millstreamdown

      # /metrics waits five seconds for an unresponsive core, and then omits it.
      - alert: MillstreamCoreStuck
        expr: scrape_duration_seconds >= 5 and on (job, instance) last_over_time(millstream_connections[1h])
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a core does not respond, and its partitions are not served"
          runbook: docs/operate/alerts.md#millstreamcorestuck

      - alert: MillstreamAlertsBlind
        expr: max by (instance) (millstream_hidden_series) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} hides {{ $value }} series from Prometheus, so alerts on their topics and groups cannot fire"
          runbook: docs/operate/alerts.md#millstreamalertsblind

      - alert: MillstreamNotReady
        expr: max by (instance) (millstream_ready) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has not been ready for 30 minutes"
          runbook: docs/operate/alerts.md#millstreamnotready

      - alert: MillstreamBrokerFenced
        expr: max by (instance) (millstream_broker_fenced) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is fenced, and leads no partitions"
          runbook: docs/operate/alerts.md#millstreambrokerfenced

      - alert: MillstreamQuorumWithoutLeader
        expr: max by (instance) (millstream_quorum_leader_id) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} knows of no active controller"
          runbook: docs/operate/alerts.md#millstreamquorumwithoutleader

      # An idle cluster writes two records a second, so a stopped voter passes this lag within a minute.
      - alert: MillstreamVoterBehind
        expr: max by (instance, voter) (millstream_quorum_voter_lag) > 100
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: voter {{ $labels.voter }} is {{ $value }} records behind"
          runbook: docs/operate/alerts.md#millstreamvoterbehind

      # A rolling restart causes at most one election per voter.
      - alert: MillstreamQuorumUnstable
        expr: max by (instance) (increase(millstream_quorum_elections_total[30m])) > 10
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the active controller keeps changing"
          runbook: docs/operate/alerts.md#millstreamquorumunstable

      - alert: MillstreamMetadataCommitsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(millstream_quorum_commit_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 latency of metadata commits is {{ $value | humanizeDuration }}"
          runbook: docs/operate/alerts.md#millstreammetadatacommitsslow

      # The controller's view, which includes brokers that Prometheus does not scrape.
      - alert: MillstreamBrokersMissing
        expr: max by (instance) (millstream_controller_fenced_brokers and millstream_controller_active == 1) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} registered brokers are fenced"
          runbook: docs/operate/alerts.md#millstreambrokersmissing

      # A controlled shutdown is not a failover.
      - alert: MillstreamFailoversFrequent
        expr: |
          max by (instance) (
            increase(millstream_controller_fast_failovers_total[1h]) + increase(millstream_controller_session_expirations_total[1h])
          ) > 5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: brokers keep failing"
          runbook: docs/operate/alerts.md#millstreamfailoversfrequent

      # All nodes export the controller's findings. The range bridges the gaps in which a node is tried again.
      - alert: MillstreamNodeDegraded
        expr: max without (instance) (max_over_time(millstream_health_findings[2m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "node {{ $labels.node_id }}{{ with $labels.witness }}, as seen from node {{ . }},{{ end }} is degraded: {{ $labels.cause }}"
          runbook: docs/operate/alerts.md#millstreamnodedegraded

      - alert: MillstreamUncleanElection
        expr: max by (instance) (increase(millstream_controller_unclean_elections_total[30m])) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has elected a leader that may lack acknowledged records"
          runbook: docs/operate/alerts.md#millstreamuncleanelection

      - alert: MillstreamDiskLow
        expr: |
          min by (instance, dir) (
            (millstream_log_dir_free_bytes - millstream_log_dir_reserve_bytes) / millstream_log_dir_size_bytes
          ) < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the disk of {{ $labels.dir }} has {{ $value | humanizePercentage }} left"
          runbook: docs/operate/alerts.md#millstreamdisklow

      # Only above 60 % usage, because a new topic grows steadily until its retention sets in.
      - alert: MillstreamDiskFillingUp
        expr: |
          min by (instance, dir) (
            predict_linear(millstream_log_dir_free_bytes[1h], 4 * 3600) < millstream_log_dir_reserve_bytes
              and millstream_log_dir_free_bytes < 0.4 * millstream_log_dir_size_bytes
          )
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk of {{ $labels.dir }} will be full within four hours"
          runbook: docs/operate/alerts.md#millstreamdiskfillingup

      - alert: MillstreamDiskFull
        expr: max by (instance) (millstream_disk_full) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a disk is full, and produce requests are rejected"
          runbook: docs/operate/alerts.md#millstreamdiskfull

      - alert: MillstreamDiskOffline
        expr: max by (instance, dir) (millstream_log_dir_offline) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the data directory {{ $labels.dir }} is offline"
          runbook: docs/operate/alerts.md#millstreamdiskoffline

      - alert: MillstreamDiskHung
        expr: max by (instance, dir) (millstream_log_dir_hung) > 0
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: the disk of {{ $labels.dir }} hangs"
          runbook: docs/operate/alerts.md#millstreamdiskhung

      # The counter rises during the startup, before the first scrape.
      - alert: MillstreamRecordsLost
        expr: sum by (instance) (millstream_log_losses_total) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} logs may have lost acknowledged records"
          runbook: docs/operate/alerts.md#millstreamrecordslost

      # Long enough for a repair from another replica.
      - alert: MillstreamDataDamaged
        expr: max by (instance) (millstream_damaged_segments) > 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} segments or indexes are damaged and not repaired"
          runbook: docs/operate/alerts.md#millstreamdatadamaged

      # The second term covers repairs during the startup, before the first scrape.
      - alert: MillstreamDataRepaired
        expr: |
          max by (instance) (
            increase(millstream_segment_repairs_total[1d]) > 0
              or millstream_segment_repairs_total > 0 and time() - process_start_time_seconds < 86400
          )
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has repaired damaged data; a disk may be failing"
          runbook: docs/operate/alerts.md#millstreamdatarepaired

      - alert: MillstreamScrubBehind
        expr: max by (instance) (millstream_scrub_unchecked_age_seconds > 2 * (millstream_scrub_period_seconds > 0))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: some data has not been checked for {{ $value | humanizeDuration }}"
          runbook: docs/operate/alerts.md#millstreamscrubbehind

      - alert: MillstreamPartitionsOffline
        expr: sum by (instance) (millstream_offline_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} partitions have no leader"
          runbook: docs/operate/alerts.md#millstreampartitionsoffline

      - alert: MillstreamUnderMinIsr
        expr: sum by (instance) (millstream_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} partitions are below min.insync.replicas and reject acks=all"
          runbook: docs/operate/alerts.md#millstreamunderminisr

      # Long enough for a restarted broker to catch up.
      - alert: MillstreamUnderReplicated
        expr: sum by (instance) (millstream_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} partitions are under-replicated"
          runbook: docs/operate/alerts.md#millstreamunderreplicated

      - alert: MillstreamReplicasStuck
        expr: sum by (instance) (millstream_stuck_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} replicas cannot fetch from their leaders"
          runbook: docs/operate/alerts.md#millstreamreplicasstuck

      - alert: MillstreamReplicasOffline
        expr: sum by (instance) (millstream_offline_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} replicas are offline"
          runbook: docs/operate/alerts.md#millstreamreplicasoffline

      # The restart of a follower shrinks the ISR only once.
      - alert: MillstreamIsrFlapping
        expr: sum by (instance) (rate(millstream_isr_shrinks_total[10m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: followers keep dropping out of the ISR"
          runbook: docs/operate/alerts.md#millstreamisrflapping

      # Half a second is a hundred times the latency of a healthy disk.
      - alert: MillstreamDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(millstream_flush_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 latency of durable writes is {{ $value | humanizeDuration }}"
          runbook: docs/operate/alerts.md#millstreamdiskslow

      - alert: MillstreamFsyncSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(millstream_fsync_seconds_bucket[5m]))) > 0.25
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 latency of fsync is {{ $value | humanizeDuration }}"
          runbook: docs/operate/alerts.md#millstreamfsyncslow

      - alert: MillstreamTopicGrowsFast
        expr: |
          sum by (instance, topic) (delta(millstream_topic_log_bytes[1h]))
            > on (instance) group_left () 0.1 * max by (instance) (millstream_log_dir_size_bytes)
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.topic }} grew by more than a tenth of a disk in an hour"
          runbook: docs/operate/alerts.md#millstreamtopicgrowsfast

      # Other errors, such as NOT_LEADER_OR_FOLLOWER and REBALANCE_IN_PROGRESS, are part of normal operation.
      - alert: MillstreamRequestErrors
        expr: |
          sum by (instance, request, error) (rate(millstream_request_errors_total{
            error=~"UNKNOWN_SERVER_ERROR|KAFKA_STORAGE_ERROR|REQUEST_TIMED_OUT|NOT_ENOUGH_REPLICAS.*|CORRUPT_MESSAGE|MESSAGE_TOO_LARGE"
          }[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $labels.request }} requests keep failing with {{ $labels.error }}"
          runbook: docs/operate/alerts.md#millstreamrequesterrors

      # A lag without an age consists of transaction markers, which consumers never receive.
      # The group alerts have no `instance`, because the partitions of a share group come from several brokers.
      - alert: MillstreamGroupStopped
        expr: |
          sum by (group, topic) (millstream_group_lag unless millstream_group_lag_seconds == 0) > 0
            and sum by (group, topic) (changes(millstream_group_committed_offset[15m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has a lag of {{ $value }} records on {{ $labels.topic }} and commits no offsets"
          runbook: docs/operate/alerts.md#millstreamgroupstopped

      # The lowest lag of the last half hour exceeds the highest lag of the same period an hour earlier.
      # A partition counts once, even if its coordinator has moved.
      - alert: MillstreamGroupFallsBehind
        expr: |
          sum by (group, topic) (min by (group, topic, partition) (min_over_time(millstream_group_lag[30m])))
            > sum by (group, topic) (max by (group, topic, partition) (max_over_time(millstream_group_lag[30m] offset 1h)))
            and sum by (group, topic) (changes(millstream_group_committed_offset[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} reads {{ $labels.topic }} more slowly than it is written"
          runbook: docs/operate/alerts.md#millstreamgroupfallsbehind

      - alert: MillstreamGroupDelayed
        expr: max by (group, topic) (millstream_group_lag_seconds) > 1800
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} is {{ $value | humanizeDuration }} behind on {{ $labels.topic }}"
          runbook: docs/operate/alerts.md#millstreamgroupdelayed

      - alert: MillstreamGroupsUnavailable
        expr: sum by (instance) (millstream_group_partitions_loading) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: groups wait for {{ $value }} partitions of __consumer_offsets to load"
          runbook: docs/operate/alerts.md#millstreamgroupsunavailable

      # A share group's counters can be above 0 at their first scrape, which increase() would miss. So the queue alerts fire
      # if the broker started within half an hour, or if the counter is new or has changed since a scrape of its core back then.
      - alert: MillstreamQueueRecordsDeleted
        expr: |
          count by (group) (
            millstream_share_group_deleted_records_total > 0 and on (instance) time() - process_start_time_seconds < 1800
            or (millstream_share_group_deleted_records_total > 0
              unless millstream_share_group_deleted_records_total == millstream_share_group_deleted_records_total offset 30m)
              and on (instance, core) millstream_share_sessions offset 30m
          )
        labels: {severity: warning}
        annotations:
          summary: "Records were deleted before {{ $labels.group }} had settled them"
          runbook: docs/operate/alerts.md#millstreamqueuerecordsdeleted

      - alert: MillstreamDeadLettersFailing
        expr: |
          count by (group) (
            millstream_share_group_dead_letter_failures_total > 0 and on (instance) time() - process_start_time_seconds < 1800
            or (millstream_share_group_dead_letter_failures_total > 0
              unless millstream_share_group_dead_letter_failures_total == millstream_share_group_dead_letter_failures_total offset 30m)
              and on (instance, core) millstream_share_sessions offset 30m
          )
        labels: {severity: warning}
        annotations:
          summary: "Dead letters of {{ $labels.group }} could not be written"
          runbook: docs/operate/alerts.md#millstreamdeadlettersfailing

      # With a dead-letter queue, a dead letter or a failure follows within a minute, possibly on another broker.
      - alert: MillstreamQueueRecordsDiscarded
        expr: |
          count by (group) (
            millstream_share_group_discarded_records_total > 0 and on (instance) time() - process_start_time_seconds < 1800
            or (millstream_share_group_discarded_records_total > 0
              unless millstream_share_group_discarded_records_total == millstream_share_group_discarded_records_total offset 30m)
              and on (instance, core) millstream_share_sessions offset 30m
          ) unless on (group) (
            millstream_share_group_dead_letters_total + millstream_share_group_dead_letter_failures_total > 0
              and on (instance) time() - process_start_time_seconds < 1800
            or (millstream_share_group_dead_letters_total > 0
              unless millstream_share_group_dead_letters_total == millstream_share_group_dead_letters_total offset 30m)
            or (millstream_share_group_dead_letter_failures_total > 0
              unless millstream_share_group_dead_letter_failures_total == millstream_share_group_dead_letter_failures_total offset 30m)
          )
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has discarded records, and has no dead-letter queue"
          runbook: docs/operate/alerts.md#millstreamqueuerecordsdiscarded

      # Five minutes more than the default of transaction.max.timeout.ms. Raise it if you raise that setting.
      - alert: MillstreamTransactionHanging
        expr: max by (instance) (millstream_transaction_open_seconds_max) > 1200
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a transaction has blocked read_committed consumers for {{ $value | humanizeDuration }}"
          runbook: docs/operate/alerts.md#millstreamtransactionhanging

      - alert: MillstreamTransactionsStuck
        expr: |
          sum by (instance) (millstream_transactions_ending) > 0
            and sum by (instance) (rate(millstream_transaction_markers_retried_total[5m])) > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} transactions cannot write their markers"
          runbook: docs/operate/alerts.md#millstreamtransactionsstuck

      - alert: MillstreamTransactionsUnavailable
        expr: sum by (instance) (millstream_transaction_partitions_loading) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: transactions wait for {{ $value }} partitions of __transaction_state to load"
          runbook: docs/operate/alerts.md#millstreamtransactionsunavailable

      - alert: MillstreamCompactionFailed
        expr: sum by (instance) (millstream_cleaner_failed_logs) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: logs that are no longer compacted: {{ $value }}"
          runbook: docs/operate/alerts.md#millstreamcompactionfailed

      - alert: MillstreamCompactionBehind
        expr: max by (instance) (millstream_cleaner_dirty_percent_max) > 90
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} % of a compacted log have not been compacted"
          runbook: docs/operate/alerts.md#millstreamcompactionbehind

      - alert: MillstreamTieringFailing
        expr: sum by (instance, topic) (millstream_tier_partition_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: tiered storage fails for {{ $value }} partitions of {{ $labels.topic }}"
          runbook: docs/operate/alerts.md#millstreamtieringfailing

      - alert: MillstreamTieringBehind
        expr: |
          sum by (instance) (min_over_time(millstream_tier_copy_backlog_bytes[30m]))
            > sum by (instance) (max_over_time(millstream_tier_copy_backlog_bytes[30m] offset 1h))
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the copy backlog keeps growing, and is at least {{ $value | humanize1024 }}B"
          runbook: docs/operate/alerts.md#millstreamtieringbehind

      - alert: MillstreamTierMaintenanceFailing
        expr: sum by (instance, operation) (increase(millstream_tier_errors_total{operation=~"backup|delete|follow|sweep"}[15m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the tiered storage operation {{ $labels.operation }} keeps failing"
          runbook: docs/operate/alerts.md#millstreamtiermaintenancefailing

      - alert: MillstreamGatewayRefusing
        expr: sum by (instance, gateway) (rate(millstream_gateway_refused_requests_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the {{ $labels.gateway }} gateway keeps refusing requests"
          runbook: docs/operate/alerts.md#millstreamgatewayrefusing

      - alert: MillstreamGatewayFailing
        expr: sum by (instance, gateway) (rate(millstream_gateway_failed_requests_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: requests to the {{ $labels.gateway }} gateway keep failing"
          runbook: docs/operate/alerts.md#millstreamgatewayfailing

      - alert: MillstreamValidationUndecided
        expr: sum by (instance) (rate(millstream_schema_undecided_batches_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: schema validation keeps making producers retry"
          runbook: docs/operate/alerts.md#millstreamvalidationundecided

      - alert: MillstreamRegistryTimeouts
        expr: sum by (instance) (rate(millstream_schema_registry_timeouts_total[5m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: requests to the schema registry keep timing out"
          runbook: docs/operate/alerts.md#millstreamregistrytimeouts

      - alert: MillstreamConnectionsRefused
        expr: sum by (instance) (increase(millstream_connections_refused_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections above a connection limit"
          runbook: docs/operate/alerts.md#millstreamconnectionsrefused

      # Not in the first hours after a start, nor within the memory limit, which the caches fill.
      - alert: MillstreamMemoryGrowing
        expr: |
          max by (instance) (
            min_over_time(process_resident_memory_bytes[1h]) > 2 * max_over_time(process_resident_memory_bytes[1h] offset 3h)
              and process_resident_memory_bytes > 1024 ^ 3
              and time() - process_start_time_seconds > 6 * 3600
              and on (job, instance) millstream_ready
              unless on (job, instance) (process_resident_memory_bytes <= on (job, instance) millstream_memory_limit_bytes)
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: memory use has doubled to {{ $value | humanize1024 }}B in three hours"
          runbook: docs/operate/alerts.md#millstreammemorygrowing

      - alert: MillstreamFileDescriptorsLow
        expr: max by (instance) (process_open_fds / process_max_fds and on (job, instance) millstream_ready) > 0.8
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors"
          runbook: docs/operate/alerts.md#millstreamfiledescriptorslow

      # A core that shares its CPU or has a quota is saturated at less busy time, and waits for the rest.
      - alert: MillstreamCoreSaturated
        expr: |
          count by (instance) (
            rate(millstream_core_busy_seconds_total[5m]) + rate(millstream_core_descheduled_seconds_sum[5m]) > 0.9
          )
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: cores that are idle less than a tenth of the time: {{ $value }}"
          runbook: docs/operate/alerts.md#millstreamcoresaturated

      # Full caches, cores that ask for more and compactions that take turns are normal.
      - alert: MillstreamMemoryPressure
        expr: max by (instance, use) (avg_over_time(millstream_memory_contended{use!="compaction"}[10m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: work keeps waiting for {{ $labels.use }} memory"
          runbook: docs/operate/alerts.md#millstreammemorypressure

      - alert: MillstreamMemoryAboveLimit
        expr: max by (instance) (process_resident_memory_bytes / ignoring (core) millstream_memory_limit_bytes) > 1.1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of memory_bytes"
          runbook: docs/operate/alerts.md#millstreammemoryabovelimit

      # Only phases without intended waits. A fetch waits for records, and other requests may queue behind it.
      - alert: MillstreamRequestsSlow
        expr: |
          max by (instance, request) (histogram_quantile(0.99,
            rate(millstream_request_phase_seconds_bucket{request="Produce", phase="total"}[5m])
              or rate(millstream_request_phase_seconds_bucket{request=~"TxnOffsetCommit|EndTxn", phase=~"local|remote"}[5m])
              or rate(millstream_request_phase_seconds_bucket{request=~"FetchConsumer|FetchFollower|Metadata|OffsetCommit", phase="local"}[5m])
          )) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: over 1 % of {{ $labels.request }} requests take more than a second"
          runbook: docs/operate/alerts.md#millstreamrequestsslow
