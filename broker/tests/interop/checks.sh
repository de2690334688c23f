# Helpers to be sourced. `check` prints one line per check, labeled with $client.
failed=0

check() {
  local what=$1 started=$EPOCHREALTIME output status
  shift
  output=$(mktemp)
  "$@" > "$output" 2>&1
  status=$?
  if [ $status = 0 ]; then
    printf 'ok   %s: %s (%.1f s)\n' "$client" "$what" "$(echo "$EPOCHREALTIME - $started" | awk '{print $1 - $3}')"
  else
    failed=$((failed + 1))
    printf 'FAIL %s: %s: %s\n' "$client" "$what" "$(tail -c 600 "$output" | tr '\n' ' ')"
  fi
  rm -f "$output"
}

# Succeeds if two files are equal and not empty, and otherwise prints where they differ.
same() { [ -s "$2" ] && cmp "$1" "$2" || { diff <(head -c 300 "$1") <(head -c 300 "$2") | head -5; return 1; }; }
