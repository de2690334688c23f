#!/usr/bin/env bash
# Runs real clients against a broker, one suite at a time. `.ci/run SUITE ...` runs several at once.
#
#   run.sh [SUITE ...]     the suites are listed below; groups-* test consumer groups
#   run.sh --list          prints the suites
#   run.sh --install [SUITE ...]    only installs their clients
#
# BOOTSTRAP      a running broker for the suites that share one; otherwise MILLSTREAM_BIN is started. With
#                neither, Apache Kafka is started, which validates the suites themselves.
# ROUNDS         the rounds of kills in kill-nine, exactly-once, transform, chaos and schemas; cluster's faults
# SEED           the seed of their random choices
# RELEASED_BIN   a binary of the last release, for upgrade and released
# BENCH_BIN      a millstream-bench, for cluster-times
# WEED_BIN       a SeaweedFS binary for tiering; otherwise micromamba installs one, or its S3 part is skipped
# REQUIRE=1      a check that cannot run fails instead of being skipped
# INTEROP_CACHE  where clients are kept between runs (target/interop). All are pinned and come from their
#                languages' registries.
#
# Prints one line per check, the seconds of each suite, and `N passed, M failed` at the end.
set -u
here=$(cd "$(dirname "$0")" && pwd)

# Suites that share one broker:
shared_suites=(kcat confluent kafka-python aiokafka kafkajs platformatic java franz-go tools
  groups-{java,confluent,kafka-python,aiokafka,kafkajs,franz-go,kcat,tools} streams streams-groups transactions connect)
# Suites that start their own brokers:
standalone_suites=(cluster quorum failover schemas tiering disk-replacement cluster-times transform swap upgrade mirror
  healing shares secure dump-log released machine telemetry kerberos chaos exactly-once kill-nine sequence-gaps)
