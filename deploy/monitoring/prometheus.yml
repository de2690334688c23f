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
    # With an authorizer, the series of topics and groups need a login: docs/operate/security.md#http-endpoints
    # scheme: https
    # basic_auth: {username: prometheus, password_file: /etc/prometheus/millstream.password}
    static_configs:
      - targets: ["broker:9644"]
