# Alerts for Millstream brokers. runbooks.md explains each one under its name.
# `critical`: clients are affected, or soon will be. `warning`: can wait until the morning.
groups:
  - name: millstream
    rules:
      - alert: MillstreamDown
        expr: up{job="millstream"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} does not respond"

      # /metrics waits five seconds for an unresponsive core, and then omits it.
      - alert: MillstreamCoreStuck
        expr: scrape_duration_seconds{job="millstream"} >= 5
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a core does not respond, and its partitions are not served"

      - alert: MillstreamDiskFull
        expr: max by (instance) (millstream_disk_full) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: a disk is full, and produce requests are rejected"

      - alert: MillstreamPartitionsOffline
        expr: sum by (instance) (millstream_offline_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} partitions have no leader"

      - alert: MillstreamUnderMinIsr
        expr: sum by (instance) (millstream_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} partitions are below min.insync.replicas and reject acks=all"

      # Long enough for a restarted broker to catch up.
      - alert: MillstreamUnderReplicated
        expr: sum by (instance) (millstream_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} partitions are under-replicated"

      - alert: MillstreamReplicasStuck
        expr: sum by (instance) (millstream_stuck_replicas) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} replicas cannot fetch from their leaders"

      # Half a second is a hundred times the latency of a healthy disk.
      - alert: MillstreamDiskSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(millstream_flush_seconds_bucket[5m]))) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the p99 latency of durable writes is {{ $value | humanizeDuration }}"

      - alert: MillstreamGroupStopped
        expr: |
          sum by (instance, group, topic) (millstream_group_lag) > 0
            and sum by (instance, group, topic) (changes(millstream_group_committed_offset[15m])) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} has a lag of {{ $value }} records on {{ $labels.topic }} and commits no offsets"

      # The lowest lag of the last half hour exceeds the highest lag of the same period an hour earlier.
      - alert: MillstreamGroupFallsBehind
        expr: |
          sum by (instance, group, topic) (min_over_time(millstream_group_lag[30m]))
            > sum by (instance, group, topic) (max_over_time(millstream_group_lag[30m] offset 1h))
            and sum by (instance, group, topic) (changes(millstream_group_committed_offset[15m])) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.group }} reads {{ $labels.topic }} more slowly than it is written"

      - alert: MillstreamGroupsUnavailable
        expr: sum by (instance) (millstream_group_partitions_loading) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }}: groups wait for {{ $value }} partitions of __consumer_offsets to load"

      - alert: MillstreamCompactionFailed
        expr: sum by (instance) (millstream_cleaner_failed_logs) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: logs that are no longer compacted: {{ $value }}"

      - alert: MillstreamCompactionBehind
        expr: max by (instance) (millstream_cleaner_dirty_percent_max) > 90
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: {{ $value }} % of a compacted log have not been compacted"

      - alert: MillstreamConnectionsRefused
        expr: sum by (instance) (increase(millstream_connections_refused_total[5m])) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses connections above a connection limit"
