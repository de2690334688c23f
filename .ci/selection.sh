# Sourced by .ci/run. Decides which stages and suites run.
#
# A feature suite is due if its inputs have changed since it last passed, or if it is its turn. Its inputs are the
# code of its feature, and the turns catch the effects of all other code. Whatever is not listed here always runs.

# Each line is the turn of one run. They take about equally long.
turns=(
  'swap telemetry dump-log cluster-times'
  'tiering console kerberos machine'
  'package container shares mirror streams-groups'
  'schemas secure connect disk-replacement truth bench'
)
read -r -a feature_suites <<< "${turns[*]}"

# Prints the Git pathspecs of a feature suite's inputs. `*` also matches slashes.
inputs() {
  local server=broker/server/src interop=broker/tests/interop
  echo "Cargo.lock Cargo.toml .cargo .ci"
  case $1 in
    console | package | container | truth | bench) ;;
    *) echo "$interop/run.sh $interop/kafka.* $interop/broker.sh $interop/nodes.py $interop/python/requirements.txt" ;;
  esac
  case $1 in
    swap) echo "$interop/swap.py storage/src $server/metadata* broker/src/offline/recover*" ;;
    dump-log) echo "$interop/dump_log.sh storage/src" ;;
    machine) echo "$interop/machine.py storage/src/disk* broker/reactor/src broker/src/process* $server/startup*" ;;
    disk-replacement)
      echo "$interop/disk_replacement.sh $interop/java/ExactlyOnce.java deploy/cluster.sh"
      echo "$server/replication* broker/cluster/src/quorum*"
      ;;
    tiering)
      echo "$interop/tiering.py $interop/seaweedfs.py $interop/aiven broker/tiering"
      echo "$server/*tier* $server/partition/remote* storage/src/*tier* broker/src/offline/tier*"
      ;;
    schemas)
      echo "$interop/*schemas* $interop/python/registry_client.py broker/schema broker/registry broker/http/src"
      echo "$server/*schema*"
      ;;
    shares) echo "$interop/java/Shares.java $interop/python/*shares.py $server/*share* broker/cluster/src/*share*" ;;
    streams-groups) echo "$interop/java/StreamsGroups.java $server/*streams* broker/cluster/src/*streams*" ;;
    secure)
      echo "$interop/secure.sh $interop/*security.* docs/operate/security.md"
      echo "broker/security $server/auth* $server/net*"
      ;;
    kerberos) echo "$interop/kerberos.sh broker/security/src/sasl* broker/cluster/src/*kerberos* $server/auth*" ;;
    telemetry) echo "$interop/telemetry.sh $server/*telemetry*" ;;
    cluster-times) echo "$interop/cluster_times.py $interop/write_probe.py" ;;
    mirror) echo "$interop/mirror.py" ;;
    connect) echo "$interop/python/connect.py" ;;
    console) echo "broker/tests/console broker/http" ;;
    # The reactor and the startup make the system calls that systemd and seccomp may forbid.
    package | container)
      echo "deploy README.md docs/start.md docs/operate/install.md docs/operate/containers.md"
      echo "broker/reactor/src $server/startup*"
      echo "broker/src/main.rs broker/src/process* broker/src/commands* broker/src/offline*"
      ;;
    truth) echo "bench-harness protocol/src broker/tuning/src/system*" ;;
    bench) echo "bench-harness protocol/src broker/tuning/src/system* broker/security/src $interop/kafka.*" ;;
  esac
}

files_matching() { git ls-files --cached --others --exclude-standard -- "$@"; }

# A pattern that a move has left behind would hide changes.
check_inputs() {
  local pattern status=0
  while read -r pattern; do
    [ -n "$(files_matching "$pattern")" ] || { echo "FAIL no file matches $pattern in .ci/selection.sh"; status=1; }
  done < <(for suite in "${feature_suites[@]}"; do inputs "$suite"; done | tr ' ' '\n' | sort -u)
  return $status
}

input_hash() {
  local patterns
  mapfile -t patterns < <(inputs "$1" | tr ' ' '\n')
  { rustc --version; files_matching "${patterns[@]}" | xargs -r -d '\n' sha256sum; } 2>&1 | sha256sum
}

# contains WORD ITEM ...
contains() { [[ " ${*:2} " == *" $1 "* ]]; }

# Whether any of the arguments is selected.
is_selected() {
  local name
  for name in "$@"; do ! contains "$name" "${selected[@]}" || return 0; done
  return 1
}

# Sets `selected` from the arguments of .ci/run, and `hashes` for the feature suites among them.
select_stages() {
  local name requested=("$@")
  declare -gA hashes=()
  selected=()
  [ ${#interop_suites[@]} != 0 ] || { echo "the interop suites cannot be listed"; return 1; }
  [ $# != 0 ] && [ "$*" != all ] || requested=("${all_stages[@]}")
  for name in "${requested[@]}"; do
    contains "$name" "${all_stages[@]}" "${interop_suites[@]}" || { echo "unknown stage: $name"; return 1; }
    if [ "$name" = interop ]; then selected+=("${interop_suites[@]}"); else selected+=("$name"); fi
  done
  mkdir -p "$cache/passed"
  for name in "${feature_suites[@]}"; do ! is_selected "$name" || hashes[$name]=$(input_hash "$name"); done
  [ $# != 0 ] || leave_out_suites
  # A suite that fails, or does not finish, is due until it passes.
  for name in "${feature_suites[@]}"; do ! is_selected "$name" || rm -f "$cache/passed/$name"; done
}

leave_out_suites() {
  local runs name turn later kept=()
  runs=$(cat "$cache/runs" 2> /dev/null)
  echo $((runs + 1)) > "$cache/runs"
  for name in "${selected[@]}"; do
    later=0
    for turn in "${!turns[@]}"; do
      ! contains "$name" "${turns[turn]}" || later=$(((turn + ${#turns[@]} - runs % ${#turns[@]}) % ${#turns[@]}))
    done
    if [ "$later" != 0 ] && [ "${hashes[$name]}" = "$(cat "$cache/passed/$name" 2> /dev/null)" ]; then
      echo "left out $name: its inputs are unchanged since it last passed, and its turn is in $later run(s)" \
        >> "$logs/omissions"
    else
      kept+=("$name")
    fi
  done
  selected=("${kept[@]}")
}

# After a long build. The suites stay due, and the next run has that build.
postpone_feature_suites() {
  local name kept=()
  for name in "${selected[@]}"; do
    if contains "$name" "${feature_suites[@]}"; then
      echo "left out $name: the build took too long; it is due in the next run" >> "$logs/omissions"
    else
      kept+=("$name")
    fi
  done
  selected=("${kept[@]}")
}

# remember SUITE STAGE    Records that a feature suite has passed in STAGE, unless it skipped a check.
remember() {
  local skips="^skip $1[:,]"
  [ "$1" != "$2" ] || skips='^skip '
  [ -n "${hashes[$1]:-}" ] && has_passed "$2" && ! grep -aq "$skips" "$logs/$2.log" || return 0
  echo "${hashes[$1]}" > "$cache/passed/$1"
}
