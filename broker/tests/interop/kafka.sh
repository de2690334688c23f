#!/usr/bin/env bash
# Downloads and runs Apache Kafka for the test suites.
#
#   kafka.sh jars                            downloads the jars once, with Maven, and prints their directory
#   kafka.sh aiven                           the same for Aiven's tiered storage plug-in
#   kafka.sh classes NAME                    compiles java/NAME.java and prints its class path
#   kafka.sh start DIR PORT [key=value ...]  wipes DIR, starts one KRaft node on PORT and PORT+1, and prints
#                                            its pid once it responds
#   kafka.sh resume DIR PORT                 restarts that node after a stop or a kill
#   kafka.sh tool CLASS [argument ...]       runs a main class from the jars
#   kafka.sh run NAME [argument ...]         runs java/NAME.java
#
# KAFKA_VERSION selects the version, KAFKA_LIB names an existing directory of jars, HEAP is the heap size of
# the broker or of `run`, JVM_OPTIONS replaces all JVM options of the broker, and METADATA_VERSION is the
# version that `start` formats with (by default the newest).
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
version=${KAFKA_VERSION:-4.4.0}
cache=${INTEROP_CACHE:-$here/../../../target/interop}
lib=${KAFKA_LIB:-$cache/kafka-$version}
# The suites start hundreds of short-lived JVMs. A missing or outdated class archive is ignored.
short_lived=(-XX:+UseSerialGC -XX:TieredStopAtLevel=1)
# Kafka's codecs and RocksDB load native code, and some libraries use sun.misc.Unsafe. Java would warn of both.
permitted=(--enable-native-access=ALL-UNNAMED --sun-misc-unsafe-memory-access=allow)
quick=("${short_lived[@]}" "${permitted[@]}" "-XX:SharedArchiveFile=$lib/classes.jsa" -Xlog:disable)
export MAVEN_OPTS=${MAVEN_OPTS:-${short_lived[*]}}

jars() {
  # The POM is kept with the jars, so that a changed one triggers a new download.
  if [ -z "${KAFKA_LIB:-}" ] && ! cmp -s "$here/kafka.xml" "$lib/pom.xml"; then
    mkdir -p "$lib.part"
    cp "$here/kafka.xml" "$lib.part/pom.xml"
    mvn -q -B -f "$lib.part/pom.xml" -Dkafka.version=$version dependency:copy-dependencies -DoutputDirectory="$lib.part" >&2
    # Keep only the no-op slf4j binding.
    rm -f "$lib.part"/logback* "$lib.part"/log4j-slf4j*
    rm -rf "$lib" && mv "$lib.part" "$lib"
  fi
  (cd "$lib" && pwd)
}

