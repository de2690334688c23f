#!/usr/bin/env bash
# Uses the image as compose files and Testcontainers use apache/kafka: drop_in.sh SCRATCH
# container.sh runs this in a network namespace, where Kafka's usual ports are free.
set -u
. "$(dirname "$0")/common.sh"
client=container scratch=$1
ip link set lo up
bin=/opt/kafka/bin
# The host name is a container id, as it is on a container network.
run=(run --network=host --hostname=3f9c01ab77de --add-host=kafka:127.0.0.1 "${limits[@]}")

# A single node in combined mode, as most compose files have it.
combined=(
  KAFKA_NODE_ID=1 KAFKA_PROCESS_ROLES=broker,controller CLUSTER_ID=MkU3OEVBNTcwNTJENDM2Qk
  KAFKA_LISTENERS=INTERNAL://kafka:29092,CONTROLLER://kafka:29093,HOST://0.0.0.0:9092
  KAFKA_ADVERTISED_LISTENERS=INTERNAL://kafka:29092,HOST://localhost:9092
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=CONTROLLER:PLAINTEXT,INTERNAL:PLAINTEXT,HOST:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME=INTERNAL KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
  KAFKA_CONTROLLER_QUORUM_VOTERS=1@kafka:29093 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1
  KAFKA_TRANSACTION_STATE_LOG_MIN_ISR=1 KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0 KAFKA_HEAP_OPTS=-Xmx512m
)
combined=("${combined[@]/#/--env=}")

logged() {
  for _ in $(seq 200); do podman logs kafka 2>&1 | grep -q "$1" && return; sleep 0.1; done
  podman logs kafka
  return 1
}

# start [OPTION ...]    replaces the container
start() { podman "${run[@]}" -d --replace --name kafka "$@" millstream && logged '^Try:'; }
inside() { podman exec -i kafka sh -ec "$1"; }
is() { [ "$2" = "$1" ] || { echo "expected \`$1\`, but got \`$2\`"; return 1; }; }
produces() { echo hello | "$MILLSTREAM_BIN" produce greetings --bootstrap "localhost:${1:-9092}"; }
consumes() { is hello "$("$MILLSTREAM_BIN" consume greetings -e --bootstrap "localhost:${1:-9092}")"; }

finally_remove() {
  "$@"
  local status=$?
  podman rm --force --time 0 --ignore kafka init > /dev/null
  return $status
}

needs_one_variable() {
  start -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 && produces && consumes
}

advertises_its_name() {
  start --hostname=kafka && inside 'millstream cluster status --json' < /dev/null | grep '"kafka:9092"'
}

# The init container starts first, and waits as Kafka's tools do.
init_container_creates_topics() {
  local create="$bin/kafka-topics.sh --bootstrap-server kafka:29092 --create --if-not-exists --topic orders"
  podman "${run[@]}" -d --name init millstream /bin/bash -ec "
    $create --partitions 3 --replication-factor 1 \
      --config cleanup.policy=compact,delete --config retention.ms=5000
    $create
    $bin/kafka-topics.sh --bootstrap-server=kafka:29092 --list" &&
    start "${combined[@]}" && is 0 "$(podman wait init)" &&
    is $'Created topic orders.\norders' "$(podman logs init 2>&1)" &&
    "$MILLSTREAM_BIN" topic describe orders --json | grep '"index":2.*"compact,delete".*"5000"'
}

