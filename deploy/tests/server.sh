#!/usr/bin/env bash
# Runs as root in guest.sh, with CPUs 2-7 isolated. Tests the packaged service on NUMA nodes and NVMe drives.
# shellcheck source=../../broker/tests/interop/checks.sh
. /checks.sh
client="server, Linux $(uname -r | cut -d. -f1,2)"
config=/etc/millstream/broker.toml drop_ins=/etc/systemd/system/millstream.service.d tracing=/sys/kernel/tracing

sudo() { "$@"; }
main_pid() { systemctl show -p MainPID --value millstream; }
# cpus_of PATTERN    prints the distinct affinity masks of the broker's threads with such a name
cpus_of() {
  local task
  for task in "/proc/$(main_pid)/task"/*; do
    ! grep -q "$1" "$task/comm" || sed -n 's/^Cpus_allowed_list:\t//p' "$task/status"
  done | sort -u | xargs
}
is() { [ "$1" = "$2" ] || { echo "found $1, expected $2"; return 1; }; }

# finding NAME    prints the lines of one of doctor's checks, and starts them with its severity
finding() { millstream doctor $config | awk -v name="$1" '/^  [a-z]/ || /^[^ ]/ { is_it = $2 == name } is_it'; }
severity() { finding "$1" | awk 'NR == 1 { print $1 }'; }
# apply_fix NAME    runs the commands that doctor prints for a check that is not ok
apply_fix() {
  local lines
  lines=$(finding "$1") && echo "$lines" && [[ $lines != '  ok '* ]] && eval "$(grep -E '^ {28}' <<< "$lines")"
}

# use_drive DRIVE FILE_SYSTEM    As the comment in broker.toml advises. The drive is not mounted yet.
use_drive() {
  local mount=/$2
  systemctl stop millstream && "mkfs.$2" -q "$1" && mkdir -p "$mount" $drop_ins && mount "$1" "$mount" &&
    install -d -o millstream -g millstream "$mount/millstream" &&
    runuser -u millstream -- millstream format "$mount/millstream" && umount "$mount" &&
    echo "UUID=$(blkid -s UUID -o value "$1") $mount $2 noauto" >> /etc/fstab &&
    sed -n "s|/disk1/millstream.*|$mount/millstream|; s/^#   //p" /etc/millstream/original.toml > $drop_ins/disk.conf &&
    sed "s|^log.dirs = .*|log.dirs = \"$mount/millstream\"|" /etc/millstream/original.toml > $config &&
    systemctl daemon-reload && systemctl start millstream
}

# produce_slowly PARTITION COUNT
produce_slowly() { for _ in $(seq "$2"); do echo record && sleep 0.2; done | millstream produce commits -p "$1"; }

# trace_commits    Leaves in /commits the thread and the CPU that submitted each FUA write, for 40 records.
# Only background work may flush the drive.
trace_commits() {
  millstream topic create commits --partitions 1 --if-not-exists && produce_slowly 0 15 &&
    : > $tracing/trace && echo block_bio_queue > $tracing/set_event && produce_slowly 0 40 && : > $tracing/set_event &&
    sed -n 's/^ *\(.*\)-[0-9]* *\[0*\([0-9]\)\].*: 259,[0-9]* WFS .*/\1 \2/p' $tracing/trace > /commits &&
    sort /commits | uniq -c && [ "$(wc -l < /commits)" -ge 30 ] && [ "$(wc -l < /commits)" -le 50 ] &&
    [ "$(grep -c ': 259,[0-9]* F' $tracing/trace)" -lt 20 ]
}
share_on_workers() { echo $((100 * $(grep -c ^iou-wrk /commits) / $(wc -l < /commits))); }

installs() {
  apt install -y /millstream.deb && cp $config /etc/millstream/original.toml &&
    is "$(stat -c %U "/proc/$(main_pid)")" millstream && journalctl -u millstream --no-pager | grep 'reactor   ring'
}

ext4_fix_spares_the_workers() {
  trace_commits && [ "$(share_on_workers)" -ge 90 ] && is "$(cpus_of iou-wrk)" 0-1 &&
    apply_fix mount-options | grep 'restart the broker' && systemctl restart millstream &&
    is "$(severity mount-options)" ok && trace_commits && [ "$(share_on_workers)" -le 10 ]
}

pins_to_isolated_cpus() {
  printf '[Service]\nCPUAffinity=2-7\n' > $drop_ins/cpus.conf && systemctl daemon-reload || return
  for _ in 1 2; do taskset -c 0 timeout 9 sh -c 'while :; do :; done' & done
  sleep 4
  systemctl restart millstream && is "$(cpus_of '^core-')" '2 3 4 5 6 7'
}

# Its heap would take 108 MiB with the huge pages that Debian enables for all processes.
stays_small() {
  grep '\[always\]' /sys/kernel/mm/transparent_hugepage/enabled &&
    awk '$1 == "anon" { print; exit $2 > 60 * 2^20 }' /sys/fs/cgroup/system.slice/millstream.service/memory.stat
}

# The partition is pinned to the last core, which is on the second node. `lazytime` does not help XFS on these kernels.
commits_beside_its_core() {
  systemctl stop millstream && mount -o remount,lazytime /xfs && grep ' /xfs .*lazytime' /proc/mounts &&
    taskset -c 2-7 millstream tune $config --dedicated --seconds 1 --yes --output $config &&
    chown -R millstream: /xfs/millstream && cat $config && [[ $(tail -3 $config) == *'[[core]]'* ]] &&
    echo 'partitions = ["commits-0"]' >> $config && systemctl start millstream && trace_commits &&
    [ "$(share_on_workers)" -ge 50 ] && ! grep '^iou-wrk.* [0-3]$' /commits && finding mount-options | grep 'none helps'
}

scheduler_fix_reaches_the_path() {
  local scheduler=(/sys/block/nvme*c*n1/queue/scheduler)
  echo mq-deadline > "${scheduler[0]}" && millstream tune $config --plan | grep 'nvme.c.n1' &&
    apply_fix scheduler && grep '\[none\]' "${scheduler[0]}" && is "$(severity scheduler)" ok
}

memory_fix_stays_within_the_host() {
  systemctl set-property millstream MemoryMax=1G && apply_fix memory-limit && is "$(severity memory-limit)" ok &&
    [ "$(systemctl show -p MemoryMax --value millstream)" -le $((4 << 30)) ]
}

has_all_records() { systemctl start millstream && millstream consume durable -e | sort -n | cmp - <(seq 20000); }

if [ "$BOOT" = 1 ]; then
  check "the package runs unprivileged, on io_uring" installs
  check "the advised drop-in mounts its disk" use_drive "$DRIVE_0" ext4
  check "on ext4, doctor's fix takes commits off the kernel's workers" ext4_fix_spares_the_workers
  check "cores are pinned to isolated CPUs while others are busy" pins_to_isolated_cpus
  check "transparent huge pages do not inflate it" stays_small
  check "it starts on XFS, with multipath and sectors of 4 KiB" use_drive "$DRIVE_1" xfs
  check "tune and doctor find the scheduler of a multipath drive" scheduler_fix_reaches_the_path
  check "after tune, a commit is one FUA write from a worker on its core's node" commits_beside_its_core
  check "doctor's memory limit stays within the host" memory_fix_stays_within_the_host
  sync
  seq 20000 | millstream produce durable && echo b > /proc/sysrq-trigger
else
  check "a reset loses no acknowledged record" has_all_records
  echo "done"
fi
