#!/usr/bin/env bash
# Real clients against a broker.   run.sh [suite ...]     the suites are listed below; groups-* are consumer groups
#
# BOOTSTRAP      a running broker to test; otherwise MILLSTREAM_BIN is started. With neither, Apache Kafka is: that proves the suites.
#                kill-nine, exactly-once, transform, chaos, swap, cluster, secure and dump-log start their own broker, so they need MILLSTREAM_BIN (or prove themselves on Kafka), and so do disk-replacement, machine, telemetry and kerberos.
# ROUNDS         how often kill-nine, exactly-once, transform and chaos kill brokers; how much happens to those of cluster
# SEED           what they choose by
# REQUIRE=1      a suite whose client cannot be had here is a failure, not skipped
# INTEROP_CACHE  where clients are kept between runs (target/interop); everything is pinned and comes from the languages' own registries
#
# One line a check, `N passed, M failed` at the end.
set -u
here=$(cd "$(dirname "$0")" && pwd)
cache=${INTEROP_CACHE:-$here/../../../target/interop}
mkdir -p "$cache" && cache=$(cd "$cache" && pwd)
export INTEROP_CACHE=$cache PYTHONDONTWRITEBYTECODE=1
scratch=$(mktemp -d)
pid=
suites=("$@")
[ $# -gt 0 ] || suites=(kcat confluent kafka-python aiokafka kafkajs platformatic java franz-go tools
  groups-java groups-confluent groups-kafka-python groups-aiokafka groups-kafkajs groups-franz-go groups-kcat groups-tools
  streams transactions connect telemetry kerberos exactly-once transform kill-nine chaos swap cluster disk-replacement machine secure dump-log)

# Nobody waits for groups to form, and members of the new protocol are soon missed.
quick=(group.initial.rebalance.delay.ms=0 group.consumer.{min.,}heartbeat.interval.ms=500 group.consumer.min.session.timeout.ms=6000 group.consumer.session.timeout.ms=10000 group.consumer.regex.refresh.interval.ms=10000)
[[ " ${suites[*]} " =~ " "(groups-|platformatic|streams|transactions|connect|chaos|exactly-once|transform) ]] || quick=()

start() {
  if [ -n "${MILLSTREAM_BIN:-}" ]; then "$here/broker.sh" start "$@" "${quick[@]}"; else "$here/kafka.sh" start "$@" "${quick[@]}"; fi
}

stop() {
  [ -n "$pid" ] || return
  kill "$pid" 2> /dev/null
  for _ in $(seq 300); do kill -0 "$pid" 2> /dev/null || break; sleep 0.1; done
  pid=
}

# Suites under way do not hear Ctrl-C.
end() {
  local suite
  for suite in "${running[@]}"; do kill "${suite##*:}" 2> /dev/null && wait "${suite##*:}"; done
  stop
  rm -rf "$scratch"
}
trap end EXIT

# Each has_* makes a client available, or says why it cannot.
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
  (cd "$here/go" && GOFLAGS=-mod=readonly go build -o "$cache/franz-go" .) > "$scratch/go" 2>&1 || { tail -3 "$scratch/go"; return 1; }
}

has_java() {
  command -v java > /dev/null || { echo "no java"; return 1; }
  [ -n "${KAFKA_LIB:-}" ] || command -v mvn > /dev/null || { echo "no mvn"; return 1; }
  "$here/kafka.sh" jars > "$scratch/jars" 2> "$scratch/mvn" || { tail -3 "$scratch/mvn"; return 1; }
}

# A program of java/, compiled before anything runs.
has_class() { has_java && { "$here/kafka.sh" classes "$1" > "$scratch/javac" 2>&1 || { tail -3 "$scratch/javac"; return 1; }; }; }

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
    java | tools | dump-log) has_java ;;
    groups-java) has_class Groups ;;
    groups-tools) has_class GroupTools ;;
    streams) has_class Streams ;;
    transactions) has_class Transactions ;;
    exactly-once | disk-replacement) has_class ExactlyOnce ;;
    transform) has_class Transform && has_go && has_python ;;
    connect | telemetry) has_java && has_python ;;
    kill-nine | chaos | machine) has_python ;;
    swap | cluster) has_python && has_java ;;
    secure) has_kcat && has_python && has_node && has_go && has_class Interop ;;
  esac
}

# Enough written for indexes to have entries, with every codec, then a stop and a look at the files.
dump_log() {
  local folder=$scratch/dumped pid port
  port=$("$here/free_port.sh")
  pid=$(start "$folder" "$port") || return 1
  "$here/kafka.sh" tool org.apache.kafka.tools.TopicCommand --create --topic filled --partitions 3 --config segment.bytes=4000000 --bootstrap-server "127.0.0.1:$port" > /dev/null || return 1
  local codec
  for codec in none gzip snappy lz4 zstd; do
    "$here/kafka.sh" tool org.apache.kafka.tools.ProducerPerformance --topic filled --num-records 20000 --record-size 300 --throughput -1 \
      --producer-props "bootstrap.servers=127.0.0.1:$port" compression.type=$codec > /dev/null || return 1
  done
  stop
  "$here/dump_log.sh" "$folder/data"
}

