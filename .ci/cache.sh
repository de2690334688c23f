# Sourced by .ci/run. Each CI run has a fresh clone: the last run's builds move from the cache into it, and back
# at the end, so that only changed crates and their dependents are compiled.
cache=$PWD/target/ci
if [ -n "${CI:-}" ]; then
  cache=${XDG_CACHE_HOME:-$HOME/.cache}/millstream
  export INTEROP_CACHE=$cache/interop DEPLOY_CACHE=$cache/deploy
fi
# The builds and the records that describe them move as one directory, so that concurrent runs cannot mix them.
builds=target/builds
# A profile directory above this size is mostly outdated, and is dropped.
cache_mib_max=8192

# Prints the names of the packages of the workspace in the current directory.
workspace_members() {
  cargo metadata --locked --no-deps --format-version 1 |
    python3 -c 'import json, sys; print(*(it["name"] for it in json.load(sys.stdin)["packages"]), sep="\n")'
}

# A checkout that has builds of its own keeps them, and does not use the cached ones.
restore_builds() {
  local profile
  [ -n "${CI:-}" ] && [ ! -e target/debug ] && [ ! -e target/release ] || return 0
  mkdir -p target
  mv -T "$cache/builds" $builds 2> /dev/null || mkdir -p $builds
  .ci/source-times $builds/source-times.json || rm -rf $builds
  for profile in debug release; do [ ! -d $builds/$profile ] || mv $builds/$profile target/; done
  # Cargo never reuses what a wrapper at another path has built.
  install -D .cargo/rustc "$cache/rustc" && export RUSTC_WORKSPACE_WRAPPER=$cache/rustc
  [ ! -d $builds ] || { drop_members_of_other_wrapper; drop_units_of_other_checkout; }
}

# Cargo does not notice that a crate has embedded the path of the last run's checkout, or has read a file by it.
drop_units_of_other_checkout() {
  local earlier hash
  earlier=$(cat $builds/checkout 2> /dev/null) || earlier=$PWD
  [ "$earlier" = "$PWD" ] || {
    grep -ls "^# env-dep:CARGO_[^=]*=$earlier/" target/*/{deps,examples}/*.d | sed 's/.*-//; s/\.d$//'
    grep -lsF "$earlier/" target/*/.fingerprint/*/dep-* | sed 's|/[^/]*$||; s/.*-//'
  } | while read -r hash; do rm -rf target/*/.fingerprint/*-"$hash"; done
  echo "$PWD" > $builds/checkout
}

# Cargo does not notice an edit of the wrapper.
drop_members_of_other_wrapper() {
  local members profile
  ! sha256sum .cargo/rustc | cmp -s - $builds/wrapper || return 0
  mapfile -t members < <(workspace_members)
  [ ${#members[@]} != 0 ] || return 0
  for profile in dev release; do cargo clean --quiet --locked --profile $profile "${members[@]/#/-p}" || return 0; done
  sha256sum .cargo/rustc > $builds/wrapper
}

save_builds() {
  local profile
  [ -d $builds ] || return 0
  for profile in debug release; do
    [ ! -d target/$profile ] || [ "$(du -sm target/$profile | cut -f1)" -gt $cache_mib_max ] || mv target/$profile $builds/
  done
  rm -rf "$cache/builds" && mv -T $builds "$cache/builds"
}
