#!/usr/bin/env bash
# Starts a cluster of one implementation, with Apache Kafka's controller.
#
#   cluster.sh DIR BROKERS STARTER [key=value ...]
#
# STARTER is kafka.sh or broker.sh in ../interop. Prints the address of broker 1 once all brokers respond.
# Each node has a directory DIR-NODE with a `pid` file, even if another node failed to start.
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
  # Equivalent to formatting the broker's directory, without starting a JVM.
  printf '%s\n' version=1 cluster.id=$cluster "node.id=$node" > "$dir-$node/data/meta.properties"
  "$interop/$starter" resume "$dir-$node" "${ports[node]}" > "$dir-$node/pid" &
  starts+=($!)
done
for start in "${starts[@]}"; do wait "$start" || status=1; done
echo "127.0.0.1:${ports[1]}"
exit $status