mode=run
case ${1:-} in --list | --install) mode=${1#--} && shift ;; esac
suites=("$@")
[ $# -gt 0 ] || suites=("${shared_suites[@]}" "${standalone_suites[@]}")
[ $mode != list ] || { printf '%s\n' "${suites[@]}"; exit; }

cache=${INTEROP_CACHE:-$here/../../../target/interop}
mkdir -p "$cache" && cache=$(cd "$cache" && pwd)
scratch=$(mktemp -d)
mkdir "$scratch/ports"
export MILLSTREAM_PROFILE= INTEROP_CACHE=$cache PORT_CLAIMS=$scratch/ports PYTHONDONTWRITEBYTECODE=1
pid=

# Groups form without delay, and members of consumer and streams groups time out quickly.
quick=(group.initial.rebalance.delay.ms=0 group.consumer.{min.,}heartbeat.interval.ms=500
  group.consumer.min.session.timeout.ms=6000 group.consumer.session.timeout.ms=10000
  group.streams.{min.,}heartbeat.interval.ms=500 group.streams.{min.,}session.timeout.ms=10000
  group.streams.initial.rebalance.delay.ms=500 group.consumer.regex.refresh.interval.ms=10000)

start() {
  if [ -n "${MILLSTREAM_BIN:-}" ]; then "$here/broker.sh" start "$@" "${quick[@]}"; else "$here/kafka.sh" start "$@" "${quick[@]}"; fi
}

stop() {
  [ -n "$pid" ] || return
  kill "$pid" 2> /dev/null
  for _ in $(seq 300); do kill -0 "$pid" 2> /dev/null || break; sleep 0.1; done
  pid=
}

descendants() {
  local child
  for child in $(cat /proc/"$1"/task/*/children 2> /dev/null); do echo "$child" && descendants "$child"; done
}

# Background jobs ignore Ctrl-C, so the running suites are terminated here.
clean_up() {
  local job
  trap '' TERM
  # shellcheck disable=SC2046
  for job in $(jobs -pr); do kill "$job" $(descendants "$job") 2> /dev/null; done
  wait
  stop
  rm -rf "$scratch"
}
trap clean_up EXIT
trap 'exit 143' TERM

# Each has_* function installs a client, or prints why it cannot.
has_kcat() {
  command -v kcat > /dev/null && return
  [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null || { echo "kcat is not installed and only root may install it"; return 1; }
  { apt-get update -q && apt-get install -y -q --no-install-recommends kcat; } > "$scratch/apt" 2>&1 || { tail -3 "$scratch/apt"; return 1; }
}

has_kerberos() {
  has_kcat || return 1
  command -v krb5kdc > /dev/null && command -v kadmin.local > /dev/null && command -v kinit > /dev/null && ls /usr/lib/*/sasl2/libgssapiv2.so > /dev/null 2>&1 && return
  [ "$(id -u)" = 0 ] && command -v apt-get > /dev/null || { echo "Kerberos is not installed and only root may install it"; return 1; }
  { apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends krb5-kdc krb5-admin-server krb5-user libsasl2-modules-gssapi-mit; } > "$scratch/apt" 2>&1 || { tail -3 "$scratch/apt"; return 1; }
}

has_python() {
  local stamp=$cache/python/requirements.txt
  command -v python3 > /dev/null || { echo "no python3"; return 1; }
  cmp -s "$here/python/requirements.txt" "$stamp" && return
  rm -rf "$cache/python"
  { python3 -m venv "$cache/python" && "$cache/python/bin/pip" -q install --disable-pip-version-check -r "$here/python/requirements.txt"; } > "$scratch/pip" 2>&1 || { tail -3 "$scratch/pip"; return 1; }
  cp "$here/python/requirements.txt" "$stamp"
}

has_node() {
  command -v npm > /dev/null || { echo "no npm"; return 1; }
  cmp -s "$here/node/package-lock.json" "$cache/node/installed" && return
  mkdir -p "$cache/node" && cp "$here/node/package.json" "$here/node/package-lock.json" "$cache/node/"
  (cd "$cache/node" && npm ci --ignore-scripts --no-fund --no-audit) > "$scratch/npm" 2>&1 || { tail -3 "$scratch/npm"; return 1; }
  cp "$here/node/package-lock.json" "$cache/node/installed"
}

has_go() {
  command -v go > /dev/null || { echo "no go"; return 1; }
  (cd "$here/go" && GOFLAGS=-mod=readonly go build -buildvcs=false -o "$cache/franz-go" .) > "$scratch/go" 2>&1 || { tail -3 "$scratch/go"; return 1; }
}

has_sarama() {
  has_go || return 1
  (cd "$here/go" && GOFLAGS=-mod=readonly go build -buildvcs=false -o "$cache/sarama" ./sarama) > "$scratch/go" 2>&1 || { tail -3 "$scratch/go"; return 1; }
}

# franz-go's own tests, compiled from its module.
has_go_tests() {
  has_go || return 1
  (cd "$here/go" && GOFLAGS=-mod=readonly go test -c -vet=off -o "$cache/franz-go-tests" github.com/twmb/franz-go/pkg/kgo) > "$scratch/go" 2>&1 || { tail -3 "$scratch/go"; return 1; }
}

has_java() {
  command -v java > /dev/null || { echo "no java"; return 1; }
  [ -n "${KAFKA_LIB:-}" ] || command -v mvn > /dev/null || { echo "no mvn"; return 1; }
  "$here/kafka.sh" jars > "$scratch/jars" 2> "$scratch/mvn" || { tail -3 "$scratch/mvn"; return 1; }
}

# Compiles a program in java/.
has_class() { has_java && { "$here/kafka.sh" classes "$1" > "$scratch/javac" 2>&1 || { tail -3 "$scratch/javac"; return 1; }; }; }

has_aiven() { has_java && { "$here/kafka.sh" aiven > "$scratch/mvn" 2>&1 || { tail -3 "$scratch/mvn"; return 1; }; }; }

seaweedfs_version=4.18
weed=${WEED_BIN:-$cache/seaweedfs-$seaweedfs_version/bin/weed}

has_seaweedfs() {
  [ -x "$weed" ] && return
  command -v micromamba > /dev/null || { echo "no micromamba to install SeaweedFS with, and no WEED_BIN"; return 1; }
  micromamba create -q -y -p "$cache/seaweedfs-$seaweedfs_version" --override-channels -c conda-forge "seaweedfs=$seaweedfs_version" 2>&1
}

needs() {
  case $1 in
    kcat) has_kcat ;;
    kerberos) has_kerberos && has_class Interop ;;
    groups-kcat) has_kcat && has_java ;;
    confluent | kafka-python | aiokafka | groups-confluent | groups-kafka-python | groups-aiokafka) has_python ;;
    kafkajs | platformatic) has_node ;;
    groups-kafkajs) has_python && has_node ;;
    franz-go) has_go ;;
    groups-franz-go) has_python && has_go ;;
    java) has_class Interop ;;
    tools | dump-log) has_java ;;
    groups-java) has_class Groups ;;
    groups-tools) has_class GroupTools ;;
    streams) has_class Streams ;;
    streams-groups) has_class StreamsGroups ;;
    shares) has_class Shares && has_go_tests && has_python ;;
    transactions) has_class Transactions ;;
    exactly-once | disk-replacement) has_class ExactlyOnce ;;
    failover) has_class Failover && has_go && has_python ;;
    sequence-gaps) has_python && has_node && has_sarama && has_class SequenceGaps ;;
    transform) has_class Transform && has_go && has_python ;;
    connect) has_java && has_python ;;
    telemetry) has_java && has_python ;;
    kill-nine | chaos) has_python && { has_java || [ "${REQUIRE:-}" != 1 ]; } ;;
    schemas) has_python && has_node && has_go ;;
    machine | released) has_python ;;
    tiering) has_python && has_aiven && { has_seaweedfs | tee "$scratch/seaweedfs"; [ -x "$weed" ] || [ "${REQUIRE:-}" != 1 ]; } ;;
    swap | cluster | quorum | upgrade | healing) has_python && has_java ;;
    cluster-times) has_python && has_class Pauses ;;
    mirror) has_java && has_python ;;
    secure) has_kcat && has_python && has_node && has_go && has_class Interop ;;
  esac
}

