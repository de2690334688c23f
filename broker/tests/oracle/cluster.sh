#!/usr/bin/env bash
# Brokers 1, 2 ... of one make, with a controller of Apache Kafka.   cluster.sh DIR BROKERS STARTER [key=value ...]
#
# STARTER is kafka.sh or broker.sh of ../interop. Prints the address of broker 1 when all answer. Each node has a folder DIR-NODE, with its `pid`, also if another one failed.
set -euo pipefail
interop=$(cd "$(dirname "$0")/../interop" && pwd)
dir=$1 brokers=$2 starter=$3 settings=("${@:4}")
cluster=b3JhY2xlcy1jbHVzdGVyIQ controller=100 ports=() starts=() status=0

# configure NODE ROLE LISTENER
configure() {
  local port
  # Ports chosen earlier are not in use yet, so they could be chosen again.
  until port=$("$interop/free_port.sh") && [[ " ${ports[*]} " != *" $port "* ]]; do :; done
  ports[$1]=$port
  mkdir -p "$dir-$1/data"
  printf '%s\n' "node.id=$1" "process.roles=$2" {,advertised.}"listeners=$3://127.0.0.1:$port" "log.dirs=$dir-$1/data" "broker.rack=r$1" \
    "controller.quorum.bootstrap.servers=127.0.0.1:${ports[controller]}" controller.listener.names=CONTROLLER \
    listener.security.protocol.map=CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT "${settings[@]}" > "$dir-$1/server.properties"
}

configure $controller controller CONTROLLER
"$interop/kafka.sh" tool kafka.tools.StorageTool format --standalone -t $cluster -c "$dir-$controller/server.properties" > /dev/null
"$interop/kafka.sh" resume "$dir-$controller" "${ports[controller]}" > "$dir-$controller/pid"
for node in $(seq "$brokers"); do
  configure "$node" broker PLAINTEXT
  # All that formatting leaves for a broker, without the seconds that a JVM takes.
  printf '%s\n' version=1 cluster.id=$cluster "node.id=$node" > "$dir-$node/data/meta.properties"
  "$interop/$starter" resume "$dir-$node" "${ports[node]}" > "$dir-$node/pid" &
  starts+=($!)
done
for start in "${starts[@]}"; do wait "$start" || status=1; done
echo "127.0.0.1:${ports[1]}"
exit $status
