# Tests for `promtool test rules`. Broker a is healthy, and broker b triggers every alert.
rule_files: [../monitoring/alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'up{job="millstream", instance="a"}', values: 1x480}
      - {series: 'up{job="millstream", instance="b"}', values: 1x59 0x420}
      - {series: 'scrape_duration_seconds{job="millstream", instance="a"}', values: 0.01x480}
      - {series: 'scrape_duration_seconds{job="millstream", instance="b"}', values: 0.01x59 5.01x420}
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
    alert_rule_test:
      - {alertname: MillstreamDown, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamDown
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: millstream, instance: b, severity: critical}
            exp_annotations: {summary: b does not respond}
      - {alertname: MillstreamCoreStuck, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamCoreStuck
        eval_time: 62m
        exp_alerts:
          - exp_labels: {job: millstream, instance: b, severity: critical}
            exp_annotations: {summary: "b: a core does not respond, and its partitions are not served"}
      - {alertname: MillstreamDiskFull, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamDiskFull
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations: {summary: "b: a disk is full, and produce requests are rejected"}
      - {alertname: MillstreamPartitionsOffline, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamPartitionsOffline
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations: {summary: "b: 3 partitions have no leader"}
      - {alertname: MillstreamUnderMinIsr, eval_time: 60m, exp_alerts: []}
      - alertname: MillstreamUnderMinIsr
        eval_time: 62m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations: {summary: "b: 2 partitions are below min.insync.replicas and reject acks=all"}
      - {alertname: MillstreamUnderReplicated, eval_time: 68m, exp_alerts: []}
      - alertname: MillstreamUnderReplicated
        eval_time: 72m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations: {summary: "b: 4 partitions are under-replicated"}
      - {alertname: MillstreamReplicasStuck, eval_time: 62m, exp_alerts: []}
      - alertname: MillstreamReplicasStuck
        eval_time: 67m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations: {summary: "b: 3 replicas cannot fetch from their leaders"}
      - {alertname: MillstreamDiskSlow, eval_time: 8m, exp_alerts: []}
      - alertname: MillstreamDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations: {summary: "b: the p99 latency of durable writes is 995ms"}
      - {alertname: MillstreamGroupStopped, eval_time: 14m, exp_alerts: []}
      - alertname: MillstreamGroupStopped
        eval_time: 7h
        exp_alerts:
          - exp_labels: {instance: b, group: gone, topic: t, severity: warning}
            exp_annotations: {summary: "gone has a lag of 10 records on t and commits no offsets"}
      - {alertname: MillstreamGroupFallsBehind, eval_time: 1h, exp_alerts: []}
      - alertname: MillstreamGroupFallsBehind
        eval_time: 7h
        exp_alerts:
          - exp_labels: {instance: b, group: slow, topic: t, severity: warning}
            exp_annotations: {summary: slow reads t more slowly than it is written}
      - {alertname: MillstreamGroupsUnavailable, eval_time: 4m, exp_alerts: []}
      - alertname: MillstreamGroupsUnavailable
        eval_time: 6m
        exp_alerts:
          - exp_labels: {instance: b, severity: critical}
            exp_annotations: {summary: "b: groups wait for 5 partitions of __consumer_offsets to load"}
      - {alertname: MillstreamCompactionFailed, eval_time: 59m, exp_alerts: []}
      - alertname: MillstreamCompactionFailed
        eval_time: 60m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations: {summary: "b: logs that are no longer compacted: 1"}
      - {alertname: MillstreamCompactionBehind, eval_time: 5h, exp_alerts: []}
      - alertname: MillstreamCompactionBehind
        eval_time: 7h
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations: {summary: "b: 95 % of a compacted log have not been compacted"}
      - {alertname: MillstreamConnectionsRefused, eval_time: 61m, exp_alerts: []}
      - alertname: MillstreamConnectionsRefused
        eval_time: 70m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations: {summary: b refuses connections above a connection limit}
