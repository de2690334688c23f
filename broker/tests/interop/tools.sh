#!/usr/bin/env bash
# Apache Kafka's own command-line tools.   tools.sh HOST:PORT
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/checks.sh"
client=tools address=$1
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
topic=tools-$$-$(date +%s)
tool() { timeout 60 "$here/kafka.sh" tool "$@" --bootstrap-server "$address"; }
# For tools whose options come before the subcommand.
tool_for() { timeout 60 "$here/kafka.sh" tool "$1" --bootstrap-server "$address" "${@:2}"; }
topics() { tool org.apache.kafka.tools.TopicCommand "$@"; }
# Succeeds if the file contains the pattern, and otherwise prints both.
contains() { grep -q -- "$2" "$1" || { echo "no '$2' in: $(cat "$1")"; return 1; }; }

create() {
  topics --create --topic "$topic" --partitions 4 --config cleanup.policy=compact,delete --config max.message.bytes=500000 > "$scratch/out" && contains "$scratch/out" "Created topic $topic" &&
    topics --list > "$scratch/out" && contains "$scratch/out" "^$topic$"
}

describe() {
  topics --describe --topic "$topic" > "$scratch/out" && contains "$scratch/out" 'PartitionCount: 4' && contains "$scratch/out" 'cleanup.policy=compact,delete' &&
    contains "$scratch/out" 'max.message.bytes=500000' && [ "$(grep -c 'Leader: [0-9]' "$scratch/out")" = 4 ]
}

alter() { topics --alter --topic "$topic" --partitions 6 && topics --describe --topic "$topic" > "$scratch/out" && contains "$scratch/out" 'PartitionCount: 6'; }

console() {
  seq 100 | sed 's/.*/k&:line &/' > "$scratch/in"
  topics --create --topic "$topic-console" --partitions 1 > /dev/null &&
    tool org.apache.kafka.tools.ConsoleProducer --topic "$topic-console" --reader-property parse.key=true --reader-property key.separator=: --compression-codec lz4 < "$scratch/in" &&
    tool org.apache.kafka.tools.consumer.ConsoleConsumer --topic "$topic-console" --partition 0 --offset earliest --max-messages 100 --timeout-ms 20000 \
      --formatter-property print.key=true --formatter-property key.separator=: > "$scratch/out" && same "$scratch/out" "$scratch/in"
}

# Prints the number of partitions and the sum of their offsets.
offsets_at() { tool org.apache.kafka.tools.GetOffsetShell --topic "$1" --time "$2" > "$scratch/out" && awk -F: '{sum += $3} END {print NR, sum}' "$scratch/out" | tee -a "$scratch/offsets"; }

offsets() {
  tool org.apache.kafka.tools.ConsoleProducer --topic "$topic" --reader-property parse.key=true --reader-property key.separator=: < "$scratch/in" || return 1
  [ "$(offsets_at "$topic" latest)" = "6 100" ] && [ "$(offsets_at "$topic" earliest)" = "6 0" ] && [[ $(offsets_at "$topic-console" max-timestamp) =~ ^1\ [0-9]+$ ]] && return
  cat "$scratch/offsets"
  return 1
}

delete_records() {
  printf '{"partitions":[{"topic":"%s","partition":0,"offset":-1}],"version":1}' "$topic" > "$scratch/places.json"
  tool org.apache.kafka.tools.DeleteRecordsCommand --offset-json-file "$scratch/places.json" > "$scratch/out" && contains "$scratch/out" 'low_watermark' &&
    tool org.apache.kafka.tools.GetOffsetShell --topic-partitions "$topic:0" --time earliest > "$scratch/early" && tool org.apache.kafka.tools.GetOffsetShell --topic-partitions "$topic:0" --time latest > "$scratch/late" &&
    same "$scratch/early" "$scratch/late"
}

configs() {
  tool org.apache.kafka.tools.ConfigCommand --describe --entity-type topics --entity-name "$topic" > "$scratch/out" && contains "$scratch/out" 'max.message.bytes=500000' &&
    tool org.apache.kafka.tools.ConfigCommand --describe --all --entity-type topics --entity-name "$topic" > "$scratch/out" && contains "$scratch/out" 'retention.ms=604800000'
}

# Describes the configs of an entity.
settings() { tool org.apache.kafka.tools.ConfigCommand --describe --entity-type "$1" "${@:2}" > "$scratch/out"; }
set_config() { tool org.apache.kafka.tools.ConfigCommand --alter --entity-type "$@" > "$scratch/out"; }

