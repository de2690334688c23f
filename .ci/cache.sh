# Sourced by .ci/run. Each CI run has a fresh clone: the compiled dependencies move from the cache into it, and
# back at the end.
cache=$PWD/target/ci
if [ -n "${CI:-}" ]; then
  cache=${XDG_CACHE_HOME:-$HOME/.cache}/millstream
  export INTEROP_CACHE=$cache/interop DEPLOY_CACHE=$cache/deploy
fi
# A profile directory above this size is mostly outdated dependencies, and is dropped.
cache_mib_max=3072

move_if_absent() { [ ! -d "$1" ] || [ -e "$2" ] || { mkdir -p "${2%/*}" && mv "$1" "$2"; }; }

restore_dependencies() {
  local directory
  [ -n "${CI:-}" ] || return 0
  for directory in debug release; do move_if_absent "$cache/$directory" "target/$directory"; done
}

# Prints the names of the packages of the workspace in the current directory.
workspace_members() {
  cargo metadata --locked --no-deps --format-version 1 |
    python3 -c 'import json, sys; print(*(it["name"] for it in json.load(sys.stdin)["packages"]), sep="\n")'
}

# Drops the workspace's own artifacts first, because a fresh clone rebuilds them anyway.
save_dependencies() {
  local directory members
  [ -n "${CI:-}" ] || return 0
  mapfile -t members < <(workspace_members)
  for directory in debug release; do
    [ -d "target/$directory/deps" ] || continue
    [ ${#members[@]} = 0 ] || cargo clean --quiet --locked --profile "${directory/debug/dev}" "${members[@]/#/-p}"
    # Executables of tests that no longer exist.
    find "target/$directory/deps" -type f ! -name '*.*' -delete
    if [ "$(du -sm "target/$directory" | cut -f1)" -le $cache_mib_max ]; then
      move_if_absent "target/$directory" "$cache/$directory"
    fi
  done
}