# Produces enough with every codec for the indexes to have entries, stops the broker and checks its files.
dump_log() {
  local dir=$scratch/dumped pid port
  port=$("$here/free_port.sh")
  pid=$(start "$dir" "$port") || return 1
  "$here/kafka.sh" tool org.apache.kafka.tools.TopicCommand --create --topic filled --partitions 3 --config segment.bytes=4000000 --bootstrap-server "127.0.0.1:$port" > /dev/null || return 1
  local codec
  for codec in none gzip snappy lz4 zstd; do
    "$here/kafka.sh" tool org.apache.kafka.tools.ProducerPerformance --topic filled --num-records 20000 --record-size 300 --throughput -1 \
      --producer-props "bootstrap.servers=127.0.0.1:$port" compression.type=$codec > /dev/null || return 1
  done
  stop
  "$here/dump_log.sh" "$dir/data"
}

# Millstream only: Apache Kafka needs a plugin to expose client metrics.
telemetry() {
  local dir=$scratch/telemetry port pid status=0
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip telemetry: Apache Kafka does not expose client metrics"; return; }
  port=$("$here/free_port.sh")
  pid=$("$here/broker.sh" start "$dir" "$port" http_listen=127.0.0.1:0) || return 1
  limited "$here/telemetry.sh" "127.0.0.1:$port" "$(sed -n 's|^  metrics   http://\(.*\)/metrics$|\1|p' "$dir/server.log")" "$cache/python/bin/python" || status=1
  stop
  return $status
}

# Share consumers have their own broker, because dead letters need a feature level that `tools` changes.
# Runs those of Java and librdkafka, Kafka's share group tools, and franz-go's own share tests.
shares() {
  local port pid status=0
  port=$("$here/free_port.sh")
  pid=$(start "$scratch/shares" "$port" group.share.{min.,}heartbeat.interval.ms=300 group.share.assignment.interval.ms=0 \
    group.share.min.record.lock.duration.ms=1000) || return 1
  jvm Shares "127.0.0.1:$port" || status=1
  limited "$cache/python/bin/python" "$here/python/confluent_shares.py" "127.0.0.1:$port" || status=1
  franz_go_tests "127.0.0.1:$port" TestShareGroup{,AckOnClose,OffsetsAdmin,ETL} TestConsumeRegexShareSkipsInternal || status=1
  stop
  return $status
}

# franz_go_tests ADDRESS TEST ...    A test that is skipped, or no longer exists, counts as failed.
franz_go_tests() {
  local client=franz-go-tests address=$1 name failed
  source "$here/checks.sh"
  passes() {
    KGO_SEEDS=$address KGO_TEST_RF=1 KGO_TEST_RECORDS=20000 KGO_LOG_LEVEL=none \
      limited "$cache/franz-go-tests" -test.v -test.run "^$1\$" > "$scratch/$1" 2>&1
    grep -v 'NOT DELETING' "$scratch/$1"
    grep -q "^--- PASS: $1 " "$scratch/$1"
  }
  for name in "${@:2}"; do check "$name" passes "$name"; done
  [ "$failed" = 0 ]
}

