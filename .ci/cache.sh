# Sourced by .ci/run. Each CI run has a fresh clone: the last run's builds move from the cache into it, and back
# at the end, so that only changed crates and their dependents are compiled.
cache=$PWD/target/suites
if [ -n "${CI:-}" ]; then
  cache=${XDG_CACHE_HOME:-$HOME/.cache}/millstream
  export INTEROP_CACHE=$cache/interop DEPLOY_CACHE=$cache/deploy
fi
# The builds and the records that describe them move as one directory, so that concurrent runs cannot mix them.
builds=target/builds
# A build directory above this size is mostly outdated, and is dropped.
cache_mib_max=8192

# A checkout that has builds of its own keeps them, and does not use the cached ones.
restore_builds() {
  [ -n "${CI:-}" ] && [ ! -e target/debug ] || return 0
  mkdir -p target
  mv -T "$cache/builds" $builds 2> /dev/null || mkdir -p $builds
  .ci/source-times $builds/source-times.json || rm -rf $builds
  [ ! -d $builds/debug ] || mv $builds/debug target/
  [ ! -d $builds ] || drop_units_of_other_checkout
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

save_builds() {
  [ -d $builds ] || return 0
  [ ! -d target/debug ] || [ "$(du -sm target/debug | cut -f1)" -gt $cache_mib_max ] || mv target/debug $builds/
  rm -rf "$cache/builds" && mv -T $builds "$cache/builds"
}
