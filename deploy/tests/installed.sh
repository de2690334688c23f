#!/usr/bin/env bash
# Runs as root in a freshly booted Debian. Installs, uses, updates and removes the package.
. /checks.sh
client=package
records() { millstream consume greetings -e; }
eventually() { for _ in $(seq 200); do "$@" > /dev/null 2>&1 && return; sleep 0.1; done; echo "not in time: $*"; journalctl -u millstream -n 20 --no-pager; return 1; }
main_pid() { systemctl show -p MainPID --value millstream; }
restarts() { systemctl show -p NRestarts --value millstream; }
restarted() { [ "$(restarts)" -gt "$1" ] && systemctl is-active millstream; }

installs() { apt install -y /millstream.deb && systemctl is-active millstream; }

serves() { echo hello | millstream produce greetings && [ "$(records)" = hello ]; }

is_sandboxed() {
  [ "$(stat -c '%U:%G %a' /etc/millstream/broker.toml)" = 'root:millstream 640' ] &&
  [ "$(stat -c '%U %a' /var/lib/millstream)" = 'millstream 750' ] && [ "$(stat -c %U "/proc/$(main_pid)")" = millstream ] &&
    systemd-analyze security --no-pager --threshold=25 millstream
}

# The unit's system call filter must allow io_uring.
uses_the_ring() { journalctl -u millstream --no-pager | grep 'reactor   ring'; }

comes_back() {
  local before
  before=$(restarts)
  systemctl kill -s KILL millstream && eventually restarted "$before" && [ "$(records)" = hello ]
}

reloads() {
  local before
  before=$(main_pid)
  systemctl reload millstream && [ "$(records)" = hello ] && [ "$(main_pid)" = "$before" ]
}

has_marker() { echo more | millstream produce small && [ -d /var/lib/millstream/run-millstream-recover-first ]; }

# Without the restart, which would replay the commit logs, too.
is_recovered() {
  local drop_in=/run/systemd/system/millstream.service.d/once.conf count
  mkdir -p "${drop_in%/*}" && printf '[Service]\nRestart=no\n' > "$drop_in" && systemctl daemon-reload &&
    eventually has_marker && count=$(millstream consume small -e | wc -l) &&
    systemctl kill -s KILL millstream && eventually systemctl is-failed millstream &&
    ! ls /var/lib/millstream | grep -e '^run-millstream' -e '^millstream-commit' &&
    [ "$(millstream log dump --print-data-log /var/lib/millstream/small-0 | grep -c 'payload: more')" = "$count" ] &&
    rm "$drop_in" && systemctl daemon-reload && systemctl start millstream
}

# A stopped process sends no watchdog pings.
is_watched() {
  local before
  mkdir -p /run/systemd/system/millstream.service.d
  printf '[Service]\nWatchdogSec=15\n' > /run/systemd/system/millstream.service.d/soon.conf
  systemctl daemon-reload && systemctl restart millstream && before=$(restarts) &&
    systemctl kill -s STOP millstream && sleep 15 && eventually restarted "$before" && [ "$(records)" = hello ] &&
    rm /run/systemd/system/millstream.service.d/soon.conf && systemctl daemon-reload
}

refuses_mistakes() {
  echo 'num.partitons = 1' >> /etc/millstream/broker.toml
  ! systemctl restart millstream && sleep 2 && [ "$(systemctl is-failed millstream)" = failed ] && journalctl -u millstream --no-pager | grep 'did you mean `num.partitions`' &&
    sed -i '$d' /etc/millstream/broker.toml && systemctl restart millstream && [ "$(records)" = hello ]
}

has_manual() {
  [ -f /usr/share/man/man1/millstream-topic-create.1.gz ] && (. /usr/share/bash-completion/completions/millstream && complete -p millstream) &&
    millstream config check --offline /usr/share/doc/millstream/three-nodes/node-3.toml &&
    millstream config check /etc/millstream/broker.toml && [ -s /usr/share/doc/millstream/third-party-licenses.gz ]
}

# The drop-in of the migration guide, with Kafka's user, configuration and directories.
runs_as_kafka() {
  local drop_in=/run/systemd/system/millstream.service.d/kafka.conf
  useradd --system kafka && install -d -o kafka -g kafka /disk{1,2}/kafka /opt/kafka/config &&
    printf 'listeners=PLAINTEXT://127.0.0.1:9092\nlog.dirs=/disk1/kafka,/disk2/kafka\n' > /opt/kafka/config/server.properties &&
    runuser -u kafka -- millstream format /disk{1,2}/kafka && : > /opt/kafka/config/jaas.conf && systemctl stop millstream &&
    sed -n '/^```ini/,/^```$/{/^```/!p}' /usr/share/doc/millstream/docs/operate/migrate.md > "$drop_in" &&
    systemctl daemon-reload && systemctl start millstream && echo moved | millstream produce migrated &&
    [ "$(stat -c %U /disk?/kafka/migrated-0)" = kafka ] && systemctl stop millstream &&
    rm "$drop_in" && systemctl daemon-reload && systemctl start millstream && [ "$(records)" = hello ]
}

updates() {
  local before
  before=$(main_pid)
  dpkg -i /millstream.deb && [ "$(main_pid)" != "$before" ] && eventually systemctl is-active millstream && [ "$(records)" = hello ]
}

# As if the disk were not mounted.
update_founds_no_cluster() {
  systemctl stop millstream && mv /var/lib/millstream /var/lib/away && { dpkg -i /millstream.deb || true; } &&
    eventually sh -c "journalctl -u millstream --no-pager | grep 'is not formatted'" &&
    [ ! -e /var/lib/millstream/meta.properties ] && systemctl stop millstream && systemctl reset-failed &&
    rm -rf /var/lib/millstream && mv /var/lib/away /var/lib/millstream && systemctl start millstream && [ "$(records)" = hello ]
}

is_removed() { dpkg --purge millstream && ! systemctl is-active millstream && [ ! -e /etc/millstream/broker.toml ] && [ -d /var/lib/millstream/greetings-0 ]; }

# The commands from docs/operate/install.md.
unpacks() {
  hash -r
  tar -xzf /millstream.tar.gz -C /usr/local --strip-components=1 && systemd-sysusers /usr/local/lib/sysusers.d/millstream.conf &&
    install -D -m640 -g millstream /usr/local/share/doc/millstream/broker.toml /etc/millstream/broker.toml &&
    install -d -m750 -o millstream -g millstream /var/lib/millstream &&
    runuser -u millstream -- millstream format --config /etc/millstream/broker.toml --ignore-formatted &&
    systemctl daemon-reload && systemctl enable --now millstream && [ "$(records)" = hello ] &&
    echo again | millstream produce greetings && [ "$(records | tail -1)" = again ]
}

check "the package is installed, and the service runs" installs
check "records are written and read" serves
check "it runs as its own user, in a sandbox" is_sandboxed
check "it has io_uring" uses_the_ring
check "a reload does not stop it" reloads
check "killed, it comes back with its records" comes_back
check "killed and not restarted, it leaves all records in its segments" is_recovered
check "the watchdog restarts it when it hangs" is_watched
check "a configuration error is reported, and causes no restart loop" refuses_mistakes
check "manual, completions and licences are there" has_manual
check "the benchmark harness is there" millstream-bench workloads
check "the migration guide's drop-in runs it as Kafka's user" runs_as_kafka
check "an update restarts it with its records" updates
check "an update founds no cluster in an empty directory" update_founds_no_cluster
check "removed, it leaves the records" is_removed
check "the tarball is a service, too, and takes the records over" unpacks
echo done