# Sets `command` to the command that restarts a broker. Kafka's directory must be formatted first.
prepare_restarts() {
  command=("$here/broker.sh" start)
  [ -z "${MILLSTREAM_BIN:-}" ] || return 0
  command=("$here/kafka.sh" resume)
  pid=$(start "$1" "$2") && stop
}

chaos() {
  local command pid= port
  port=$("$here/free_port.sh")
  prepare_restarts "$scratch/chaos" "$port"
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} ${quick[*]/#/--set }" "$cache/python/bin/python" "$here/chaos.py" "$scratch/chaos" "$port" "${ROUNDS:-5}" \
    "$cache/python/bin/python" "$here/python/member.py" confluent -- "${command[@]}" || return 1
  if [ -n "${MILLSTREAM_BIN:-}" ] && has_java > /dev/null; then COMPACTED=__consumer_offsets "$here/dump_log.sh" "$scratch/chaos/data"; fi
}

kill_nine() {
  local command pid= port
  port=$("$here/free_port.sh")
  prepare_restarts "$scratch/killed" "$port"
  "$cache/python/bin/python" "$here/kill_nine.py" "$scratch/killed" "$port" "${ROUNDS:-5}" "${command[@]}" || return 1
  # After the final clean shutdown, Kafka's own tool checks the files that went through the kills.
  if [ -n "${MILLSTREAM_BIN:-}" ] && has_java > /dev/null; then "$here/dump_log.sh" "$scratch/killed"; fi
}

# Kills the broker repeatedly while a Kafka Streams program counts words.
exactly_once() {
  local command pid= port program status round
  port=$("$here/free_port.sh")
  prepare_restarts "$scratch/exact" "$port"
  command+=("$scratch/exact" "$port")
  [ -z "${MILLSTREAM_BIN:-}" ] || command+=("${quick[@]}")
  pid=$("${command[@]}") || return 1
  jvm ExactlyOnce "127.0.0.1:$port" "$scratch/exact-over" classic streams &
  program=$!
  while [ ! -e "$scratch/exact-over.ready" ] && kill -0 "$program" 2> /dev/null; do sleep 0.2; done
  for round in $(seq "${ROUNDS:-5}"); do
    sleep $((3 + round % 3))
    kill -9 "$pid"
    pid=$("${command[@]}") || { kill "$program"; return 1; }
  done
  sleep 3
  touch "$scratch/exact-over"
  wait "$program"
  status=$?
  stop
  return $status
}

# Kills the broker repeatedly while four clients copy records in transactions.
transform() {
  local command pid= port
  port=$("$here/free_port.sh")
  prepare_restarts "$scratch/transform" "$port"
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} ${quick[*]/#/--set }" SUITE_SECONDS=${SUITE_SECONDS:-900} limited "$cache/python/bin/python" "$here/transform.py" "$scratch/transform" "$port" "${ROUNDS:-15}" \
    "java='$here/kafka.sh' run Transform" "librdkafka=$cache/python/bin/python $here/python/confluent_transformer.py" \
    "franz-go=$cache/franz-go transform" "kafka-python=$cache/python/bin/python $here/python/transformer.py" -- "${command[@]}"
}

