# Tests for `promtool test rules`. Broker a is healthy, and broker b triggers every alert. Their job
# has a generic name, and also scrapes the program `other`, which must trigger none.
rule_files: [../monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="pods", instance="a"}', values: 1x480}
      - {series: 'up{job="pods", instance="b"}', values: 1x59 0x420}
      - {series: 'scrape_duration_seconds{job="pods", instance="a"}', values: 0.01x480}
      - {series: 'scrape_duration_seconds{job="pods", instance="b"}', values: 0.01x59 5.01x420}
      - {series: 'up{job="pods", instance="other"}', values: 0x480}
      - {series: 'scrape_duration_seconds{job="pods", instance="other"}', values: 9x480}
      - {series: 'millstream_connections{job="pods", instance="a", core="0"}', values: 3x480}
      - {series: 'millstream_connections{job="pods", instance="b", core="0"}', values: 3x59 stale}
      - {series: 'millstream_hidden_series{instance="a"}', values: 0x59 12x2 0x418}
      - {series: 'millstream_hidden_series{instance="b"}', values: 0x59 12x420}
      - {series: 'millstream_disk_full{instance="a", core="0"}', values: 0x480}
      - {series: 'millstream_disk_full{instance="b", core="0"}', values: 0x480}
      - {series: 'millstream_disk_full{instance="b", core="1"}', values: 0x59 1x420}
      - {series: 'millstream_offline_partitions{instance="a", core="0"}', values: 0x480}
      - {series: 'millstream_offline_partitions{instance="b", core="0"}', values: 0x59 1x420}
      - {series: 'millstream_offline_partitions{instance="b", core="1"}', values: 0x59 2x420}
      - {series: 'millstream_under_min_isr_partitions{instance="a", core="0"}', values: 0x480}
      - {series: 'millstream_under_min_isr_partitions{instance="b", core="0"}', values: 0x59 2x420}
      - {series: 'millstream_under_replicated_partitions{instance="a", core="0"}', values: 0x59 1x5 0x415}
      - {series: 'millstream_under_replicated_partitions{instance="b", core="0"}', values: 0x59 4x420}
      - {series: 'millstream_stuck_replicas{instance="a", core="0"}', values: 0x59 1x2 0x418}
      - {series: 'millstream_stuck_replicas{instance="b", core="0"}', values: 0x59 3x420}
      - {series: 'millstream_flush_seconds_bucket{instance="a", core="0", le="0.5"}', values: 0+100x480}
      - {series: 'millstream_flush_seconds_bucket{instance="a", core="0", le="1.0"}', values: 0+100x480}
      - {series: 'millstream_flush_seconds_bucket{instance="a", core="0", le="+Inf"}', values: 0+100x480}
      - {series: 'millstream_flush_seconds_bucket{instance="b", core="0", le="0.5"}', values: 0x480}
      - {series: 'millstream_flush_seconds_bucket{instance="b", core="0", le="1.0"}', values: 0+100x480}
      - {series: 'millstream_flush_seconds_bucket{instance="b", core="0", le="+Inf"}', values: 0+100x480}
      # Four groups: one is caught up, one keeps up, one has stopped, and one is too slow.
      - {series: 'millstream_group_lag{instance="a", group="idle", topic="t", partition="0"}', values: 0x480}
      - {series: 'millstream_group_committed_offset{instance="a", group="idle", topic="t", partition="0"}', values: 50x480}
      - {series: 'millstream_group_lag{instance="a", group="marker", topic="t", partition="0"}', values: 1x480}
      - {series: 'millstream_group_lag_seconds{instance="a", group="marker", topic="t", partition="0"}', values: 0x480}
      - {series: 'millstream_group_committed_offset{instance="a", group="marker", topic="t", partition="0"}', values: 50x480}
      - {series: 'millstream_group_lag{instance="a", group="busy", topic="t", partition="0"}', values: 70x480}
      - {series: 'millstream_group_committed_offset{instance="a", group="busy", topic="t", partition="0"}', values: 0+60x480}
      - {series: 'millstream_group_lag{instance="b", group="gone", topic="t", partition="0"}', values: 7x480}
      - {series: 'millstream_group_lag{instance="b", group="gone", topic="t", partition="1"}', values: 3x480}
      - {series: 'millstream_group_committed_offset{instance="b", group="gone", topic="t", partition="0"}', values: 100x480}
      - {series: 'millstream_group_committed_offset{instance="b", group="gone", topic="t", partition="1"}', values: 100x480}
      - {series: 'millstream_group_lag{instance="b", group="slow", topic="t", partition="0"}', values: 0+10x480}
      - {series: 'millstream_group_committed_offset{instance="b", group="slow", topic="t", partition="0"}', values: 0+60x480}
      - {series: 'millstream_group_partitions_loading{instance="a", core="0"}', values: 5x2 0x478}
      - {series: 'millstream_group_partitions_loading{instance="b", core="0"}', values: 5x480}
      - {series: 'millstream_cleaner_failed_logs{instance="a", core="0"}', values: 0x480}
      - {series: 'millstream_cleaner_failed_logs{instance="b", core="0"}', values: 0x59 1x420}
      - {series: 'millstream_cleaner_dirty_percent_max{instance="a", core="0"}', values: 99x300 40x180}
      - {series: 'millstream_cleaner_dirty_percent_max{instance="b", core="0"}', values: 95x480}
      - {series: 'millstream_connections_refused_total{instance="a", core="0"}', values: 9x480}
      - {series: 'millstream_connections_refused_total{instance="b", core="0"}', values: 9x59 10+5x420}
      - {series: 'millstream_ready{job="pods", instance="a"}', values: 0x20 1x460}
      - {series: 'millstream_ready{job="pods", instance="b"}', values: 1x59 0x420}
      - {series: 'millstream_broker_fenced{instance="a", core="0"}', values: 0x59 1x2 0x418}
      - {series: 'millstream_broker_fenced{instance="b", core="0"}', values: 0x59 1x420}
      # Three disks: one is half empty, one is steady but nearly full, and one fills up after an hour.
      - {series: 'millstream_log_dir_free_bytes{instance="a", dir="/d"}', values: 500x480}
      - {series: 'millstream_log_dir_reserve_bytes{instance="a", dir="/d"}', values: 20x480}
      - {series: 'millstream_log_dir_size_bytes{instance="a", dir="/d"}', values: 1000x480}
      - {series: 'millstream_log_dir_free_bytes{instance="b", dir="/low"}', values: 500x59 120x420}
      - {series: 'millstream_log_dir_reserve_bytes{instance="b", dir="/low"}', values: 20x480}
      - {series: 'millstream_log_dir_size_bytes{instance="b", dir="/low"}', values: 1000x480}
      - {series: 'millstream_log_dir_free_bytes{instance="b", dir="/fills"}', values: 900x59 900-2x420}
      - {series: 'millstream_log_dir_reserve_bytes{instance="b", dir="/fills"}', values: 20x480}
      - {series: 'millstream_log_dir_size_bytes{instance="b", dir="/fills"}', values: 1000x480}
      - {series: 'millstream_log_dir_offline{instance="a", dir="/d"}', values: 0x480}
      - {series: 'millstream_log_dir_offline{instance="b", dir="/lost"}', values: 0x59 1x420}
      - {series: 'millstream_log_dir_hung{instance="a", dir="/d"}', values: 0x480}
      - {series: 'millstream_log_dir_hung{instance="b", dir="/lost"}', values: 0x59 1x420}
      - {series: 'millstream_health_findings{instance="a", node_id="1", cause="silent"}', values: _x60 1 stale}
      - {series: 'millstream_health_findings{instance="a", node_id="2", cause="slow"}', values: _x60 1x420}
      - {series: 'millstream_health_findings{instance="b"}', values: 0x59 stale}
      - {series: 'millstream_health_findings{instance="b", node_id="2", cause="slow"}', values: _x60 1x420}
      - {series: 'millstream_health_findings{instance="b", node_id="4", witness="3", cause="unreachable"}', values: _x60 1 1 stale 1x417}
      - {series: 'millstream_log_losses_total{instance="a", core="0"}', values: 0x480}
      - {series: 'millstream_log_losses_total{instance="b", core="0"}', values: 0x59 1x420}
      - {series: 'millstream_damaged_segments{instance="a"}', values: 0x60 1x5 0x414}
      - {series: 'millstream_damaged_segments{instance="b"}', values: 0x59 2x420}
      - {series: 'millstream_segment_repairs_total{instance="a"}', values: 0x480}
      - {series: 'millstream_segment_repairs_total{instance="b"}', values: 0x59 1x420}
      - {series: 'millstream_segment_repairs_total{instance="new"}', values: _x60 1x420}
      - {series: 'millstream_scrub_unchecked_age_seconds{instance="a"}', values: 172800x480}
      - {series: 'millstream_scrub_unchecked_age_seconds{instance="b"}', values: 0x59 259200x420}
      - {series: 'millstream_scrub_unchecked_age_seconds{instance="off"}', values: 259200x480}
      - {series: 'millstream_scrub_period_seconds{instance="a"}', values: 86400x480}
      - {series: 'millstream_scrub_period_seconds{instance="b"}', values: 86400x480}
      - {series: 'millstream_scrub_period_seconds{instance="off"}', values: 0x480}
      - {series: 'process_start_time_seconds{instance="new"}', values: _x60 3600x420}
      - {series: 'millstream_offline_replicas{instance="a", core="0"}', values: 0x480}
      - {series: 'millstream_offline_replicas{instance="b", core="0"}', values: 0x59 2x420}
      - {series: 'millstream_isr_shrinks_total{instance="a", core="0"}', values: 0x59 40x420}
      - {series: 'millstream_isr_shrinks_total{instance="b", core="0"}', values: 0x59 1+1x420}
      - {series: 'millstream_fsync_seconds_bucket{instance="a", core="0", le="0.25"}', values: 0+100x480}
      - {series: 'millstream_fsync_seconds_bucket{instance="a", core="0", le="0.5"}', values: 0+100x480}
      - {series: 'millstream_fsync_seconds_bucket{instance="a", core="0", le="+Inf"}', values: 0+100x480}
      - {series: 'millstream_fsync_seconds_bucket{instance="b", core="0", le="0.25"}', values: 0x480}
      - {series: 'millstream_fsync_seconds_bucket{instance="b", core="0", le="0.5"}', values: 0+100x480}
      - {series: 'millstream_fsync_seconds_bucket{instance="b", core="0", le="+Inf"}', values: 0+100x480}
      - {series: 'millstream_topic_log_bytes{instance="a", topic="steady"}', values: 400x480}
      - {series: 'millstream_topic_log_bytes{instance="b", topic="flood"}', values: 0x59 0+2x420}
      - {series: 'millstream_request_errors_total{instance="a", core="0", request="Fetch", error="NOT_LEADER_OR_FOLLOWER"}', values: 0+9x480}
      - {series: 'millstream_request_errors_total{instance="a", core="0", request="Produce", error="REQUEST_TIMED_OUT"}', values: 1x59 30x420}
      - {series: 'millstream_request_errors_total{instance="b", core="0", request="Produce", error="KAFKA_STORAGE_ERROR"}', values: 1x59 2+5x420}
      - {series: 'millstream_group_lag_seconds{instance="a", group="busy", topic="t", partition="0"}', values: 20x480}
      - {series: 'millstream_group_lag_seconds{instance="b", group="gone", topic="t", partition="0"}', values: 0+60x480}
      - {series: 'millstream_group_lag_seconds{instance="b", group="gone", topic="t", partition="1"}', values: 0+30x480}
      - {series: 'millstream_transaction_open_seconds_max{instance="a", core="0"}', values: 0+60x15 0x464}
      - {series: 'millstream_transaction_open_seconds_max{instance="b", core="0"}', values: 0+60x480}
      - {series: 'millstream_transactions_ending{instance="a", core="0"}', values: 4x480}
      - {series: 'millstream_transaction_markers_retried_total{instance="a", core="0"}', values: 0x59 3x420}
      - {series: 'millstream_transactions_ending{instance="b", core="0"}', values: 0x59 2x420}
      - {series: 'millstream_transaction_markers_retried_total{instance="b", core="0"}', values: 0x59 1+9x420}
      - {series: 'millstream_transaction_partitions_loading{instance="a", core="0"}', values: 5x2 0x478}
      - {series: 'millstream_transaction_partitions_loading{instance="b", core="0"}', values: 5x480}
      - {series: 'process_resident_memory_bytes{job="pods", instance="a"}', values: 2147483648x480}
      - {series: 'process_start_time_seconds{job="pods", instance="a"}', values: 0x480}
      - {series: 'process_resident_memory_bytes{job="pods", instance="b"}', values: 1073741824x299 3221225472x180}
      - {series: 'process_start_time_seconds{job="pods", instance="b"}', values: 0x480}
      - {series: 'process_resident_memory_bytes{job="pods", instance="other"}', values: 1073741824x299 3221225472x180}
      - {series: 'process_start_time_seconds{job="pods", instance="other"}', values: 0x480}
      - {series: 'process_open_fds{job="pods", instance="a"}', values: 100x480}
      - {series: 'process_max_fds{job="pods", instance="a"}', values: 1000x480}
      - {series: 'process_open_fds{job="pods", instance="b"}', values: 100x59 900x420}
      - {series: 'process_max_fds{job="pods", instance="b"}', values: 1000x480}
      - {series: 'process_open_fds{job="pods", instance="other"}', values: 990x480}
      - {series: 'process_max_fds{job="pods", instance="other"}', values: 1000x480}
      - {series: 'millstream_quorum_leader_id{instance="a"}', values: 0x59 -1 2x420}
      - {series: 'millstream_quorum_leader_id{instance="b"}', values: 1x59 -1x420}
      - {series: 'millstream_quorum_voter_lag{instance="a", voter="2"}', values: 1x59 200x4 0x415}
      - {series: 'millstream_quorum_voter_lag{instance="b", voter="2"}', values: 0x480}
      - {series: 'millstream_quorum_voter_lag{instance="b", voter="3"}', values: 0x59 500x420}
      - {series: 'millstream_quorum_elections_total{instance="a"}', values: 1x59 2+1x4 6x415}
      - {series: 'millstream_quorum_elections_total{instance="b"}', values: 1x59 2+1x420}
      - {series: 'millstream_quorum_commit_seconds_bucket{instance="a", le="0.5"}', values: 0+100x480}
      - {series: 'millstream_quorum_commit_seconds_bucket{instance="a", le="1.0"}', values: 0+100x480}
      - {series: 'millstream_quorum_commit_seconds_bucket{instance="a", le="+Inf"}', values: 0+100x480}
      - {series: 'millstream_quorum_commit_seconds_bucket{instance="b", le="0.5"}', values: 0x480}
      - {series: 'millstream_quorum_commit_seconds_bucket{instance="b", le="1.0"}', values: 0+100x480}
      - {series: 'millstream_quorum_commit_seconds_bucket{instance="b", le="+Inf"}', values: 0+100x480}
      - {series: 'millstream_controller_active{instance="a"}', values: 0x480}
      - {series: 'millstream_controller_active{instance="b"}', values: 1x480}
      - {series: 'millstream_controller_fenced_brokers{instance="a"}', values: 0x59 2x420}
      - {series: 'millstream_controller_fenced_brokers{instance="b"}', values: 0x59 2x420}
      - {series: 'millstream_controller_fast_failovers_total{instance="a"}', values: 0x59 1x420}
      - {series: 'millstream_controller_session_expirations_total{instance="a"}', values: 0x59 1x420}
      - {series: 'millstream_controller_fast_failovers_total{instance="b"}', values: 0x59 3x420}
      - {series: 'millstream_controller_session_expirations_total{instance="b"}', values: 0x69 3x410}
      - {series: 'millstream_controller_unclean_elections_total{instance="a"}', values: 4x480}
      - {series: 'millstream_controller_unclean_elections_total{instance="b"}', values: 0x59 1x420}
      - {series: 'millstream_tier_partition_failing{instance="a", core="0", topic="t", partition="0"}', values: 0x69 1x10 0x400}
      - {series: 'millstream_tier_partition_failing{instance="b", core="0", topic="t", partition="0"}', values: 0x59 1x420}
      - {series: 'millstream_tier_copy_backlog_bytes{instance="a", core="0"}', values: 0x149 9999x330}
      - {series: 'millstream_tier_copy_backlog_bytes{instance="b", core="0"}', values: 0x60 1024+1024x170 175104x250}
      - {series: 'millstream_tier_errors_total{instance="a", core="0", operation="backup"}', values: 0x89 2x390}
      - {series: 'millstream_tier_errors_total{instance="b", core="0", operation="backup"}', values: 0x59 1+1x420}
      - {series: 'millstream_tier_errors_total{instance="b", core="0", operation="delete"}', values: 0x59 1+1x420}
      - {series: 'millstream_share_sessions{instance="a", core="0"}', values: 1x480}
      - {series: 'millstream_share_sessions{instance="b", core="0"}', values: 1x480}
      - {series: 'millstream_share_group_deleted_records_total{instance="a", core="0", group="kept"}', values: 0x480}
      - {series: 'millstream_share_group_deleted_records_total{instance="b", core="0", group="late"}', values: 0x59 4x420}
      # Three queues discard records: with dead letters, with failing ones, and after losing their dead-letter queue.
      - {series: 'millstream_share_group_discarded_records_total{instance="a", core="0", group="kept"}', values: 0x59 3+3x420}
      - {series: 'millstream_share_group_dead_letters_total{instance="a", core="0", group="kept"}', values: 0x60 3+3x419}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="a", core="0", group="kept"}', values: 0x480}
      - {series: 'millstream_share_group_discarded_records_total{instance="b", core="0", group="failing"}', values: 0x59 2x420}
      - {series: 'millstream_share_group_dead_letters_total{instance="b", core="0", group="failing"}', values: 0x480}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="b", core="0", group="failing"}', values: 0x60 2x419}
      - {series: 'millstream_share_group_discarded_records_total{instance="b", core="0", group="bare"}', values: 1x59 3x420}
      - {series: 'millstream_share_group_dead_letters_total{instance="b", core="0", group="bare"}', values: 1x480}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="b", core="0", group="bare"}', values: 0x480}
      - {series: 'millstream_gateway_refused_requests_total{instance="a", gateway="rest"}', values: 0x59 30x420}
      - {series: 'millstream_gateway_refused_requests_total{instance="b", gateway="rest"}', values: 0x59 1+5x420}
      - {series: 'millstream_gateway_failed_requests_total{instance="a", gateway="rest"}', values: 0x59 30x420}
      - {series: 'millstream_gateway_failed_requests_total{instance="b", gateway="registry"}', values: 0x59 1+5x420}
      - {series: 'millstream_schema_undecided_batches_total{instance="a", core="0"}', values: 0x59 30x420}
      - {series: 'millstream_schema_undecided_batches_total{instance="b", core="0"}', values: 0x59 1+5x420}
      - {series: 'millstream_schema_registry_timeouts_total{instance="a", core="0"}', values: 0x59 30x420}
      - {series: 'millstream_schema_registry_timeouts_total{instance="b", core="0"}', values: 0x59 1+5x420}
    alert_rule_test:
      - {alertname: MillstreamDown, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamDown
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: pods, instance: b, severity: critical}
            exp_annotations:
              summary: b does not respond
              runbook: docs/operate/alerts.md#millstreamdown
      - {alertname: MillstreamCoreStuck, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamCoreStuck
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: pods, instance: b, severity: critical}
            exp_annotations:
              summary: "b: a core does not respond, and its partitions are not served"
              runbook: docs/operate/alerts.md#millstreamcorestuck
      - {alertname: MillstreamAlertsBlind, eval_time: 62m, exp_alerts: []}
      - alertname: MillstreamAlertsBlind
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b hides 12 series from Prometheus, so alerts on their topics and groups cannot fire"
              runbook: docs/operate/alerts.md#millstreamalertsblind
      - {alertname: MillstreamNotReady, eval_time: 89m, exp_alerts: []}
      - alertname: MillstreamNotReady
        eval_time: 91m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b has not been ready for 30 minutes"
              runbook: docs/operate/alerts.md#millstreamnotready
      - {alertname: MillstreamBrokerFenced, eval_time: 62m, exp_alerts: []}
      - alertname: MillstreamBrokerFenced
        eval_time: 66m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b is fenced, and leads no partitions"
              runbook: docs/operate/alerts.md#millstreambrokerfenced
      - {alertname: MillstreamQuorumWithoutLeader, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamQuorumWithoutLeader
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b knows of no active controller"
              runbook: docs/operate/alerts.md#millstreamquorumwithoutleader
      - {alertname: MillstreamVoterBehind, eval_time: 66m, exp_alerts: []}
      - alertname: MillstreamVoterBehind
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, voter: "3", severity: warning}
            exp_annotations:
              summary: "b: voter 3 is 500 records behind"
              runbook: docs/operate/alerts.md#millstreamvoterbehind
      - {alertname: MillstreamQuorumUnstable, eval_time: 66m, exp_alerts: []}
      - alertname: MillstreamQuorumUnstable
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: the active controller keeps changing"
              runbook: docs/operate/alerts.md#millstreamquorumunstable
      - {alertname: MillstreamMetadataCommitsSlow, eval_time: 5m, exp_alerts: []}
      - alertname: MillstreamMetadataCommitsSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: the p99 latency of metadata commits is 995ms"
              runbook: docs/operate/alerts.md#millstreammetadatacommitsslow
      - {alertname: MillstreamBrokersMissing, eval_time: 70m, exp_alerts: []}
      - alertname: MillstreamBrokersMissing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: 2 registered brokers are fenced"
              runbook: docs/operate/alerts.md#millstreambrokersmissing
      - {alertname: MillstreamFailoversFrequent, eval_time: 65m, exp_alerts: []}
      - alertname: MillstreamFailoversFrequent
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: brokers keep failing"
              runbook: docs/operate/alerts.md#millstreamfailoversfrequent
      - {alertname: MillstreamNodeDegraded, eval_time: 64m, exp_alerts: []}
      - alertname: MillstreamNodeDegraded
        eval_time: 65m
        exp_alerts:
          - exp_labels: {node_id: "2", cause: slow, severity: warning}
            exp_annotations:
              summary: "node 2 is degraded: slow"
              runbook: docs/operate/alerts.md#millstreamnodedegraded
          - exp_labels: {node_id: "4", witness: "3", cause: unreachable, severity: warning}
            exp_annotations:
              summary: "node 4, as seen from node 3, is degraded: unreachable"
              runbook: docs/operate/alerts.md#millstreamnodedegraded
      - {alertname: MillstreamUncleanElection, eval_time: 55m, exp_alerts: []}
      - alertname: MillstreamUncleanElection
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b has elected a leader that may lack acknowledged records"
              runbook: docs/operate/alerts.md#millstreamuncleanelection
      - {alertname: MillstreamDiskLow, eval_time: 65m, exp_alerts: []}
      - alertname: MillstreamDiskLow
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, dir: /low, severity: warning}
            exp_annotations:
              summary: "b: the disk of /low has 10% left"
              runbook: docs/operate/alerts.md#millstreamdisklow
      - {alertname: MillstreamDiskFillingUp, eval_time: 5h, exp_alerts: []}
      - alertname: MillstreamDiskFillingUp
        eval_time: 6h
        exp_alerts:
          - exp_labels: {instance: b, dir: /fills, severity: critical}
            exp_annotations:
              summary: "b: the disk of /fills will be full within four hours"
              runbook: docs/operate/alerts.md#millstreamdiskfillingup
      - {alertname: MillstreamDiskFull, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamDiskFull
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: a disk is full, and produce requests are rejected"
              runbook: docs/operate/alerts.md#millstreamdiskfull
      - {alertname: MillstreamDiskOffline, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamDiskOffline
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, dir: /lost, severity: critical}
            exp_annotations:
              summary: "b: the data directory /lost is offline"
              runbook: docs/operate/alerts.md#millstreamdiskoffline
      - {alertname: MillstreamDiskHung, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamDiskHung
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, dir: /lost, severity: critical}
            exp_annotations:
              summary: "b: the disk of /lost hangs"
              runbook: docs/operate/alerts.md#millstreamdiskhung
      - {alertname: MillstreamRecordsLost, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamRecordsLost
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: 1 logs may have lost acknowledged records"
              runbook: docs/operate/alerts.md#millstreamrecordslost
      - {alertname: MillstreamDataDamaged, eval_time: 65m, exp_alerts: []}
      - alertname: MillstreamDataDamaged
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: 2 segments or indexes are damaged and not repaired"
              runbook: docs/operate/alerts.md#millstreamdatadamaged
      - {alertname: MillstreamDataRepaired, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamDataRepaired
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b has repaired damaged data; a disk may be failing"
              runbook: docs/operate/alerts.md#millstreamdatarepaired
          - exp_labels: {instance: new, severity: warning}
            exp_annotations:
              summary: "new has repaired damaged data; a disk may be failing"
              runbook: docs/operate/alerts.md#millstreamdatarepaired
      - {alertname: MillstreamScrubBehind, eval_time: 110m, exp_alerts: []}
      - alertname: MillstreamScrubBehind
        eval_time: 125m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: some data has not been checked for 3d 0h 0m 0s"
              runbook: docs/operate/alerts.md#millstreamscrubbehind
      - {alertname: MillstreamPartitionsOffline, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamPartitionsOffline
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: 3 partitions have no leader"
              runbook: docs/operate/alerts.md#millstreampartitionsoffline
      - {alertname: MillstreamUnderMinIsr, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamUnderMinIsr
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: 2 partitions are below min.insync.replicas and reject acks=all"
              runbook: docs/operate/alerts.md#millstreamunderminisr
      - {alertname: MillstreamUnderReplicated, eval_time: 68m, exp_alerts: []}
      - alertname: MillstreamUnderReplicated
        eval_time: 72m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: 4 partitions are under-replicated"
              runbook: docs/operate/alerts.md#millstreamunderreplicated
      - {alertname: MillstreamReplicasStuck, eval_time: 62m, exp_alerts: []}
      - alertname: MillstreamReplicasStuck
        eval_time: 67m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: 3 replicas cannot fetch from their leaders"
              runbook: docs/operate/alerts.md#millstreamreplicasstuck
      - {alertname: MillstreamReplicasOffline, eval_time: 62m, exp_alerts: []}
      - alertname: MillstreamReplicasOffline
        eval_time: 67m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: 2 replicas are offline"
              runbook: docs/operate/alerts.md#millstreamreplicasoffline
      - {alertname: MillstreamIsrFlapping, eval_time: 65m, exp_alerts: []}
      - alertname: MillstreamIsrFlapping
        eval_time: 95m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: followers keep dropping out of the ISR"
              runbook: docs/operate/alerts.md#millstreamisrflapping
      - {alertname: MillstreamDiskSlow, eval_time: 8m, exp_alerts: []}
      - alertname: MillstreamDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: the p99 latency of durable writes is 995ms"
              runbook: docs/operate/alerts.md#millstreamdiskslow
      - {alertname: MillstreamFsyncSlow, eval_time: 25m, exp_alerts: []}
      - alertname: MillstreamFsyncSlow
        eval_time: 40m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: the p99 latency of fsync is 497.5ms"
              runbook: docs/operate/alerts.md#millstreamfsyncslow
      - {alertname: MillstreamTopicGrowsFast, eval_time: 100m, exp_alerts: []}
      - alertname: MillstreamTopicGrowsFast
        eval_time: 3h
        exp_alerts:
          - exp_labels: {instance: b, topic: flood, severity: warning}
            exp_annotations:
              summary: "b: flood grew by more than a tenth of a disk in an hour"
              runbook: docs/operate/alerts.md#millstreamtopicgrowsfast
      - {alertname: MillstreamRequestErrors, eval_time: 63m, exp_alerts: []}
      - alertname: MillstreamRequestErrors
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, request: Produce, error: KAFKA_STORAGE_ERROR, severity: warning}
            exp_annotations:
              summary: "b: Produce requests keep failing with KAFKA_STORAGE_ERROR"
              runbook: docs/operate/alerts.md#millstreamrequesterrors
      - {alertname: MillstreamGroupStopped, eval_time: 14m, exp_alerts: []}
      - alertname: MillstreamGroupStopped
        eval_time: 7h
        exp_alerts:
          - exp_labels: {group: gone, topic: t, severity: warning}
            exp_annotations:
              summary: "gone has a lag of 10 records on t and commits no offsets"
              runbook: docs/operate/alerts.md#millstreamgroupstopped
      - {alertname: MillstreamGroupFallsBehind, eval_time: 1h, exp_alerts: []}
      - alertname: MillstreamGroupFallsBehind
        eval_time: 7h
        exp_alerts:
          - exp_labels: {group: slow, topic: t, severity: warning}
            exp_annotations:
              summary: slow reads t more slowly than it is written
              runbook: docs/operate/alerts.md#millstreamgroupfallsbehind
      - {alertname: MillstreamGroupDelayed, eval_time: 45m, exp_alerts: []}
      - alertname: MillstreamGroupDelayed
        eval_time: 1h
        exp_alerts:
          - exp_labels: {group: gone, topic: t, severity: warning}
            exp_annotations:
              summary: "gone is 1h 0m 0s behind on t"
              runbook: docs/operate/alerts.md#millstreamgroupdelayed
      - {alertname: MillstreamGroupsUnavailable, eval_time: 4m, exp_alerts: []}
      - alertname: MillstreamGroupsUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: groups wait for 5 partitions of __consumer_offsets to load"
              runbook: docs/operate/alerts.md#millstreamgroupsunavailable
      - {alertname: MillstreamQueueRecordsDeleted, eval_time: 91m, exp_alerts: []}
      - alertname: MillstreamQueueRecordsDeleted
        eval_time: 61m
        exp_alerts:
          - exp_labels: {group: late, severity: warning}
            exp_annotations:
              summary: "Records were deleted before late had settled them"
              runbook: docs/operate/alerts.md#millstreamqueuerecordsdeleted
      - {alertname: MillstreamDeadLettersFailing, eval_time: 92m, exp_alerts: []}
      - alertname: MillstreamDeadLettersFailing
        eval_time: 62m
        exp_alerts:
          - exp_labels: {group: failing, severity: warning}
            exp_annotations:
              summary: "Dead letters of failing could not be written"
              runbook: docs/operate/alerts.md#millstreamdeadlettersfailing
      - {alertname: MillstreamQueueRecordsDiscarded, eval_time: 62m, exp_alerts: []}
      - alertname: MillstreamQueueRecordsDiscarded
        eval_time: 70m
        exp_alerts:
          - exp_labels: {group: bare, severity: warning}
            exp_annotations:
              summary: "bare has discarded records, and has no dead-letter queue"
              runbook: docs/operate/alerts.md#millstreamqueuerecordsdiscarded
      - {alertname: MillstreamTransactionHanging, eval_time: 20m, exp_alerts: []}
      - alertname: MillstreamTransactionHanging
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: a transaction has blocked read_committed consumers for 25m 0s"
              runbook: docs/operate/alerts.md#millstreamtransactionhanging
      - {alertname: MillstreamTransactionsStuck, eval_time: 63m, exp_alerts: []}
      - alertname: MillstreamTransactionsStuck
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: 2 transactions cannot write their markers"
              runbook: docs/operate/alerts.md#millstreamtransactionsstuck
      - {alertname: MillstreamTransactionsUnavailable, eval_time: 4m, exp_alerts: []}
      - alertname: MillstreamTransactionsUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: "b: transactions wait for 5 partitions of __transaction_state to load"
              runbook: docs/operate/alerts.md#millstreamtransactionsunavailable
      - {alertname: MillstreamCompactionFailed, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamCompactionFailed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: logs that are no longer compacted: 1"
              runbook: docs/operate/alerts.md#millstreamcompactionfailed
      - {alertname: MillstreamCompactionBehind, eval_time: 5h, exp_alerts: []}
      - alertname: MillstreamCompactionBehind
        eval_time: 7h
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: 95 % of a compacted log have not been compacted"
              runbook: docs/operate/alerts.md#millstreamcompactionbehind
      - {alertname: MillstreamTieringFailing, eval_time: 70m, exp_alerts: []}
      - alertname: MillstreamTieringFailing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning, topic: t}
            exp_annotations:
              summary: "b: tiered storage fails for 1 partitions of t"
              runbook: docs/operate/alerts.md#millstreamtieringfailing
      - {alertname: MillstreamTieringBehind, eval_time: 140m, exp_alerts: []}
      - alertname: MillstreamTieringBehind
        eval_time: 270m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: the copy backlog keeps growing, and is at least 171kiB"
              runbook: docs/operate/alerts.md#millstreamtieringbehind
      - {alertname: MillstreamTierMaintenanceFailing, eval_time: 80m, exp_alerts: []}
      - alertname: MillstreamTierMaintenanceFailing
        eval_time: 100m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning, operation: backup}
            exp_annotations:
              summary: "b: the tiered storage operation backup keeps failing"
              runbook: docs/operate/alerts.md#millstreamtiermaintenancefailing
          - exp_labels: {instance: b, severity: warning, operation: delete}
            exp_annotations:
              summary: "b: the tiered storage operation delete keeps failing"
              runbook: docs/operate/alerts.md#millstreamtiermaintenancefailing
      - {alertname: MillstreamGatewayRefusing, eval_time: 70m, exp_alerts: []}
      - alertname: MillstreamGatewayRefusing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, gateway: rest, severity: warning}
            exp_annotations:
              summary: "b: the rest gateway keeps refusing requests"
              runbook: docs/operate/alerts.md#millstreamgatewayrefusing
      - {alertname: MillstreamGatewayFailing, eval_time: 70m, exp_alerts: []}
      - alertname: MillstreamGatewayFailing
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, gateway: registry, severity: warning}
            exp_annotations:
              summary: "b: requests to the registry gateway keep failing"
              runbook: docs/operate/alerts.md#millstreamgatewayfailing
      - {alertname: MillstreamValidationUndecided, eval_time: 70m, exp_alerts: []}
      - alertname: MillstreamValidationUndecided
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: schema validation keeps making producers retry"
              runbook: docs/operate/alerts.md#millstreamvalidationundecided
      - {alertname: MillstreamRegistryTimeouts, eval_time: 70m, exp_alerts: []}
      - alertname: MillstreamRegistryTimeouts
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: requests to the schema registry keep timing out"
              runbook: docs/operate/alerts.md#millstreamregistrytimeouts
      - {alertname: MillstreamConnectionsRefused, eval_time: 61m, exp_alerts: []}
      - alertname: MillstreamConnectionsRefused
        eval_time: 70m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: b refuses connections above a connection limit
              runbook: docs/operate/alerts.md#millstreamconnectionsrefused
      - {alertname: MillstreamMemoryGrowing, eval_time: 6h, exp_alerts: []}
      - alertname: MillstreamMemoryGrowing
        eval_time: 7h
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: memory use has doubled to 3GiB in three hours"
              runbook: docs/operate/alerts.md#millstreammemorygrowing
      - {alertname: MillstreamFileDescriptorsLow, eval_time: 65m, exp_alerts: []}
      - alertname: MillstreamFileDescriptorsLow
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b uses 90% of its file descriptors"
              runbook: docs/operate/alerts.md#millstreamfiledescriptorslow
  # A broker that has stopped exporting metrics, and one of the job in prometheus.yml that never did.
  - interval: 1m
    input_series:
      - {series: 'up{job="pods", instance="stopped"}', values: 1x9 0x120}
      - {series: 'millstream_ready{job="pods", instance="stopped"}', values: 1x9 stale}
      - {series: 'up{job="millstream", instance="never"}', values: 0x130}
    alert_rule_test:
      - eval_time: 2h
        alertname: "MillstreamDown"
        exp_alerts:
          - exp_labels: {job: pods, instance: stopped, severity: critical}
            exp_annotations:
              summary: stopped does not respond
              runbook: docs/operate/alerts.md#millstreamdown
          - exp_labels: {job: millstream, instance: never, severity: critical}
            exp_annotations:
              summary: never does not respond
              runbook: docs/operate/alerts.md#millstreamdown
  # Share groups with partitions on two brokers. The coordinator of `moved` changes, and its lag stays the same.
  - interval: 1m
    input_series:
      - {series: 'millstream_group_lag{instance="a", group="gone", topic="t", partition="0"}', values: 7x120}
      - {series: 'millstream_group_committed_offset{instance="a", group="gone", topic="t", partition="0"}', values: 9x120}
      - {series: 'millstream_group_lag{instance="b", group="gone", topic="t", partition="1"}', values: 3x120}
      - {series: 'millstream_group_committed_offset{instance="b", group="gone", topic="t", partition="1"}', values: 9x120}
      - {series: 'millstream_group_lag{instance="a", group="slow", topic="t", partition="0"}', values: 0+10x120}
      - {series: 'millstream_group_committed_offset{instance="a", group="slow", topic="t", partition="0"}', values: 0+60x120}
      - {series: 'millstream_group_lag{instance="b", group="slow", topic="t", partition="1"}', values: 5x120}
      - {series: 'millstream_group_committed_offset{instance="b", group="slow", topic="t", partition="1"}', values: 9x120}
      - {series: 'millstream_group_lag{instance="a", group="moved", topic="t", partition="0"}', values: 70x99 stale}
      - {series: 'millstream_group_committed_offset{instance="a", group="moved", topic="t", partition="0"}', values: 0+60x99 stale}
      - {series: 'millstream_group_lag{instance="b", group="moved", topic="t", partition="0"}', values: _x100 70x20}
      - {series: 'millstream_group_committed_offset{instance="b", group="moved", topic="t", partition="0"}', values: _x100 6000+60x20}
    alert_rule_test:
      - eval_time: 2h
        alertname: "MillstreamGroupStopped"
        exp_alerts:
          - exp_labels: {group: gone, topic: t, severity: warning}
            exp_annotations:
              summary: "gone has a lag of 10 records on t and commits no offsets"
              runbook: docs/operate/alerts.md#millstreamgroupstopped
      - eval_time: 2h
        alertname: "MillstreamGroupFallsBehind"
        exp_alerts:
          - exp_labels: {group: slow, topic: t, severity: warning}
            exp_annotations:
              summary: "slow reads t more slowly than it is written"
              runbook: docs/operate/alerts.md#millstreamgroupfallsbehind
  # Counters that are above 0 at their first scrape, at 2h. Each group is named after its broker: `running` was scraped all along,
  # `restarted` counts as much as before its restart, and Prometheus has a gap for `gap` and no history for `unseen`.
  - interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{instance="running"}', values: 0x180}
      - {series: 'millstream_share_sessions{instance="running", core="0"}', values: 1x180}
      - {series: 'millstream_share_group_deleted_records_total{instance="running", core="0", group="running"}', values: _x120 5x60}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="running", core="0", group="running"}', values: _x120 5x60}
      - {series: 'millstream_share_group_discarded_records_total{instance="running", core="0", group="running-bare"}', values: _x120 5x60}
      - {series: 'process_start_time_seconds{instance="restarted"}', values: 0x119 7170x60}
      - {series: 'millstream_share_sessions{instance="restarted", core="0"}', values: 1x180}
      - {series: 'millstream_share_group_deleted_records_total{instance="restarted", core="0", group="restarted"}', values: 5x180}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="restarted", core="0", group="restarted"}', values: 5x180}
      - {series: 'millstream_share_group_discarded_records_total{instance="restarted", core="0", group="restarted-bare"}', values: 5x180}
      - {series: 'process_start_time_seconds{instance="gap"}', values: 0x59 _x60 0x60}
      - {series: 'millstream_share_sessions{instance="gap", core="0"}', values: 1x59 _x60 1x60}
      - {series: 'millstream_share_group_deleted_records_total{instance="gap", core="0", group="gap"}', values: 5x59 _x60 5x60}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="gap", core="0", group="gap"}', values: 5x59 _x60 5x60}
      - {series: 'millstream_share_group_discarded_records_total{instance="gap", core="0", group="gap-bare"}', values: 5x59 _x60 5x60}
      - {series: 'process_start_time_seconds{instance="unseen"}', values: _x120 0x60}
      - {series: 'millstream_share_sessions{instance="unseen", core="0"}', values: _x120 1x60}
      - {series: 'millstream_share_group_deleted_records_total{instance="unseen", core="0", group="unseen"}', values: _x120 5x60}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="unseen", core="0", group="unseen"}', values: _x120 5x60}
      - {series: 'millstream_share_group_discarded_records_total{instance="unseen", core="0", group="unseen-bare"}', values: _x120 5x60}
      - {series: 'millstream_share_group_discarded_records_total{instance="restarted", core="0", group="kept"}', values: 5x180}
      - {series: 'millstream_share_group_dead_letters_total{instance="restarted", core="0", group="kept"}', values: 5x180}
      - {series: 'millstream_share_group_dead_letter_failures_total{instance="restarted", core="0", group="kept"}', values: 0x180}
    alert_rule_test:
      - eval_time: 130m
        alertname: "MillstreamQueueRecordsDeleted"
        exp_alerts:
          - exp_labels: {group: running, severity: warning}
            exp_annotations:
              summary: "Records were deleted before running had settled them"
              runbook: docs/operate/alerts.md#millstreamqueuerecordsdeleted
          - exp_labels: {group: restarted, severity: warning}
            exp_annotations:
              summary: "Records were deleted before restarted had settled them"
              runbook: docs/operate/alerts.md#millstreamqueuerecordsdeleted
      - eval_time: 130m
        alertname: "MillstreamDeadLettersFailing"
        exp_alerts:
          - exp_labels: {group: running, severity: warning}
            exp_annotations:
              summary: "Dead letters of running could not be written"
              runbook: docs/operate/alerts.md#millstreamdeadlettersfailing
          - exp_labels: {group: restarted, severity: warning}
            exp_annotations:
              summary: "Dead letters of restarted could not be written"
              runbook: docs/operate/alerts.md#millstreamdeadlettersfailing
      - eval_time: 130m
        alertname: "MillstreamQueueRecordsDiscarded"
        exp_alerts:
          - exp_labels: {group: running-bare, severity: warning}
            exp_annotations:
              summary: "running-bare has discarded records, and has no dead-letter queue"
              runbook: docs/operate/alerts.md#millstreamqueuerecordsdiscarded
          - exp_labels: {group: restarted-bare, severity: warning}
            exp_annotations:
              summary: "restarted-bare has discarded records, and has no dead-letter queue"
              runbook: docs/operate/alerts.md#millstreamqueuerecordsdiscarded
      - eval_time: 151m
        alertname: "MillstreamQueueRecordsDeleted"
        exp_alerts: []
  # Broker a has an ordinary busy day: a burst, full caches, compactions, long polls and a throttled producer.
  - interval: 1m
    input_series:
      - {series: 'millstream_core_busy_seconds_total{instance="a", core="0"}', values: 0+48x60}
      - {series: 'millstream_core_descheduled_seconds_sum{instance="a", core="0"}', values: 0+1x60}
      - {series: 'millstream_core_busy_seconds_total{instance="a", core="1"}', values: 0+60x10 606+6x49}
      - {series: 'millstream_core_descheduled_seconds_sum{instance="a", core="1"}', values: 0x60}
      - {series: 'millstream_core_busy_seconds_total{instance="b", core="0"}', values: 0+58x60}
      - {series: 'millstream_core_descheduled_seconds_sum{instance="b", core="0"}', values: 0x60}
      - {series: 'millstream_core_busy_seconds_total{instance="b", core="1"}', values: 0+30x60}
      - {series: 'millstream_core_descheduled_seconds_sum{instance="b", core="1"}', values: 0+29x60}
      - {series: 'millstream_core_busy_seconds_total{instance="b", core="2"}', values: 0+1x60}
      - {series: 'millstream_core_descheduled_seconds_sum{instance="b", core="2"}', values: 0x60}
      - {series: 'millstream_memory_contended{instance="a", use="compaction"}', values: 1x60}
      - {series: 'millstream_memory_contended{instance="a", use="produce"}', values: 0x20 1x4 0x35}
      - {series: 'millstream_memory_contended{instance="b", use="fetch"}', values: 1x24 0 1x35}
      - {series: 'process_resident_memory_bytes{instance="a"}', values: 1020x60}
      - {series: 'millstream_memory_limit_bytes{instance="a", core="0"}', values: 1000x60}
      - {series: 'process_resident_memory_bytes{instance="b"}', values: 1500x60}
      - {series: 'millstream_memory_limit_bytes{instance="b", core="0"}', values: 1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="Produce", phase="total", le="1.0"}', values: 0+995x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="Produce", phase="total", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="Produce", phase="total", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="Produce", phase="throttle", le="1.0"}', values: 0x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="Produce", phase="throttle", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="Produce", phase="throttle", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="FetchConsumer", phase="remote", le="1.0"}', values: 0x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="FetchConsumer", phase="remote", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="FetchConsumer", phase="remote", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="FetchConsumer", phase="total", le="1.0"}', values: 0x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="FetchConsumer", phase="total", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="FetchConsumer", phase="total", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="OffsetCommit", phase="remote", le="1.0"}', values: 0x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="OffsetCommit", phase="remote", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="a", request="OffsetCommit", phase="remote", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="Produce", phase="total", le="1.0"}', values: 0+980x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="Produce", phase="total", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="Produce", phase="total", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="EndTxn", phase="remote", le="1.0"}', values: 0x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="EndTxn", phase="remote", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="EndTxn", phase="remote", le="+Inf"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="FetchConsumer", phase="local", le="1.0"}', values: 0x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="FetchConsumer", phase="local", le="2.0"}', values: 0+1000x60}
      - {series: 'millstream_request_phase_seconds_bucket{instance="b", request="FetchConsumer", phase="local", le="+Inf"}', values: 0+1000x60}
    alert_rule_test:
      - {alertname: MillstreamCoreSaturated, eval_time: 9m, exp_alerts: []}
      - alertname: MillstreamCoreSaturated
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b: cores that are idle less than a tenth of the time: 2"
              runbook: docs/operate/alerts.md#millstreamcoresaturated
      - {alertname: MillstreamMemoryPressure, eval_time: 9m, exp_alerts: []}
      - alertname: MillstreamMemoryPressure
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: b, use: fetch, severity: warning}
            exp_annotations:
              summary: "b: work keeps waiting for fetch memory"
              runbook: docs/operate/alerts.md#millstreammemorypressure
      - {alertname: MillstreamMemoryAboveLimit, eval_time: 9m, exp_alerts: []}
      - alertname: MillstreamMemoryAboveLimit
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: "b uses 150% of memory_bytes"
              runbook: docs/operate/alerts.md#millstreammemoryabovelimit
      - {alertname: MillstreamRequestsSlow, eval_time: 9m, exp_alerts: []}
      - alertname: MillstreamRequestsSlow
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: b, request: Produce, severity: warning}
            exp_annotations:
              summary: "b: over 1 % of Produce requests take more than a second"
              runbook: docs/operate/alerts.md#millstreamrequestsslow
          - exp_labels: {instance: b, request: EndTxn, severity: warning}
            exp_annotations:
              summary: "b: over 1 % of EndTxn requests take more than a second"
              runbook: docs/operate/alerts.md#millstreamrequestsslow
          - exp_labels: {instance: b, request: FetchConsumer, severity: warning}
            exp_annotations:
              summary: "b: over 1 % of FetchConsumer requests take more than a second"
              runbook: docs/operate/alerts.md#millstreamrequestsslow