# Apache Kafka would need a plug-in that shows what clients push.
telemetry() {
  local folder=$scratch/telemetry port pid status=0
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip telemetry: Apache Kafka shows no clients' metrics"; return; }
  port=$("$here/free_port.sh")
  pid=$("$here/broker.sh" start "$folder" "$port" http_listen=127.0.0.1:0) || return 1
  limited "$here/telemetry.sh" "127.0.0.1:$port" "$(sed -n 's|^  metrics   http://\(.*\)/metrics$|\1|p' "$folder/server.log")" "$cache/python/bin/python" || status=1
  stop
  return $status
}

# How a broker is started again and again, in `command`; Kafka's folder has to be made before.
restarts() {
  command=("$here/broker.sh" start)
  [ -z "${MILLSTREAM_BIN:-}" ] || return 0
  command=("$here/kafka.sh" resume)
  pid=$(start "$1" "$2") && stop
}

chaos() {
  local command pid= port
  port=$("$here/free_port.sh")
  restarts "$scratch/chaos" "$port"
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} ${quick[*]/#/--set }" "$cache/python/bin/python" "$here/chaos.py" "$scratch/chaos" "$port" "${ROUNDS:-5}" \
    "$cache/python/bin/python" "$here/python/member.py" confluent -- "${command[@]}" || return 1
  if [ -n "${MILLSTREAM_BIN:-}" ] && has_java > /dev/null; then COMPACTED=__consumer_offsets "$here/dump_log.sh" "$scratch/chaos/data"; fi
}

kill_nine() {
  local command pid= port
  port=$("$here/free_port.sh")
  restarts "$scratch/killed" "$port"
  "$cache/python/bin/python" "$here/kill_nine.py" "$scratch/killed" "$port" "${ROUNDS:-5}" "${command[@]}" || return 1
  # What the kills left behind is read once more by Kafka's own tool, after the clean stop at the end.
  if [ -n "${MILLSTREAM_BIN:-}" ] && has_java > /dev/null; then "$here/dump_log.sh" "$scratch/killed/data"; fi
}

