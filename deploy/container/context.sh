#!/usr/bin/env bash
# Adds what the Containerfile needs to a tree that package.sh has laid out: context.sh DIR [--no-shell]
# Prints a `skipped` line for each part that this machine cannot provide.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
cd "$1"

# What health checks and init containers run, besides bash.
programs=(
  '[' awk basename cat chmod chown cp cut date dirname echo env false find grep head hostname id ln ls mkdir
  mktemp mv printf readlink rm sed seq sleep sort tail tee test timeout touch tr true uname uniq wc xargs
)
kafka_scripts=(
  acls broker-api-versions cluster configs console-consumer console-producer consumer-groups get-offsets
  metadata-quorum server-start storage topics
)
# Ours, and where compose files for Apache Kafka's, Confluent's and Bitnami's images keep their data.
data_directories=(
  var/lib/millstream var/lib/kafka var/lib/kafka/data tmp tmp/kraft-combined-logs tmp/kafka-logs
  opt/kafka/data opt/kafka/logs bitnami/kafka
)

certificates() {
  local mozilla=(/usr/share/ca-certificates/mozilla/*.crt) bundle
  local notice=/usr/share/doc/ca-certificates/copyright
  # Mozilla's are preferred, because this machine's bundle may hold private CAs.
  if [ -f "${mozilla[0]}" ]; then
    sed '' "${mozilla[@]}" > ca-certificates.crt
    [ ! -f "$notice" ] || install -Dm644 "$notice" "scripts$notice"
    return
  fi
  for bundle in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt \
    /etc/ssl/{ca-bundle,cert}.pem; do
    [ -s "$bundle" ] || continue
    install -m644 "$bundle" ca-certificates.crt
    echo "skipped Mozilla's CA certificates: the image has $bundle instead, with any private CAs in it"
    return
  done
  : > ca-certificates.crt
  echo "skipped the image's CA certificates: install ca-certificates"
}

# A new volume takes its owner and mode from the image. The mode lets a container run as any other user.
directories() {
  local options=(-C directories --no-recursion --numeric-owner --mode=1777 --mtime="@$SOURCE_DATE_EPOCH")
  mkdir -p "${data_directories[@]/#/directories/}"
  # Testcontainers for Rust writes its start script here. Root owns it, so no other user can replace `bin`.
  tar -cf directories.tar "${options[@]}" --owner=0 --group=0 opt/kafka
  tar -rf directories.tar "${options[@]}" --owner=65532 --group=65532 "${data_directories[@]}"
  rm -r directories
}

scripts() {
  local name confluent=scripts/etc/confluent/docker
  install -D -t scripts/opt/kafka/bin "$here/scripts/"{kafka-tool,nc}
  # The tools' paths in Apache Kafka's, Confluent's and Bitnami's images.
  mkdir -p scripts/usr/bin scripts/opt/bitnami/kafka
  for name in "${kafka_scripts[@]}"; do
    ln -s kafka-tool "scripts/opt/kafka/bin/kafka-$name.sh"
    ln -s ../../opt/kafka/bin/kafka-tool "scripts/usr/bin/kafka-$name"
  done
  ln -s ../../kafka/bin scripts/opt/bitnami/kafka/bin
  install -D -t scripts/etc/kafka/docker "$here/scripts/run"
  # Testcontainers' modules for Confluent's image run these.
  install -D /dev/null "$confluent/bash-config"
  install /dev/null "$confluent/configure"
  for name in run launch; do ln -s ../../kafka/docker/run "$confluent/$name"; done
}

# Copies a file to the same path under shell/. The links to a multi-call binary share one copy.
copy() {
  local target
  target=$(readlink -f "$1")
  copied+=("$target")
  [ -e "shell$target" ] || install -D "$target" "shell$target"
  [ -e "shell$2" ] || [ -L "shell$2" ] || { mkdir -p "shell${2%/*}" && ln -s "$target" "shell$2"; }
}

copy_libraries() {
  local library name
  for library in $(ldd "$@" 2> /dev/null | sed -n 's|^.*[[:space:]]\(/[^ ]*\) (0x.*|\1|p' | sort -u); do
    install -D "$library" "shell$library"
    copied+=("$(readlink -f "$library")")
    # Before version 2.34, glibc loads these to resolve host names.
    [[ $library != */libc.so.* ]] || for name in libnss_files.so.2 libnss_dns.so.2 libresolv.so.2; do
      [ ! -e "${library%/*}/$name" ] || install "${library%/*}/$name" "shell${library%/*}/"
    done
  done
  # The loader finds a library outside its default directories, such as a newer compiler's, only in this list.
  [ ! -e /etc/ld.so.cache ] || install -D -m644 /etc/ld.so.cache shell/etc/ld.so.cache
}

# This machine's bash and basic tools, so that the image builds without a registry.
shell() {
  local name path paths=() missing=()
  mkdir -p shell/usr/{bin,sbin} shell/etc no-shell
  ln -s usr/bin shell/bin
  for name in bash "${programs[@]}"; do
    path=$(type -P "$name") || { missing+=("$name"); continue; }
    copy "$path" "/usr/bin/$name"
    paths+=("$path")
  done
  ln -s bash shell/usr/bin/sh
  copy_libraries bin/* "${paths[@]}"
  echo 'hosts: files dns' > shell/etc/nsswitch.conf
  # Compose files name Apache Kafka's user.
  printf '%s:x:%s:%s::/tmp:/bin/bash\n' root 0 0 appuser 1000 1000 millstream 65532 65532 > shell/etc/passwd
  printf '%s:x:%s:\n' root 0 appuser 1000 millstream 65532 > shell/etc/group
  [ ${#missing[@]} = 0 ] || echo "skipped in the image's shell, because they are not installed: ${missing[*]}"
}

# Sets `owners` to the Debian package of each copied file. One query, because each reads the whole database.
find_owners() {
  local line path
  declare -gA owners=()
  # dpkg may know a file by its path from before /bin and /lib moved into /usr.
  while read -r line; do
    path=${line##*: }
    owners[${path#/usr}]=${line%%[:,]*}
  done < <(LC_ALL=C dpkg-query -S "${copied[@]#/usr}" "${copied[@]}" 2> /dev/null | sed '/diversion /d')
}

# Prints the package that installed a file, its source package and that one's version.
package_of() {
  local owner=${owners[${1#/usr}]:-}
  if [ -n "$owner" ]; then
    dpkg-query -Wf '${Package} ${source:Package} ${source:Version}\n' "$owner" | sed q
  else
    owner=$(rpm -qf --qf '%{NAME} %{SOURCERPM} %{VERSION}-%{RELEASE}' "$1" 2> /dev/null) && echo "$owner"
  fi
}

# Most of the shell is under the GPL. Whoever passes the image on needs the notices and the exact sources.
licenses() {
  local list=shell/usr/share/doc/millstream/shell-packages file name unknown=()
  mkdir -p "${list%/*}"
  find_owners
  for file in "${copied[@]}"; do package_of "$file" || unknown+=("$file"); done > "$list"
  sort -u -o "$list" "$list"
  while read -r name _; do
    for file in "/usr/share/doc/$name/copyright" "/usr/share/licenses/$name"/*; do
      [ ! -f "$file" ] || install -Dm644 "$file" "shell$file"
    done
    [ -d "shell/usr/share/doc/$name" ] || [ -d "shell/usr/share/licenses/$name" ] || unknown+=("$name")
  done < "$list"
  # Debian's notices refer to these.
  [ ! -d /usr/share/common-licenses ] || cp -r /usr/share/common-licenses shell/usr/share/
  [ ${#unknown[@]} = 0 ] ||
    echo "skipped licenses of the image's shell, which redistribution requires: none for ${unknown[*]}"
}

copied=()
certificates
directories
scripts
if [ "${2:-}" = --no-shell ]; then
  mkdir no-shell
  echo "skipped the image's shell, because this machine's is for another architecture: build the image with BASE"
else
  shell
  licenses
fi