alter_configs() {
  set_config topics --entity-name "$topic" --add-config retention.ms=77000,cleanup.policy=[compact] --delete-config max.message.bytes && settings topics --entity-name "$topic" &&
    contains "$scratch/out" 'retention.ms=77000' && contains "$scratch/out" 'cleanup.policy=compact ' && ! grep -q max.message.bytes= "$scratch/out" || return 1
  ! set_config topics --entity-name "$topic" --add-config retention.ms=soon 2> /dev/null
}

alter_groups() {
  set_config groups --entity-name "$topic" --add-config consumer.session.timeout.ms=50000 && settings groups --entity-name "$topic" && contains "$scratch/out" 'consumer.session.timeout.ms=50000' &&
    set_config groups --entity-name "$topic" --delete-config consumer.session.timeout.ms && settings groups --entity-name "$topic" && ! grep -q consumer.session.timeout.ms=50000 "$scratch/out"
}

alter_brokers() {
  set_config brokers --entity-default --add-config message.max.bytes=1500000 && settings brokers --entity-default && contains "$scratch/out" 'message.max.bytes=1500000' &&
    set_config brokers --entity-default --delete-config message.max.bytes && settings brokers --entity-default && ! grep -q message.max.bytes= "$scratch/out"
}

# Every broker has a logger called root.
loggers() {
  set_config broker-loggers --entity-name 1 --add-config root=WARN && settings broker-loggers --entity-name 1 && contains "$scratch/out" 'root=WARN' &&
    set_config broker-loggers --entity-name 1 --add-config root=INFO && settings broker-loggers --entity-name 1 && contains "$scratch/out" 'root=INFO' || return 1
  ! set_config broker-loggers --entity-name 1 --add-config no.such.logger=INFO 2> /dev/null
}

client_metrics() {
  local command=org.apache.kafka.tools.ClientMetricsCommand
  tool $command --alter --name "$topic" --metrics org.apache.kafka.producer.,org.apache.kafka.consumer. --interval 5000 --match client_id=nobody > "$scratch/out" &&
    tool $command --describe --name "$topic" > "$scratch/out" && contains "$scratch/out" 'interval.ms=5000' && contains "$scratch/out" 'match=client_id=nobody' &&
    contains "$scratch/out" 'metrics=org.apache.kafka.producer.,org.apache.kafka.consumer.' && tool $command --list > "$scratch/out" && contains "$scratch/out" "^$topic$" &&
    tool $command --delete --name "$topic" > "$scratch/out" && tool $command --list > "$scratch/out" && ! grep -q "^$topic$" "$scratch/out" || return 1
  ! tool $command --alter --name "$topic" --interval 5 2> /dev/null
}

perf() {
  topics --create --topic "$topic-perf" --partitions 8 > /dev/null &&
    timeout 120 "$here/kafka.sh" tool org.apache.kafka.tools.ProducerPerformance --topic "$topic-perf" --num-records 100000 --record-size 200 --throughput -1 --producer-props "bootstrap.servers=$address" acks=all compression.type=lz4 > "$scratch/out" &&
    contains "$scratch/out" '^100000 records sent' &&
    [ "$(offsets_at "$topic-perf" latest)" = "8 100000" ]
}

# Reassigns a partition to its current log directory, which works with any single broker.
reassign() {
  local dirs reassign=org.apache.kafka.tools.reassign.ReassignPartitionsCommand
  tool org.apache.kafka.tools.LogDirsCommand --describe --topic-list "$topic" > "$scratch/dirs" && contains "$scratch/dirs" "\"$topic-0\"" || return 1
  dirs=$(sed -n 's/.*"logDir":"\([^"]*\)".*/\1/p' "$scratch/dirs")
  printf '{"version":1,"partitions":[{"topic":"%s","partition":0,"replicas":[1],"log_dirs":["%s"]}]}' "$topic" "$dirs" > "$scratch/places.json"
  tool "$reassign" --execute --reassignment-json-file "$scratch/places.json" > "$scratch/out" && contains "$scratch/out" 'Successfully started' &&
    tool "$reassign" --verify --reassignment-json-file "$scratch/places.json" > "$scratch/out" && contains "$scratch/out" "Reassignment of replica $topic-0-1 completed successfully"
}

features() {
  local features=org.apache.kafka.tools.FeatureCommand
  tool_for "$features" describe > "$scratch/out" && contains "$scratch/out" 'Feature: metadata.version' && contains "$scratch/out" 'Feature: transaction.version' || return 1
  tool_for "$features" upgrade --feature share.version=2 > "$scratch/out" && contains "$scratch/out" 'share.version was upgraded to 2' &&
    tool_for "$features" downgrade --feature share.version=1 > "$scratch/out" && contains "$scratch/out" 'share.version was downgraded to 1' || return 1
  ! tool_for "$features" upgrade --feature metadata.version=7 > "$scratch/out" && contains "$scratch/out" "Can't downgrade"
}

