#!/usr/bin/env bash
# Clients push their metrics (KIP-714), and /metrics shows them: telemetry.sh HOST:PORT HTTP_HOST:PORT PYTHON
set -u
here=$(cd "$(dirname "$0")" && pwd)
. "$here/checks.sh"
client=telemetry address=$1 http=$2 python=$3
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
tool() { timeout 60 "$here/kafka.sh" tool "$@"; }

# page PATTERN    Waits for matching lines in /metrics, and prints them.
page() {
  local try
  for try in $(seq 300); do
    exec 3<> "/dev/tcp/${http%:*}/${http##*:}" && printf 'GET /metrics HTTP/1.0\r\n\r\n' >&3 && cat <&3 > "$scratch/page"
    exec 3>&-
    grep -E "$1" "$scratch/page" && return
    sleep 0.2
  done
  echo "nothing like $1 in: $(grep -E "${1%%\\*}" "$scratch/page")"
  return 1
}

subscribe() { tool org.apache.kafka.tools.ClientMetricsCommand --bootstrap-server "$address" --alter --name everything --metrics '*' --interval 1000; }

# while_running PATTERN CLASS [argument ...]
# Keeps a Java client running until its metrics appear, because it does not wait for its last push on close.
while_running() {
  local pattern=$1 running status
  shift
  timeout 90 "$here/kafka.sh" tool "$@" --bootstrap-server "$address" --topic measured <&0 > "$scratch/out" &
  running=$!
  page "$pattern"
  status=$?
  kill "$running" && wait "$running"
  return $status
}

producer() {
  mkfifo "$scratch/lines"
  {
    seq 1000 >&0
    while_running '^org_apache_kafka_producer_record_send_total\{client_id="java-producer",client_instance_id="[^"]{22}"\} 1000\.0$' \
      org.apache.kafka.tools.ConsoleProducer --command-property client.id=java-producer
  } <> "$scratch/lines"
}

consumer() {
  while_running '^org_apache_kafka_consumer_fetch_manager_records_consumed_total\{client_id="java-consumer",client_instance_id="[^"]{22}",group_id="readers".*\} 1000\.0$' \
    org.apache.kafka.tools.consumer.ConsoleConsumer --group readers --from-beginning --command-property client.id=java-consumer < /dev/null
}

librdkafka() {
  "$python" - "$address" <<'PYTHON' && page '^org_apache_kafka_producer_connection_creation_total\{client_id="by-librdkafka".*\} [1-9]'
import sys, time
from confluent_kafka import Producer
producer = Producer({"bootstrap.servers": sys.argv[1], "client.id": "by-librdkafka"})
producer.produce("measured", b"x")
producer.flush(10)
time.sleep(3)
PYTHON
}

check "kafka-client-metrics subscribes to all metrics" subscribe
check "a Java producer reports its sent records" producer
check "a Java consumer reports its consumed records and its group" consumer
check "librdkafka reports its connections" librdkafka
exit $((failed > 0))
