# List your brokers and controllers in `targets`. The alerts and dashboards work with any job name.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - alerts.yaml
  # For dashboards and alerts that were written for Apache Kafka:
  # - kafka-rules.yaml
scrape_configs:
  - job_name: millstream
    static_configs:
      - targets: ["broker:9644"]