quorum() {
  local quorum=org.apache.kafka.tools.MetadataQuorumCommand
  tool_for "$quorum" describe --status > "$scratch/out" && contains "$scratch/out" 'LeaderId: *1' && contains "$scratch/out" 'MaxFollowerLag: *0' &&
    tool_for "$quorum" describe --replication > "$scratch/out" && contains "$scratch/out" 'Leader'
}

elections() {
  local election=org.apache.kafka.tools.LeaderElectionCommand
  tool "$election" --election-type preferred --all-topic-partitions > "$scratch/out" && ! grep -qi error "$scratch/out" || return 1
  tool "$election" --election-type preferred --topic "$topic" --partition 0 > "$scratch/out" && contains "$scratch/out" "Valid replica already elected for partitions $topic-0"
}

quotas() {
  set_config users --entity-name alice --add-config producer_byte_rate=1000000,request_percentage=50.5 && set_config clients --entity-default --add-config consumer_byte_rate=2000000 &&
    settings users --entity-name alice && contains "$scratch/out" 'producer_byte_rate=1000000' && contains "$scratch/out" 'request_percentage=50.5' || return 1
  set_config users --entity-name alice --delete-config producer_byte_rate,request_percentage && set_config clients --entity-default --delete-config consumer_byte_rate && settings users && ! grep -q byte_rate "$scratch/out"
}

# One at a time, because Kafka rejects two credentials of a user in one request.
passwords() {
  set_config users --entity-name alice --add-config 'SCRAM-SHA-256=[iterations=8192,password=secret]' && set_config users --entity-name alice --add-config 'SCRAM-SHA-512=[password=secret]' &&
    settings users --entity-name alice && contains "$scratch/out" 'SCRAM-SHA-256=iterations=8192' && contains "$scratch/out" 'SCRAM-SHA-512=iterations=4096' || return 1
  set_config users --entity-name alice --delete-config SCRAM-SHA-256 && set_config users --entity-name alice --delete-config SCRAM-SHA-512 && settings users && ! grep -q SCRAM "$scratch/out"
}

# Describes the active producers of a partition.
producers() {
  tool org.apache.kafka.tools.ConsoleProducer --topic "$topic" --reader-property parse.key=true --reader-property key.separator=: --command-property enable.idempotence=true < "$scratch/in" &&
    tool_for org.apache.kafka.tools.TransactionsCommand describe-producers --topic "$topic" --partition 1 > "$scratch/out" && contains "$scratch/out" 'ProducerId' && [ "$(wc -l < "$scratch/out")" -gt 1 ]
}

unregister() { ! tool org.apache.kafka.tools.ClusterTool unregister --id 4711 > "$scratch/out" 2>&1 && contains "$scratch/out" 'not currently registered'; }

endpoints() { tool org.apache.kafka.tools.ClusterTool list-endpoints > "$scratch/out" && contains "$scratch/out" "${address##*:}"; }

broker_versions() { tool org.apache.kafka.tools.BrokerApiVersionsCommand > "$scratch/out" 2>&1 && contains "$scratch/out" 'Produce(0)' && contains "$scratch/out" 'ApiVersions(18)'; }

cluster_id() { tool org.apache.kafka.tools.ClusterTool cluster-id > "$scratch/out" && contains "$scratch/out" 'Cluster ID: '; }

delete() { topics --delete --topic "$topic" && sleep 1 && topics --list > "$scratch/out" && ! grep -q "^$topic$" "$scratch/out"; }

check "kafka-topics creates and lists" create
check "kafka-topics describes" describe
check "kafka-topics adds partitions" alter
check "kafka-console-producer and -consumer" console
check "kafka-get-offsets" offsets
check "kafka-delete-records" delete_records
check "kafka-configs describes" configs
check "kafka-configs alters topics" alter_configs
check "kafka-configs alters groups" alter_groups
check "kafka-configs alters brokers" alter_brokers
check "kafka-configs alters loggers" loggers
check "kafka-client-metrics" client_metrics
check "kafka-producer-perf-test" perf
check "kafka-log-dirs and kafka-reassign-partitions" reassign
check "kafka-broker-api-versions" broker_versions
check "kafka-cluster" cluster_id
check "kafka-cluster unregisters" unregister
check "kafka-cluster lists endpoints" endpoints
check "kafka-features" features
check "kafka-metadata-quorum" quorum
check "kafka-leader-election" elections
check "kafka-configs: quotas" quotas
check "kafka-configs: passwords" passwords
check "kafka-transactions describes producers" producers
check "kafka-topics deletes" delete
exit $((failed > 0))
