#!/usr/bin/env bash
# Starts the broker under test, and prints its pid once it responds and has printed its startup summary.
#
#   broker.sh start DIR PORT [key=value ...]   keeps DIR, so that a second start is a restart
#   broker.sh resume DIR PORT                  uses DIR/server.properties, as written for Apache Kafka
#
# MILLSTREAM_BIN is the binary, and MILLSTREAM_ARGS are additional arguments of `millstream start`.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
: "${MILLSTREAM_BIN:?names the binary to test}"
case ${1:-} in
  start) options=(--dev --listen "127.0.0.1:$3" --data-dir "$2/data") ;;
  resume) options=(--config "$2/server.properties") ;;
  *) echo "usage: broker.sh start|resume DIR PORT [key=value ...]" >&2; exit 2 ;;
esac
dir=$2 port=$3
shift 3
for setting in "$@"; do options+=(--set "$setting"); done
mkdir -p "$dir"
# A killed broker's socket may outlive it by some milliseconds; the broker waits for its port too.
for try in $(seq 200); do
  (exec 3<> "/dev/tcp/127.0.0.1/$port") 2> /dev/null || break
  [ "$try" -lt 200 ] || { echo "port $port is taken" >&2; exit 2; }
  sleep 0.05
done
summaries() { cat "$dir/server.log" 2> /dev/null | grep -c '^Try: ' || true; }
earlier=$(summaries)
# The broker would read variables that start with MILLSTREAM_ as settings.
# shellcheck disable=SC2086
nohup env -u MILLSTREAM_BIN -u MILLSTREAM_ARGS "$MILLSTREAM_BIN" start "${options[@]}" ${MILLSTREAM_ARGS:-} >> "$dir/server.log" 2>&1 < /dev/null &
pid=$!
"$here/wait_for_broker.sh" "127.0.0.1:$port" 30 "$pid" || { kill -9 "$pid" 2> /dev/null || true; tail -20 "$dir/server.log" >&2; exit 2; }
# Clients are served before the HTTP ports, which the summary names, are open.
for _ in $(seq 600); do
  [ "$(summaries)" = "$earlier" ] && kill -0 "$pid" 2> /dev/null || break
  sleep 0.05
done
echo "$pid"