# Three variants run at once, because they mostly wait: one log directory, two, and an old metadata version.
swap() {
  local command run disks version pids=() status=0 port
  command=("$here/kafka.sh" resume)
  [ -z "${MILLSTREAM_BIN:-}" ] || command=("$here/broker.sh" resume)
  for run in 1 2 '1 3.5'; do
    read -r disks version <<< "$run"
    port=$("$here/free_port.sh")
    METADATA_VERSION=$version "$cache/python/bin/python" "$here/swap.py" "$scratch/swap-${run/ /-}" "$port" "$disks" "$here/kafka.sh" "${command[@]}" &
    pids+=($!)
    sleep 2
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

# Runs a mixed cluster and a Millstream-only cluster at once, both with Apache Kafka's controller. The seed divides
# the 14 faults between them. Without MILLSTREAM_BIN, all brokers are Kafka's.
cluster() {
  local kinds pids=() status=0 ours=${MILLSTREAM_BIN:+$here/broker.sh} rounds=${ROUNDS:-7}
  local -x SEED=${SEED:-$RANDOM} FIRST_FAULT=0
  for kinds in kafka,ours,ours ours,ours,ours; do
    "$cache/python/bin/python" "$here/cluster.py" "$scratch/cluster-${kinds//,/-}" "$rounds" "$here/kafka.sh" "${ours:-$here/kafka.sh}" "$kinds" kafka &
    pids+=($!)
    FIRST_FAULT=$rounds
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

# Millstream's controllers. The scenarios mostly wait, so three lists of them run at once.
quorum() {
  local python=$cache/python/bin/python pids=() status=0 pid
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip quorum: it tests Millstream's controllers"; return; }
  scenarios() {
    local scenario status=0
    for scenario in "$@"; do "$python" "$here/quorum.py" "$scratch/quorum-$scenario" "$here/kafka.sh" "$here/broker.sh" "$scenario" || status=1; done
    return $status
  }
  "$python" "$here/cluster.py" "$scratch/cluster-own" "${ROUNDS:-14}" "$here/kafka.sh" "$here/broker.sh" ours,ours,ours ours &
  pids+=($!)
  scenarios combined stretched &
  pids+=($!)
  scenarios takeover &
  pids+=($!)
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

# The scenarios mostly wait, so they run at once.
upgrade() {
  local scenario pids=() status=0 pid
  [ -n "${MILLSTREAM_BIN:-}" ] && [ -n "${RELEASED_BIN:-}" ] || { echo "skip upgrade: it needs MILLSTREAM_BIN and RELEASED_BIN"; return; }
  for scenario in combined separate; do
    SUITE_SECONDS=${SUITE_SECONDS:-900} limited "$cache/python/bin/python" "$here/upgrade.py" "$scratch/upgrade-$scenario" "$here/kafka.sh" "$here/broker.sh" "$scenario" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

# The scenarios mostly wait, so they run at once.
tiering() {
  local scenarios=(swap followers) scenario pids=() status=0 pid
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip tiering: it tests Millstream's remote segments"; return; }
  if [ -x "$weed" ]; then scenarios+=(s3); else echo "skip tiering: s3: $(tail -3 "$scratch/seaweedfs" | tr '\n' ' ')"; fi
  for scenario in "${scenarios[@]}"; do
    limited "$cache/python/bin/python" "$here/tiering.py" "$scratch/tiering-$scenario" "$scenario" "$weed" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

released() {
  [ -n "${MILLSTREAM_BIN:-}" ] && [ -n "${RELEASED_BIN:-}" ] || { echo "skip released: it needs MILLSTREAM_BIN and RELEASED_BIN"; return; }
  limited "$cache/python/bin/python" "$here/released.py" "$scratch/released"
}

mirror() {
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip mirror: it runs between Millstream clusters"; return; }
  limited "$cache/python/bin/python" "$here/mirror.py" "$scratch/mirror" "$here/kafka.sh" "$here/broker.sh"
}

schemas() {
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip schemas: Apache Kafka has no schema registry"; return; }
  NODE_PATH=$cache/node/node_modules limited "$cache/python/bin/python" "$here/schemas.py" "$scratch/schemas" "$here/broker.sh" \
    "kafkajs=node '$here/node/schemas.js'" "franz-go='$cache/franz-go' schemas"
}

# Node 3's ports are in the ephemeral range, where a client connection can hold one until a minute after it has
# closed. Where that is allowed, the suite therefore gets a network namespace in which they are reserved.
disk_replacement() {
  local reserve='ip link set lo up && echo 39092-39093 > /proc/sys/net/ipv4/ip_local_reserved_ports && exec "$@"'
  local isolated=(unshare --net sh -c "$reserve" sh)
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip disk-replacement: it runs deploy/cluster.sh"; return; }
  "${isolated[@]}" true 2> /dev/null || isolated=()
  limited "${isolated[@]}" "$here/disk_replacement.sh" "$scratch/replaced" "$here/kafka.sh" run ExactlyOnce
}

healing() {
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip healing: Apache Kafka does not repair damaged files"; return; }
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} --set cores=2 --set commit_log_bytes=8388608" \
    limited "$cache/python/bin/python" "$here/healing.py" "$scratch/healing" "$here/kafka.sh" "$here/broker.sh"
}

# Runs as root in its own namespaces, so that its mounts and processes always end with it. Skipped where
# namespaces are not allowed, as in some containers.
machine() {
  local isolated=(unshare --mount --propagation private --pid --fork --kill-child --mount-proc) why
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip machine: Apache Kafka gives none of these guarantees"; return; }
  why=$("${isolated[@]}" true 2>&1) || { echo "skip machine: $why"; return 0; }
  # One of its brokers runs as an unprivileged user.
  chmod a+x "$scratch"
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} --set cores=1 --set commit_log_bytes=8388608 --set reserve_bytes=1048576" \
    exec timeout -k 5 "${SUITE_SECONDS:-600}" "${isolated[@]}" "$cache/python/bin/python" "$here/machine.py" "$scratch/machine" "$("$here/free_port.sh")" "$here/broker.sh" start
}

# Creates a second CA and three certificates for alice: a valid one, an expired one and a server-only one.
create_certificates() {
  local new=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes) kind name days use
  openssl req -x509 "${new[@]}" -subj /CN=second -keyout second.key -out second.pem && cat ca.pem second.pem > trusted.pem || return 1
  for kind in 'current 1 client' 'expired -1 client' 'serving 1 server'; do
    read -r name days use <<< "$kind"
    openssl req "${new[@]}" -subj /CN=alice -keyout "$name.pem" -out request &&
      openssl x509 -req -in request -CA second.pem -CAkey second.key -days "$days" -extfile <(echo "extendedKeyUsage=${use}Auth") >> "$name.pem" || return 1
  done
}

# Connects every client with every security mechanism. The broker and the identity provider stop when the
# suite's subshell exits.
secure() {
  local keys=$scratch/keys port tls plain provider status=0 listeners controller= client mechanism token
  local classes=org.apache.kafka.common.security bearer=listener.name.sasl_ssl.oauthbearer.sasl
  port=$("$here/free_port.sh") tls=$("$here/free_port.sh") plain=$("$here/free_port.sh") provider=http://127.0.0.1:$("$here/free_port.sh")
  cp -r "$here/../fixtures/tls" "$keys" && (cd "$keys" && create_certificates) || return 1
  pid=
  read -r token < <(exec node "$here/node/issuer.js" "${provider##*:}") || return 1
  trap "kill $!; stop" EXIT
  listeners=PLAINTEXT://127.0.0.1:$port,SSL://127.0.0.1:$tls,SASL_SSL://127.0.0.1:$((tls + 1)),SASL_PLAINTEXT://127.0.0.1:$plain,ANYBODY://127.0.0.1:$((plain + 1))
  [ -n "${MILLSTREAM_BIN:-}" ] || controller=,CONTROLLER://127.0.0.1:$((port + 1))
  pid=$(JDK_JAVA_OPTIONS=-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls=$provider/keys start "$scratch/secure" "$port" {,advertised.}"listeners=$listeners$controller" \
    listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,SSL:SSL,ANYBODY:SSL,SASL_SSL:SASL_SSL,SASL_PLAINTEXT:SASL_PLAINTEXT \
    ssl.keystore.type=PEM "ssl.keystore.location=$keys/server.pem" ssl.truststore.type=PEM "ssl.truststore.location=$keys/trusted.pem" \
    ssl.client.auth=required listener.name.anybody.ssl.client.auth=none 'ssl.principal.mapping.rules=RULE:^.*CN=([a-z]*).*$/$1/' \
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512 listener.name.sasl_ssl.sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512,OAUTHBEARER \
    listener.name.sasl_{ssl,plaintext}.plain.sasl.jaas.config="$classes.plain.PlainLoginModule required user_alice=\"secret\" user_eve=\"secret\";" \
    listener.name.sasl_{ssl,plaintext}.scram-sha-{256,512}.sasl.jaas.config="$classes.scram.ScramLoginModule required;" \
    "$bearer.jaas.config=$classes.oauthbearer.OAuthBearerLoginModule required;" "$bearer.server.callback.handler.class=$classes.oauthbearer.OAuthBearerValidatorCallbackHandler" \
    sasl.oauthbearer.{jwks.endpoint.url="$provider/keys",expected.issuer=interop,expected.audience=kafka} \
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer 'super.users=User:ANONYMOUS;User:alice') || return 1
  # Kafka accepts only one credential per user in a request.
  while read -r client mechanism; do
    "$here/kafka.sh" tool org.apache.kafka.tools.ConfigCommand --bootstrap-server "127.0.0.1:$port" --alter --entity-type users --entity-name "$client" \
      --add-config "$mechanism=[password=secret]" > /dev/null < /dev/null || return 1
  done <<< $'alice SCRAM-SHA-256\nalice SCRAM-SHA-512\neve SCRAM-SHA-512'
  export SASL_USER=alice PASSWORD=secret CA=$keys/ca.pem TOKEN=$token TOKEN_URL=$provider/token
  limited "$here/secure.sh" "$tls" "$((tls + 1))" "$plain" "$keys" || status=1
  for client in confluent kafka-python aiokafka kafkajs franz-go java; do
    AUTH_LABEL=TLS SECURITY=SSL run_client "$client" $((plain + 1)) || status=1
    AUTH_LABEL='mutual TLS' SECURITY=SSL CERTIFICATE=$keys/alice.pem run_client "$client" "$tls" || status=1
    for mechanism in PLAIN SCRAM-SHA-256 SCRAM-SHA-512 OAUTHBEARER; do AUTH_LABEL=$mechanism SECURITY=SASL_SSL MECHANISM=$mechanism run_client "$client" $((tls + 1)) || status=1; done
  done
  # One client runs its complete suite over SASL_SSL.
  SECURITY=SASL_SSL MECHANISM=SCRAM-SHA-256 run_client franz-go $((tls + 1)) || status=1
  return $status
}

sequence_gaps() {
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip sequence-gaps: Apache Kafka lets a batch overtake a refused one"; return; }
  NODE_PATH=$cache/node/node_modules limited "$cache/python/bin/python" "$here/sequence_gaps.py" "$scratch/sequence-gaps" "$cache/franz-go" "$cache/sarama"
}

failover() {
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip failover: it tests Millstream's own timing"; return; }
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} --set cores=2 --set commit_log_bytes=8388608" \
    limited "$cache/python/bin/python" "$here/failover.py" "$scratch/failover" "$here/kafka.sh" "$here/broker.sh" "$cache/franz-go"
}

# The published measurements at their smallest, so that they stay repeatable. No time is checked.
cluster_times() {
  local measurement
  [ -n "${MILLSTREAM_BIN:-}" ] && [ -n "${BENCH_BIN:-}" ] || { echo "skip cluster-times: it needs MILLSTREAM_BIN and BENCH_BIN"; return; }
  for measurement in 'failover 1' 'catch-up 0.01' 'scale 30' 'steady 3'; do
    MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} --set cores=1 --set commit_log_bytes=8388608" JVM_OPTIONS= \
      limited "$cache/python/bin/python" "$here/cluster_times.py" "$scratch/cluster-times" "$here/kafka.sh" "$here/broker.sh" $measurement ours || return
    echo "ok cluster-times: $measurement"
  done
  for measurement in election rolling freeze first-writes coordinators; do
    MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} --set cores=1 --set commit_log_bytes=8388608" RATE=30 \
      limited "$cache/python/bin/python" "$here/leader_times.py" "$scratch/leader-times-$measurement" "$here/kafka.sh" "$here/broker.sh" $measurement 3 || return
    echo "ok cluster-times: $measurement"
  done
}