# A program that counts words, and a broker that is killed meanwhile.
exactly_once() {
  local command pid= port program status round
  port=$("$here/free_port.sh")
  restarts "$scratch/exact" "$port"
  command+=("$scratch/exact" "$port")
  [ -z "${MILLSTREAM_BIN:-}" ] || command+=("${quick[@]}")
  pid=$("${command[@]}") || return 1
  jvm ExactlyOnce "127.0.0.1:$port" "$scratch/exact-over" &
  program=$!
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

# Three clients copy in transactions, and the broker is killed under all of them.
transform() {
  local command pid= port
  port=$("$here/free_port.sh")
  restarts "$scratch/transform" "$port"
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} ${quick[*]/#/--set }" SUITE_SECONDS=${SUITE_SECONDS:-600} limited "$cache/python/bin/python" "$here/transform.py" "$scratch/transform" "$port" "${ROUNDS:-50}" \
    "java=java -Xmx256m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp '$("$here/kafka.sh" classes Transform)' Transform" \
    "franz-go=$cache/franz-go transform" "kafka-python=$cache/python/bin/python $here/python/transformer.py" -- "${command[@]}"
}

# On one disk, on two, and on data formatted for an old version, at once: most of it is waiting.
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

# With Apache Kafka's controllers: brokers of both makes together, and ours alone, at once. Without a binary to test Kafka's have to do.
cluster() {
  local makes pids=() status=0 ours=${MILLSTREAM_BIN:+$here/broker.sh}
  for makes in kafka,ours,ours ours,ours,ours; do
    "$cache/python/bin/python" "$here/cluster.py" "$scratch/cluster-${makes//,/-}" "${ROUNDS:-14}" "$here/kafka.sh" "${ours:-$here/kafka.sh}" "$makes" &
    pids+=($!)
  done
  for pid in "${pids[@]}"; do wait "$pid" || status=1; done
  return $status
}

disk_replacement() {
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip disk-replacement: it runs deploy/cluster.sh"; return; }
  SUITE_SECONDS=${SUITE_SECONDS:-450} limited "$here/disk_replacement.sh" "$scratch/replaced" \
    java -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$("$here/kafka.sh" classes ExactlyOnce)" ExactlyOnce
}

# As root in namespaces of its own: what it mounts and starts is gone when it ends, however it ends. A machine that does not allow that, as
# a container may not, is no failure.
machine() {
  local apart=(unshare --mount --propagation private --pid --fork --kill-child --mount-proc) why
  [ -n "${MILLSTREAM_BIN:-}" ] || { echo "skip machine: Apache Kafka keeps none of these promises"; return; }
  why=$("${apart[@]}" true 2>&1) || { echo "skip machine: $why"; return 0; }
  # One of its brokers is an ordinary user's.
  chmod a+x "$scratch"
  MILLSTREAM_ARGS="${MILLSTREAM_ARGS:-} --set cores=1 --set commit_log_bytes=8388608 --set reserve_bytes=1048576" \
    exec timeout -k 5 "${SUITE_SECONDS:-300}" "${apart[@]}" "$cache/python/bin/python" "$here/machine.py" "$scratch/machine" "$("$here/free_port.sh")" "$here/broker.sh" start
}

# A second authority, and certificates of alice from it: one that holds, one that has expired, one for servers only.
certify() {
  local new=(-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes) kind name days use
  openssl req -x509 "${new[@]}" -subj /CN=second -keyout second.key -out second.pem && cat ca.pem second.pem > trusted.pem || return 1
  for kind in 'current 1 client' 'expired -1 client' 'serving 1 server'; do
    read -r name days use <<< "$kind"
    openssl req "${new[@]}" -subj /CN=alice -keyout "$name.pem" -out request &&
      openssl x509 -req -in request -CA second.pem -CAkey second.key -days "$days" -extfile <(echo "extendedKeyUsage=${use}Auth") >> "$name.pem" || return 1
  done
}

# Each client comes in each way. It runs in a shell of its own, whose end is that of broker and identity provider.
secure() {
  local keys=$scratch/keys port tls plain provider status=0 listeners controller= client way token
  local classes=org.apache.kafka.common.security bearer=listener.name.sasl_ssl.oauthbearer.sasl
  port=$("$here/free_port.sh") tls=$("$here/free_port.sh") plain=$("$here/free_port.sh") provider=http://127.0.0.1:$("$here/free_port.sh")
  cp -r "$here/../fixtures/tls" "$keys" && (cd "$keys" && certify) || return 1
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
  # Kafka takes one password of a user at a time.
  while read -r client way; do
    "$here/kafka.sh" tool org.apache.kafka.tools.ConfigCommand --bootstrap-server "127.0.0.1:$port" --alter --entity-type users --entity-name "$client" \
      --add-config "$way=[password=secret]" > /dev/null < /dev/null || return 1
  done <<< $'alice SCRAM-SHA-256\nalice SCRAM-SHA-512\neve SCRAM-SHA-512'
  export LOGIN_NAME=alice PASSWORD=secret CA=$keys/ca.pem TOKEN=$token TOKEN_URL=$provider/token
  limited "$here/secure.sh" "$tls" "$((tls + 1))" "$plain" "$keys" || status=1
  for client in confluent kafka-python aiokafka kafkajs franz-go java; do
    WAY=TLS SECURITY=SSL come "$client" $((plain + 1)) || status=1
    WAY='mutual TLS' SECURITY=SSL CERTIFICATE=$keys/alice.pem come "$client" "$tls" || status=1
    for way in PLAIN SCRAM-SHA-256 SCRAM-SHA-512 OAUTHBEARER; do WAY=$way SECURITY=SASL_SSL MECHANISM=$way come "$client" $((tls + 1)) || status=1; done
  done
  # One does all that it does elsewhere.
  SECURITY=SASL_SSL MECHANISM=SCRAM-SHA-256 come franz-go $((tls + 1)) || status=1
  return $status
}

# come CLIENT PORT
come() { if [ "$1" = java ]; then jvm Interop "127.0.0.1:$2"; else BOOTSTRAP=127.0.0.1:$2 run "$1"; fi; }

# Groups of a client: its members are started by CLIENT's command.
groups() {
  local client=$1
  shift
  limited "$cache/python/bin/python" "$here/python/groups.py" "$client" "$BOOTSTRAP" "$@"
}

# The JVM of a suite: it is small and starts fast.
jvm() { limited java -Xmx384m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$("$here/kafka.sh" classes "$1")" "$@"; }

# A suite that hangs is ended.
limited() { timeout -k 5 "${SUITE_SECONDS:-300}" "$@"; }

run() {
  case $1 in
    kcat) limited "$here/kcat.sh" "$BOOTSTRAP" ;;
    confluent) limited "$cache/python/bin/python" "$here/python/confluent.py" "$BOOTSTRAP" ;;
    kafka-python) limited "$cache/python/bin/python" "$here/python/kafka_python.py" "$BOOTSTRAP" ;;
    aiokafka) limited "$cache/python/bin/python" "$here/python/aio.py" "$BOOTSTRAP" ;;
    kafkajs) NODE_PATH=$cache/node/node_modules limited node "$here/node/kafkajs.js" "$BOOTSTRAP" ;;
    platformatic) NODE_PATH=$cache/node/node_modules limited node "$here/node/platformatic.js" "$BOOTSTRAP" ;;
    java) limited java -Xmx512m -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -cp "$("$here/kafka.sh" jars)/*" "$here/java/Interop.java" "$BOOTSTRAP" ;;
    franz-go) limited "$cache/franz-go" "$BOOTSTRAP" ;;
    tools) limited "$here/tools.sh" "$BOOTSTRAP" ;;
    groups-java) jvm Groups "$BOOTSTRAP" ;;
    groups-confluent | groups-kafka-python | groups-aiokafka) groups "${1#groups-}" "$cache/python/bin/python" "$here/python/member.py" "${1#groups-}" ;;
    groups-kafkajs) NODE_PATH=$cache/node/node_modules groups kafkajs node "$here/node/member.js" ;;
    groups-franz-go) groups franz-go "$cache/franz-go" member ;;
    groups-kcat) limited "$here/kcat_groups.sh" "$BOOTSTRAP" ;;
    groups-tools) jvm GroupTools "$BOOTSTRAP" ;;
    streams) jvm Streams "$BOOTSTRAP" ;;
    transactions) jvm Transactions "$BOOTSTRAP" ;;
    exactly-once) exactly_once ;;
    transform) transform ;;
    # The newest version that the file connectors are published with.
    connect) mkdir "$scratch/connect" && limited "$cache/python/bin/python" "$here/python/connect.py" "$BOOTSTRAP" "$(KAFKA_VERSION=4.3.1 "$here/kafka.sh" jars)" "$scratch/connect" ;;
    chaos) chaos ;;
    dump-log) dump_log ;;
    telemetry) telemetry ;;
    kerberos) if [ -n "${MILLSTREAM_BIN:-}" ]; then limited "$here/kerberos.sh"; else echo "skip kerberos: it looks into our log"; fi ;;
    kill-nine) kill_nine ;;
    swap) swap ;;
    cluster) cluster ;;
    disk-replacement) disk_replacement ;;
    machine) machine ;;
    secure) secure ;;
    *) echo "unknown suite: $1"; return 1 ;;
  esac
}

