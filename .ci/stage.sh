# Sourced by .ci/run. Runs a stage and reports its result. Stages run in several shells at once, so their results
# are files.
logs=$(mktemp -d)
trap 'trap "" TERM; stop_stages; rm -rf "$logs"' EXIT
: > "$logs/counts"

# Prints the machine's busy and idle CPU-seconds since it booted.
machine_seconds() {
  awk -v hz="$(getconf CLK_TCK)" '/^cpu / {print int(($2 + $3 + $4 + $7 + $8) / hz), int(($5 + $6) / hz)}' /proc/stat
}
read -r busy_at_start idle_at_start < <(machine_seconds)

# stage NAME SECONDS COMMAND ...    A command that prints no `N passed, M failed` counts as one check.
#
# The CPU-seconds are user plus system time. They exclude daemons, such as the brokers of the external suites.
stage() {
  local name=$1 seconds=$2 started=$SECONDS log=$logs/$1.log status counts good bad cpu
  # In a subshell, so that the time of background stages that end meanwhile is not counted.
  (TIMEFORMAT='%0U %0S' && time timeout -k 30 "$seconds" "${@:3}" > "$log" 2>&1) 2> "$logs/$name.time"
  status=$?
  [ "$status" != 124 ] || echo "FAIL timed out after $seconds s" >> "$log"
  counts=$(summary "$log") cpu=$(awk 'END {print $1 + $2}' "$logs/$name.time")
  read -r good bad <<< "${counts:-$((status == 0)) $((status != 0))}"
  [ "$status" = 0 ] || [ "$bad" != 0 ] || bad=1
  {
    flock 9
    [ "$bad" = 0 ] || report_failure "$name" "$log"
    printf '%s: %d passed, %d failed (%d CPU-s, %d s elapsed, from %d s)\n' \
      "$name" "$good" "$bad" "$cpu" $((SECONDS - started)) "$started"
    sed -n 's/^time /  /p' "$log" | cut -c -200
    grep -a '^skip ' "$log" | cut -c -200 >> "$logs/omissions"
    echo "$good $bad" >> "$logs/counts"
  } 9> "$logs/print.lock"
  [ "$bad" != 0 ] || : > "$logs/$name.passed"
  : > "$logs/$name.ended"
}

has_ended() { [ -e "$logs/$1.ended" ]; }
has_passed() { [ -e "$logs/$1.passed" ]; }

# Prints "PASSED FAILED": the sums of cargo's results, or the last line of one of our suites.
summary() {
  awk '/^test result: / {
         for (at = 1; at < NF; at++) {
           if ($(at + 1) ~ /^passed/) good += $at
           if ($(at + 1) ~ /^failed/) bad += $at
         }
         seen = 1
       }
       /^[0-9]+ passed, [0-9]+ failed$/ {good = $1; bad = $3; seen = 1}
       END {if (seen) print good + 0, bad + 0}' "$1"
}

# Prints the details of a failed stage, and saves the essentials for the end of the run.
report_failure() {
  local name=$1 log=$2
  grep -anE '^(FAIL|---|    |error|warning|test .* FAILED|thread |failures)' "$log" | head -150
  tail -40 "$log"
  {
    echo "the stage failed"
    # The output of failed Rust tests: the panic and the broker's log.
    awk '/^---- .* stdout ----$/ {left = 60} /^failures:$/ {left = 0} left-- > 0' "$log" |
      grep -avE '^ +([0-9]+:|at) ' | cut -c -300 | head -100
    grep -aE '^(FAIL |error|test .* FAILED)' "$log" | cut -c -400 | head -100
  } | sed "s/^/$name: /" >> "$logs/failures"
}

wait_for_background() {
  local started=$SECONDS
  wait
  [ $((SECONDS - started)) -lt 5 ] || echo "waited $((SECONDS - started)) s for the background stages"
}

descendants() {
  local child
  for child in $(cat /proc/"$1"/task/*/children 2> /dev/null); do echo "$child" && descendants "$child"; done
}

stop_stages() {
  local pids
  pids=$(descendants $$)
  # shellcheck disable=SC2086
  kill $pids 2> /dev/null
  wait
}

# Omissions and failures come last, where the reader of a long log looks first. Fails if any check has failed.
report_total() {
  local busy idle
  read -r busy idle < <(machine_seconds)
  cat "$logs/omissions" 2> /dev/null
  echo "total: $SECONDS s elapsed; the machine was busy for $((busy - busy_at_start)) CPU-s," \
    "and idle for $((idle - idle_at_start))"
  cat "$logs/failures" 2> /dev/null
  awk '{good += $1; bad += $2} END {print good + 0 " passed, " bad + 0 " failed"; exit bad > 0}' "$logs/counts"
}