# run_client CLIENT PORT
run_client() { if [ "$1" = java ]; then jvm Interop "127.0.0.1:$2"; else BOOTSTRAP=127.0.0.1:$2 run "$1"; fi; }

# groups CLIENT COMMAND ...    Tests consumer groups whose members COMMAND starts.
groups() {
  local client=$1
  shift
  limited "$cache/python/bin/python" "$here/python/groups.py" "$client" "$BOOTSTRAP" "$@"
}

# Runs a class of java/ in a small JVM that starts quickly.
jvm() { limited "$here/kafka.sh" run "$@"; }

# Terminates a suite that hangs.
limited() { timeout -k 5 "${SUITE_SECONDS:-600}" "$@"; }

run() {
  case $1 in
    kcat) limited "$here/kcat.sh" "$BOOTSTRAP" ;;
    confluent) limited "$cache/python/bin/python" "$here/python/confluent.py" "$BOOTSTRAP" ;;
    kafka-python) limited "$cache/python/bin/python" "$here/python/kafka_python.py" "$BOOTSTRAP" ;;
    aiokafka) limited "$cache/python/bin/python" "$here/python/aio.py" "$BOOTSTRAP" ;;
    kafkajs) NODE_PATH=$cache/node/node_modules limited node "$here/node/kafkajs.js" "$BOOTSTRAP" ;;
    platformatic) NODE_PATH=$cache/node/node_modules limited node "$here/node/platformatic.js" "$BOOTSTRAP" ;;
    java) HEAP=512m jvm Interop "$BOOTSTRAP" ;;
    franz-go) limited "$cache/franz-go" "$BOOTSTRAP" ;;
    tools) limited "$here/tools.sh" "$BOOTSTRAP" ;;
    groups-java) jvm Groups "$BOOTSTRAP" ;;
    groups-confluent | groups-kafka-python | groups-aiokafka) groups "${1#groups-}" "$cache/python/bin/python" "$here/python/member.py" "${1#groups-}" ;;
    groups-kafkajs) NODE_PATH=$cache/node/node_modules groups kafkajs node "$here/node/member.js" ;;
    groups-franz-go) groups franz-go "$cache/franz-go" member ;;
    groups-kcat) limited "$here/kcat_groups.sh" "$BOOTSTRAP" ;;
    groups-tools) jvm GroupTools "$BOOTSTRAP" ;;
    streams) jvm Streams "$BOOTSTRAP" ;;
    streams-groups) jvm StreamsGroups "$BOOTSTRAP" ;;
    transactions) jvm Transactions "$BOOTSTRAP" ;;
    exactly-once) exactly_once ;;
    transform) transform ;;
    connect) mkdir "$scratch/connect" && limited "$cache/python/bin/python" "$here/python/connect.py" "$BOOTSTRAP" "$("$here/kafka.sh" jars)" "$scratch/connect" ;;
    shares) shares ;;
    chaos) chaos ;;
    dump-log) dump_log ;;
    telemetry) telemetry ;;
    kerberos) if [ -n "${MILLSTREAM_BIN:-}" ]; then limited "$here/kerberos.sh"; else echo "skip kerberos: it reads Millstream's log"; fi ;;
    kill-nine) kill_nine ;;
    sequence-gaps) sequence_gaps ;;
    swap) swap ;;
    tiering) tiering ;;
    cluster) cluster ;;
    cluster-times) cluster_times ;;
    quorum) quorum ;;
    failover) failover ;;
    upgrade) upgrade ;;
    released) released ;;
    mirror) mirror ;;
    schemas) schemas ;;
    disk-replacement) disk_replacement ;;
    healing) healing ;;
    machine) machine ;;
    secure) secure ;;
    *) echo "unknown suite: $1"; return 1 ;;
  esac
}

# Prints a line of this script's own, and records it for the final count.
record() { echo "$*" | tee -a "$scratch/results"; }

# Runs a suite, then prints its output in one piece.
run_suite() {
  local suite=$1 output=$scratch/$1.out started=$SECONDS status
  # In the background, so that a signal is handled at once.
  run "$suite" > "$output" 2> "$scratch/$suite.errors" &
  wait $!
  status=$?
  [ "${REQUIRE:-}" != 1 ] || sed -i 's/^skip /FAIL skipped /' "$output"
  if [ "$status" != 0 ] && ! grep -q '^FAIL ' "$output"; then
    echo "FAIL $suite: exit status $status: $(tail -c 600 "$scratch/$suite.errors" | tr '\n' ' ')" >> "$output"
  fi
  echo "time $suite: $((SECONDS - started)) s" >> "$output"
  tee -a "$scratch/results" < "$output"
}

shared=() standalone=() skipped=0 started=$SECONDS
: > "$scratch/results"
for suite in "${suites[@]}"; do
  if ! why=$(needs "$suite" 2>&1); then
    if [ "${REQUIRE:-}" = 1 ]; then record "FAIL $suite: $why"; else skipped=$((skipped + 1)); echo "skip $suite: $why"; fi
  elif [[ " ${standalone_suites[*]} " == *" $suite "* ]]; then standalone+=("$suite")
  else shared+=("$suite")
  fi
done
echo "time installing clients: $((SECONDS - started)) s"
[ $mode != install ] || { [ ! -s "$scratch/results" ]; exit; }

if [ ${#shared[@]} != 0 ] && [ -z "${BOOTSTRAP:-}" ]; then
  port=$("$here/free_port.sh")
  pid=$(start "$scratch/broker" "$port") || { record "FAIL the shared broker failed to start"; shared=(); }
  BOOTSTRAP=127.0.0.1:$port
fi
for suite in "${shared[@]}" "${standalone[@]}"; do run_suite "$suite"; done

if [ -n "$pid" ] && ! kill -0 "$pid" 2> /dev/null; then
  record "FAIL the shared broker died: $(tail -3 "$scratch/broker/server.log" | tr '\n' ' ')"
fi
passed=$(grep -ac '^ok ' "$scratch/results") failed=$(grep -ac '^FAIL ' "$scratch/results")
[ "$failed" = 0 ] || [ ! -f "$scratch/broker/server.log" ] || tail -5 "$scratch/broker/server.log"
[ "$skipped" = 0 ] || echo "$skipped suites skipped"
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