health_checks_pass() {
  is "localhost:9092 (id: 1 rack: null)
Cluster ID: MkU3OEVBNTcwNTJENDM2Qk
orders" "$(inside "$bin/kafka-broker-api-versions.sh --bootstrap-server localhost:9092
    $bin/kafka-cluster.sh cluster-id --bootstrap-server :9092
    $bin/kafka-metadata-quorum.sh --bootstrap-server localhost:9092 describe --status > /dev/null
    nc -z localhost 9092; nc -zw 1 kafka 29092; nc kafka 29092 -z; bash -c 'echo > /dev/tcp/localhost/9092'
    $bin/kafka-topics.sh --bootstrap-server localhost:9092 --list | grep orders" < /dev/null)"
}

# tools_are_found PREFIX SUFFIX
tools_are_found() {
  is $'localhost:9092 (id: 1 rack: null)\nCluster ID: MkU3OEVBNTcwNTJENDM2Qk\norders' "$(inside "
    $1kafka-broker-api-versions$2 --bootstrap-server localhost:9092
    $1kafka-cluster$2 cluster-id --bootstrap-server localhost:9092
    $1kafka-topics$2 --bootstrap-server localhost:9092 --list" < /dev/null)"
}

confluent_tools_are_found() { tools_are_found '' '' && tools_are_found /usr/bin/ ''; }

console_tools_work() {
  is hello "$(echo hello | inside "$bin/kafka-console-producer.sh --bootstrap-server :9092 --topic demo
    $bin/kafka-console-consumer.sh --bootstrap-server :9092 --topic demo --from-beginning --max-messages 1
    $bin/kafka-topics.sh --bootstrap-server :9092 --describe | grep -q demo
    $bin/kafka-topics.sh --bootstrap-server :9092 --delete --topic demo
    $bin/kafka-topics.sh --bootstrap-server :9092 --list --topic demo")"
}

topics_are_altered() {
  inside "$bin/kafka-topics.sh --bootstrap-server :9092 --alter --topic orders --partitions 4
    $bin/kafka-configs.sh --bootstrap-server :9092 --alter --entity-type topics --entity-name orders \
      --add-config 'cleanup.policy=[delete,compact],retention.ms=7000'" < /dev/null &&
    "$MILLSTREAM_BIN" topic describe orders --json | grep '"index":3.*"delete,compact".*"7000"'
}

# The group's second run has nothing left to read.
keys_and_groups_work() {
  local consume="$bin/kafka-console-consumer.sh --bootstrap-server :9092 --topic keyed --from-beginning"
  is key=value "$(echo key:value | inside "$bin/kafka-console-producer.sh --bootstrap-server :9092 \
      --topic keyed --property parse.key=true --property key.separator=:
    $consume --group g --max-messages 1 --property print.key=true --property key.separator==
    $consume --group g --timeout-ms 300 || echo failed")"
}

# fails STATUS MESSAGE COMMAND
fails() {
  inside "$3" < /dev/null 2> "$scratch/error"
  is "$1" $? && grep -e "$2" "$scratch/error"
}

failures_are_reported() {
  local topics="$bin/kafka-topics.sh --bootstrap-server :9092"
  fails 1 exists "$topics --create --topic orders" &&
    fails 2 'replica-assignment. is not supported' "$topics --create --topic other --replica-assignment 1" &&
    fails 2 'partitions with --list' "$topics --list --partitions 1" &&
    fails 2 pattern "$topics --delete --topic 'order.*'" &&
    fails 2 'other than a topic' "$bin/kafka-configs.sh --bootstrap-server :9092 --alter --add-config a=b" &&
    fails 2 'millstream acl' "$bin/kafka-acls.sh --list" &&
    fails 2 'millstream acl' 'kafka-acls --list' &&
    fails 2 'only .nc -z' 'nc -l 9099' &&
    ! inside 'nc -z localhost 9099' < /dev/null &&
    ! inside "timeout 1 $bin/kafka-topics.sh --bootstrap-server :9099 --list" < /dev/null
}

# keeps_data OPTION ...    The second container has a new anonymous volume.
keeps_data() {
  start "$@" && produces && ! podman logs kafka 2>&1 | grep 'not stored' && start "$@" && consumes
}

recovers() {
  keeps_data -v three:/var/lib/millstream -e KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092 &&
    podman kill kafka &&
    podman "${run[@]}" --rm -v three:/var/lib/millstream millstream recover --data-dir /var/lib/millstream
}

refuses_unwritable_volume() {
  mkdir -m 755 "$scratch/of-root" &&
    ! podman "${run[@]}" --rm -v "$scratch/of-root:/var/lib/kafka/data" millstream 2> "$scratch/error" &&
    grep 'chown -R 65532' "$scratch/error"
}

reads_secrets() {
  local secrets=$scratch/secrets
  mkdir -p "$secrets" && echo secret > "$secrets/credentials" &&
    openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost -addext subjectAltName=DNS:localhost \
      -keyout "$secrets/key" -out "$secrets/crt" &&
    openssl pkcs12 -export -inkey "$secrets/key" -in "$secrets/crt" -passout pass:secret \
      -out "$secrets/store.p12" &&
    chmod -R a+rX "$secrets" &&
    start -v "$secrets:/etc/kafka/secrets" -e KAFKA_ADVERTISED_LISTENERS=SSL://localhost:9093 \
      -e KAFKA_SSL_KEYSTORE_FILENAME=store.p12 --env=KAFKA_SSL_{KEY,KEYSTORE}_CREDENTIALS=credentials \
      -e KAFKA_SSL_KEYSTORE_TYPE=PKCS12 -e KAFKA_INTER_BROKER_LISTENER_NAME=SSL &&
    openssl s_client -connect localhost:9093 -CAfile "$secrets/crt" -verify_return_error < /dev/null
}

# testcontainer SCRIPT PORT TEXT ARGUMENT ...    The Kafka modules start a shell that waits for a script, copy
# that script into the container once they know its port, and wait for a log line.
testcontainer() {
  local variables=(
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    KAFKA_INTER_BROKER_LISTENER_NAME=BROKER KAFKA_PROCESS_ROLES=broker,controller KAFKA_NODE_ID=1
    KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094
    KAFKA_OFFSETS_TOPIC_{REPLICATION_FACTOR,NUM_PARTITIONS}=1 KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS=0
    KAFKA_TRANSACTION_STATE_LOG_{REPLICATION_FACTOR,MIN_ISR}=1
    KAFKA_LOG_FLUSH_INTERVAL_MESSAGES=9223372036854775807
  )
  printf '#!/bin/bash\n%s\n' "$3" > "$scratch/starter" && chmod 755 "$scratch/starter" &&
    podman "${run[@]}" -d --name kafka "${variables[@]/#/--env=}" "${@:4}" &&
    podman cp "$scratch/starter" "kafka:$1" && logged 'Transitioning from RECOVERY to RUNNING' &&
    produces "$2" && consumes "$2"
}

java_module() {
  local script=/tmp/testcontainers_start.sh
  testcontainer $script 9092 'export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://kafka:9093
    /etc/kafka/docker/run' -e CLUSTER_ID=4L6g3nShT-eMCtK--X86sw \
    -e KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094 \
    millstream sh -c "while [ ! -f $script ]; do sleep 0.1; done; $script"
}

# The module's attempts to edit Confluent's scripts fail, which does not stop it.
go_module() {
  local script=/usr/sbin/testcontainers_start.sh scripts=/etc/confluent/docker
  local listeners=PLAINTEXT://0.0.0.0:9093,BROKER://0.0.0.0:9092,CONTROLLER://0.0.0.0:9094
  testcontainer $script 9093 "source $scripts/bash-config
    export KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9093,BROKER://kafka:9092
    sed -i /ZOOKEEPER/d $scripts/configure; echo 'kafka-storage format' >> $scripts/configure
    echo > $scripts/ensure
    $scripts/configure
    $scripts/launch" -e KAFKA_BROKER_ID=1 \
    --env=KAFKA_{LISTENERS,REST_BOOTSTRAP_SERVERS}=$listeners \
    --entrypoint sh millstream -c "while [ ! -f $script ]; do sleep 0.1; done; bash $script"
}

# This module writes the script as the container's user, sets no node.id, and reads only standard output.
rust_module() {
  local script=/opt/kafka/testcontainers_start.sh variables=(
    CLUSTER_ID=5L6g3nShT-eMCtK--X86sw KAFKA_BROKER_ID=1 KAFKA_PROCESS_ROLES=broker,controller
    KAFKA_LISTENERS=PLAINTEXT://0.0.0.0:9092,BROKER://0.0.0.0:9093,CONTROLLER://0.0.0.0:9094
    KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=BROKER:PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT
    KAFKA_INTER_BROKER_LISTENER_NAME=BROKER KAFKA_CONTROLLER_LISTENER_NAMES=CONTROLLER
    KAFKA_CONTROLLER_QUORUM_VOTERS=1@localhost:9094 KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR=1
  )
  podman "${run[@]}" -d --name kafka "${variables[@]/#/--env=}" --entrypoint bash millstream \
    -ec "until test -f $script; do sleep 0.1; done; chmod +x $script; $script" &&
    inside "cat > $script.part; mv $script.part $script" <<< '#!/usr/bin/env bash
      KAFKA_ADVERTISED_LISTENERS=PLAINTEXT://localhost:9092,BROKER://localhost:9093 /etc/kafka/docker/run' &&
    logged 'Kafka Server started' && podman logs kafka 2> /dev/null | grep 'Kafka Server started' &&
    produces && consumes && fails 1 'not permitted' "mv $bin $bin.old"
}

check "one variable makes it reachable from the host" finally_remove needs_one_variable
check "without variables, it advertises its host name" finally_remove advertises_its_name
check "an init container creates topics on a broker in combined mode" init_container_creates_topics
check "the usual health checks pass" health_checks_pass
check "they pass with Confluent's names" confluent_tools_are_found
check "they pass with Bitnami's paths" tools_are_found /opt/bitnami/kafka/bin/ .sh
check "the console producer and consumer work" console_tools_work
check "they take keys and a group" keys_and_groups_work
check "an init container alters a topic" topics_are_altered
check "the stand-ins fail, or refuse what they do not translate" finally_remove failures_are_reported
check "data stays on a volume at /var/lib/kafka/data" finally_remove keeps_data "${combined[@]}" \
  -v one:/var/lib/kafka/data
check "data stays on a volume at KAFKA_LOG_DIRS, also as Kafka's user" finally_remove keeps_data \
  "${combined[@]}" -v two:/tmp/kraft-combined-logs -e KAFKA_LOG_DIRS=/tmp/kraft-combined-logs --user appuser
check "data stays on the image's own volume, and is recovered after a kill" finally_remove recovers
check "a volume that cannot be written prevents the start" refuses_unwritable_volume
check "keys are read from /etc/kafka/secrets" finally_remove reads_secrets
check "it starts as Testcontainers for Java starts it" finally_remove java_module
check "it starts as Testcontainers for Go starts it" finally_remove go_module
check "it starts as Testcontainers for Rust starts it" finally_remove rust_module
exit $((failed > 0))