aiven() {
  local dir=$cache/aiven
  if ! diff -r "$here/aiven" "$dir/source" > /dev/null 2>&1; then
    rm -rf "$dir" && mkdir -p "$dir" && cp "$here/aiven/pom.xml" "$dir/"
    mvn -q -B -f "$dir/pom.xml" dependency:copy-dependencies -DexcludeGroupIds=org.slf4j,org.apache.kafka -DoutputDirectory="$dir" >&2
    javac "${short_lived[@]/#/-J}" -d "$dir/classes" "$here"/aiven/*.java >&2
    jar cf "$dir/moved-classes.jar" -C "$dir/classes" .
    cp -r "$here/aiven" "$dir/source"
  fi
  (cd "$dir" && pwd)
}

# Archives the classes that a broker, a tool and the clients load, which saves over a third of a JVM's startup CPU time.
archive_classes() (
  [ -z "${KAFKA_LIB:-}" ] || exit 0
  # An update of Java, or a change to a jar or its modification time, invalidates the archive.
  ! java -Xshare:on "${quick[@]}" -cp "$lib/*" -version || exit 0
  dir=$(mktemp -d "$lib/archive.XXXXXX") port=$("$here/free_port.sh") pid=
  trap '[ -z "$pid" ] || kill -9 "$pid"; rm -rf "$dir"' EXIT
  pid=$(JVM_OPTIONS="-Xmx512m ${short_lived[*]} -XX:DumpLoadedClassList=$dir/broker" start "$dir/node" "$port")
  list_classes() {
    timeout 120 java "${short_lived[@]}" "-XX:DumpLoadedClassList=$dir/$1.list" -cp "$lib/*" "org.apache.kafka.tools.$1" \
      --topic first --bootstrap-server "127.0.0.1:$port" "${@:2}"
  }
  list_classes TopicCommand --create
  list_classes VerifiableProducer --max-messages 1
  list_classes consumer.ConsoleConsumer --from-beginning --max-messages 1
  # Newer JVMs number the classes of each list.
  sed 's/ id: [0-9]*$//' "$dir/broker" "$dir"/*.list | awk '!seen[$0]++' > "$dir/all"
  java -Xshare:dump "${permitted[@]}" "-XX:SharedClassListFile=$dir/all" "-XX:SharedArchiveFile=$dir/classes.jsa" -cp "$lib/*" &&
    mv -f "$dir/classes.jsa" "$lib/"
)

classes() {
  local classes_dir=$cache/classes-$version
  if [ ! -f "$classes_dir/$1.class" ] || [ -n "$(find "$here/java" -newer "$classes_dir/$1.class" -name '*.java')" ]; then
    javac "${short_lived[@]/#/-J}" -proc:none -d "$classes_dir" -cp "$lib/*" -sourcepath "$here/java" "$here/java/$1.java" >&2
  fi
  # The class archive applies only if the jars come first.
  echo "$lib/*:$classes_dir"
}

start() {
  local dir=$1 port=$2 id properties voters=bootstrap.servers=127.0.0.1 format=(--standalone)
  shift 2
  # Old metadata versions support only a static quorum.
  [ -z "${METADATA_VERSION:-}" ] || { voters=voters=1@127.0.0.1 format=(--release-version "$METADATA_VERSION"); }
  rm -rf "$dir" && mkdir -p "$dir"
  properties=$dir/server.properties
  cat > "$properties" <<PROPERTIES
process.roles=broker,controller
node.id=1
controller.quorum.$voters:$((port + 1))
listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1))
advertised.listeners=PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$((port + 1))
controller.listener.names=CONTROLLER
listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT
log.dirs=$dir/data
offsets.topic.replication.factor=1
transaction.state.log.replication.factor=1
transaction.state.log.min.isr=1
share.coordinator.state.topic.replication.factor=1
share.coordinator.state.topic.min.isr=1
group.initial.rebalance.delay.ms=0
PROPERTIES
  printf '%s\n' "$@" >> "$properties"
  # A random UUID in Kafka's notation. The fixed first byte keeps it from starting with a dash.
  id=$({ printf k; head -c 15 /dev/urandom; } | base64 | tr '+/' '_-' | tr -d =)
  java "${quick[@]}" -cp "$lib/*" kafka.tools.StorageTool format "${format[@]}" -t "$id" -c "$properties" > "$dir/format.log" 2>&1 ||
    { cat "$dir/format.log" >&2; exit 2; }
  resume "$dir" "$port"
}

resume() {
  local dir=$1 port=$2 try
  # A killed broker's socket may stay open briefly.
  for try in $(seq 100); do
    (exec 3<> "/dev/tcp/127.0.0.1/$port") 2> /dev/null || break
    [ "$try" -lt 100 ] || { echo "port $port is taken" >&2; exit 2; }
    sleep 0.1
  done
  # shellcheck disable=SC2086
  nohup java ${JVM_OPTIONS:--Xmx${HEAP:-512m} "${quick[@]}"} -cp "$lib/*" kafka.Kafka "$dir/server.properties" >> "$dir/server.log" 2>&1 < /dev/null &
  local pid=$!
  "$here/wait_for_broker.sh" "127.0.0.1:$port" 110 "$pid" || { kill -9 "$pid" 2> /dev/null || true; tail -20 "$dir/server.log" >&2; exit 2; }
  echo "$pid"
}

command=${1:?jars, aiven, classes, start, resume, tool or run}
shift
lib=$(jars)
case $command in
  jars) archive_classes > /dev/null 2>&1 || true; echo "$lib" ;;
  aiven) aiven ;;
  classes) classes "$1" ;;
  start) start "$@" ;;
  resume) resume "$@" ;;
  tool)
    # ConfigCommand was in another package before 4.4.
    [[ "$version $1" != 4.[0-3].*" org.apache.kafka.tools.ConfigCommand" ]] || set -- kafka.admin.ConfigCommand "${@:2}"
    exec java -Xmx256m "${quick[@]}" -cp "$lib/*" "$@"
    ;;
  # The JVMs that the program starts inherit the variable.
  run) JDK_JAVA_OPTIONS="${JDK_JAVA_OPTIONS:-} ${quick[*]@Q}" exec java "-Xmx${HEAP:-384m}" -cp "$(classes "$1")" "$@" ;;
  *) echo "unknown: $command" >&2; exit 2 ;;
esac
