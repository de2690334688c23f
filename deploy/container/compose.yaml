# A broker for development: other containers find it as broker:9092, this machine as localhost:9094.
#   deploy/package.sh && docker compose -f deploy/container/compose.yaml up
# With `--profile monitoring` also Prometheus on localhost:9090, and Grafana with the dashboards on localhost:3000.
name: millstream
services:
  broker:
    image: millstream
    build:
      context: ../../target/package/image
      dockerfile: ../../../deploy/container/Containerfile
    environment:
      # Clients are told the address of the listener that they came by, so each side needs one of its own.
      MILLSTREAM_LISTENERS: PLAINTEXT://:9092,HOST://:9094
      MILLSTREAM_ADVERTISED_LISTENERS: PLAINTEXT://broker:9092,HOST://localhost:9094
      MILLSTREAM_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT
    # No login is configured, so the ports are open to this machine alone.
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:9644:9644"]
    volumes: ["data:/var/lib/millstream"]
    healthcheck:
      test: [CMD, /usr/bin/millstream, topic, list]
      interval: 10s
      start_period: 1m
    read_only: true
    cap_drop: [ALL]
    # The runtime's own profile forbids io_uring. The broker runs without it, too, and slower.
    security_opt: ["no-new-privileges:true", "seccomp=seccomp.json"]
    ulimits: {memlock: -1, nofile: 1048576}
    # More than shutdown_timeout_ms.
    stop_grace_period: 45s
    restart: on-failure

  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["../monitoring:/etc/prometheus:ro"]

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3000:3000"]
    environment: {GF_AUTH_ANONYMOUS_ENABLED: "true"}
    volumes: ["../monitoring/dashboards:/etc/dashboards:ro"]
    configs:
      - {source: datasources, target: /etc/grafana/provisioning/datasources/prometheus.yaml}
      - {source: dashboards, target: /etc/grafana/provisioning/dashboards/millstream.yaml}

configs:
  datasources:
    content: |
      apiVersion: 1
      datasources: [{name: Prometheus, type: prometheus, url: "http://prometheus:9090", isDefault: true}]
  dashboards:
    content: |
      apiVersion: 1
      providers: [{name: Millstream, options: {path: /etc/dashboards}}]

volumes:
  data:
