# Three nodes for development, each a broker and a controller. Other containers reach them at node-1:9092,
# node-2:9092 and node-3:9092, and the host at localhost:19094, localhost:29094 and localhost:39094.
#   deploy/package.sh && docker compose -f deploy/container/compose-cluster.yaml up
name: millstream-cluster

x-settings: &settings
  # For a cluster that matters, use your own: millstream format --random-id
  MILLSTREAM_CLUSTER_ID: bWlsbHN0cmVhbS1sb2NhbA
  MILLSTREAM_PROCESS_ROLES: broker,controller
  MILLSTREAM_LISTENERS: PLAINTEXT://:9092,CONTROLLER://:9093,HOST://:9094
  MILLSTREAM_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,HOST:PLAINTEXT
  MILLSTREAM_CONTROLLER_LISTENER_NAMES: CONTROLLER
  MILLSTREAM_CONTROLLER_QUORUM_BOOTSTRAP_SERVERS: node-1:9093,node-2:9093,node-3:9093
  # A node with an empty volume has no vote until it has caught up.
  MILLSTREAM_CONTROLLER_QUORUM_AUTO_JOIN_ENABLE: "true"
  MILLSTREAM_DEFAULT_REPLICATION_FACTOR: "3"
  MILLSTREAM_MIN_INSYNC_REPLICAS: "2"

x-node: &node
  image: millstream
  depends_on: {format: {condition: service_completed_successfully}}
  healthcheck:
    test: [CMD, /usr/bin/millstream, topic, list]
    interval: 10s
    start_period: 1m
  read_only: true
  cap_drop: [ALL]
  # The runtime's default seccomp profile blocks io_uring.
  security_opt: ["no-new-privileges:true", "seccomp=seccomp.json"]
  ulimits: {memlock: -1, nofile: 1048576}
  # More than shutdown_timeout_ms.
  stop_grace_period: 45s
  restart: on-failure

services:
  # Makes node 1 the first voter, but only if all volumes are empty. Otherwise a replaced volume would start a
  # second cluster.
  format:
    image: millstream
    build:
      context: ../../target/package/image
      dockerfile: ../../../deploy/container/Containerfile
    command:
      - sh
      - -c
      - grep -qs cluster.id /var/lib/millstream/meta.properties /peers/*/meta.properties ||
        millstream format /var/lib/millstream --standalone
    environment: &node-1
      <<: *settings
      MILLSTREAM_NODE_ID: "1"
      MILLSTREAM_ADVERTISED_LISTENERS: PLAINTEXT://node-1:9092,CONTROLLER://node-1:9093,HOST://localhost:19094
    volumes: ["data-1:/var/lib/millstream", "data-2:/peers/2:ro", "data-3:/peers/3:ro"]
    network_mode: none
    read_only: true
    cap_drop: [ALL]

  # Authentication is off, so the ports are published on loopback only.
  node-1:
    <<: *node
    environment: *node-1
    ports: ["127.0.0.1:19094:9094", "127.0.0.1:19644:9644"]
    volumes: ["data-1:/var/lib/millstream"]

  node-2:
    <<: *node
    environment:
      <<: *settings
      MILLSTREAM_NODE_ID: "2"
      MILLSTREAM_ADVERTISED_LISTENERS: PLAINTEXT://node-2:9092,CONTROLLER://node-2:9093,HOST://localhost:29094
    ports: ["127.0.0.1:29094:9094", "127.0.0.1:29644:9644"]
    volumes: ["data-2:/var/lib/millstream"]

  node-3:
    <<: *node
    environment:
      <<: *settings
      MILLSTREAM_NODE_ID: "3"
      MILLSTREAM_ADVERTISED_LISTENERS: PLAINTEXT://node-3:9092,CONTROLLER://node-3:9093,HOST://localhost:39094
    ports: ["127.0.0.1:39094:9094", "127.0.0.1:39644:9644"]
    volumes: ["data-3:/var/lib/millstream"]

volumes:
  data-1:
  data-2:
  data-3:
