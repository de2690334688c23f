# A broker for development. Other containers reach it at broker:9092, and the host at localhost:9094.
#   deploy/package.sh && docker compose -f deploy/container/compose.yaml up
# `--profile monitoring` adds Prometheus on localhost:9090, and Grafana with the dashboards on localhost:3000.
name: millstream
services:
  broker:
    image: millstream
    build:
      context: ../../target/package/image
      dockerfile: ../../../deploy/container/Containerfile
    environment:
      # The broker advertises the address of the listener that a client used, so each network needs its own
      # listener.
      MILLSTREAM_LISTENERS: PLAINTEXT://:9092,HOST://:9094
      MILLSTREAM_ADVERTISED_LISTENERS: PLAINTEXT://broker:9092,HOST://localhost:9094
      MILLSTREAM_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,HOST:PLAINTEXT
    # Authentication is off, so the ports are published on loopback only.
    ports: ["127.0.0.1:9094:9094", "127.0.0.1:9644:9644"]
    volumes: ["data:/var/lib/millstream"]
    healthcheck:
      test: [CMD, /usr/bin/millstream, topic, list]
      interval: 10s
      start_period: 1m
    read_only: true
    cap_drop: [ALL]
    # The runtime's default seccomp profile blocks io_uring. The broker would then run on epoll, which is
    # slower.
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