passed=0 failed=0 skipped=0 running=()
fail() { failed=$((failed + 1)); echo "FAIL $*"; }

# Suites are begun one after the other; those of groups, whose members wait most of their time, up to three beside each other.
begin() {
  run "$1" > "$scratch/$1.said" 2> "$scratch/$1.errors" &
  running+=("$1:$!")
}

# The suite that was begun first comes to its end, and is counted.
finish() {
  local suite=${running[0]%:*} status bad
  wait "${running[0]##*:}"
  status=$?
  running=("${running[@]:1}")
  cat "$scratch/$suite.said"
  passed=$((passed + $(grep -c '^ok ' "$scratch/$suite.said")))
  # One that ends badly without naming a check is a failure of its own.
  bad=$(grep -c '^FAIL ' "$scratch/$suite.said")
  failed=$((failed + bad))
  if [ "$status" != 0 ] && [ "$bad" = 0 ]; then fail "$suite: ended with $status: $(tail -c 600 "$scratch/$suite.errors" | tr '\n' ' ')"; fi
}

for suite in "${suites[@]}"; do
  beside=0
  [[ $suite != groups-* ]] || beside=2
  while [ ${#running[@]} -gt $beside ]; do finish; done
  if ! why=$(needs "$suite" 2>&1); then
    if [ "${REQUIRE:-}" = 1 ]; then fail "$suite: $why"; else skipped=$((skipped + 1)); echo "skip $suite: $why"; fi
    continue
  fi
  if [ -z "${BOOTSTRAP:-}" ] && [[ ! $suite =~ ^(dump-log|kill-nine|exactly-once|transform|chaos|swap|cluster|disk-replacement|machine|secure|telemetry|kerberos)$ ]]; then
    port=$("$here/free_port.sh")
    pid=$(start "$scratch/broker" "$port") || { fail "the broker does not start"; break; }
    BOOTSTRAP=127.0.0.1:$port
  fi
  begin "$suite"
  [[ $suite == groups-* ]] || finish
done
while [ ${#running[@]} -gt 0 ]; do finish; done
if [ -n "$pid" ] && ! kill -0 "$pid" 2> /dev/null; then fail "the broker died: $(tail -3 "$scratch/broker/server.log" | tr '\n' ' ')"; fi
[ "$failed" = 0 ] || [ ! -f "$scratch/broker/server.log" ] || tail -5 "$scratch/broker/server.log"
[ "$skipped" = 0 ] || echo "$skipped suites skipped"
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
