# Sets up a network of hosts, and runs the scenario $1 as their operator.
# Standard output gets a line for each step, and standard error everything else.
set -Eeuo pipefail
[ $$ = 1 ] || { echo "this changes mounts and the network: run it with cargo xtask deploy" >&2; exit 1; }
exec 3>&1 1>&2
scenario=$1
scripts=$(dirname "$0")
home=$PWD
export LC_ALL=C
trap '{ echo "failed at:"; depth=0; while caller $((depth++)); do :; done; echo "line $LINENO: ${BASH_COMMAND:0:80}"; } >&2' ERR
trap 'exit 1' INT TERM HUP
trap save_journals EXIT

step() {
  echo "$scenario, $SECONDS s: $*" >&3
  echo "=== $*"
}

# Repeats a command until it succeeds, for $patience seconds.
eventually() {
  local until=$((SECONDS + ${patience:-180}))
  while ((SECONDS < until)); do
    if "$@" >/dev/null 2>&1; then return; fi
    sleep 0.5
  done
  "$@"
}

# Requires a command to fail, and to print the text $1.
refused() {
  local output
  if output=$(trap - ERR; "${@:2}" 2>&1); then echo "$output"; echo "not refused: ${*:2}"; return 1; fi
  echo "$output"
  [[ $output == *"$1"* ]]
}

equal() { [ "$1" = "$2" ] || { echo "expected '$2', found '$1'"; return 1; }; }
prints() { [[ $("${@:2}") == *"$1"* ]]; }

# Runs a block of the manual, optionally changed by the sed script $2.
guide() {
  local commands
  commands=$(sed "${2:-}" "$home/guide/$1")
  echo "$commands"
  eval "$commands"
}

systemd_of() { head -n 1 "/sys/fs/cgroup/$1/payload/init.scope/cgroup.procs"; }

# Runs a command line on a host, as root.
on() {
  local pid
  pid=$(<"$home/$1.pid")
  (
    echo $BASHPID >"/sys/fs/cgroup/$1/payload/login/cgroup.procs"
    exec nsenter --target "$pid" --all env -i HOME=/root PATH=/usr/local/bin:/usr/sbin:/usr/bin sh -ec "${*:2}" 3>&-
  )
}

# The program `ssh` of the scenarios. It logs in as an ordinary user who may use sudo, with that user's shell.
ssh_stand_in() {
  local host='' line
  while [[ ${1:-} == -* || -z $host ]]; do
    case ${1:?no host} in
      -o) shift ;;
      -T | --) ;;
      -*) echo "ssh: unknown option $1" >&2; return 255 ;;
      *) host=$1 ;;
    esac
    shift
  done
  if [[ ! -e $home/$host.pid || -z $(ip link show "to-$host" up) ]]; then
    echo "ssh: connect to host $host port 22: No route to host" >&2
    return 255
  fi
  line=$*
  on "$host" "cd ~admin; HOME=\$PWD exec setpriv --reuid admin --regid admin --init-groups \"\$(getent passwd admin | cut -d: -f7)\" -c '${line//\'/\'\\\'\'}'"
}
scp() {
  [[ $1 == -r && $3 == *: ]] && tar -C "$(dirname "$2")" -c "$(basename "$2")" | ssh "${3%:}" tar -x
}

boot() {
  local cgroup=/sys/fs/cgroup/$1 dir=$home/hosts/$1
  mkdir "$cgroup"
  (
    echo $BASHPID >"$cgroup/cgroup.procs"
    exec systemd-nspawn --quiet --boot --directory "$dir/fs" --machine "$1" --register=no --keep-unit \
      --link-journal=no --resolv-conf=off --console=passive --network-namespace-path="/run/netns/$1" \
      --rlimit="NOFILE=1024:$(ulimit -Hn)" --bind="$dir/disk:/disk" --bind="$home/storage:/storage" \
      --bind="$dir/containers:/var/lib/containers" 3>&- >>"$dir/console" 2>&1
  ) &
  eventually grep -q . "$cgroup/payload/init.scope/cgroup.procs"
  systemd_of "$1" >"$home/$1.pid"
  mkdir "$cgroup/payload/login"
  eventually on "$1" systemctl is-active basic.target
}

# `boot` starts the host again.
power_off() {
  # systemd's signal for an orderly power-off.
  kill -RTMIN+4 "$(<"$home/$1.pid")"
  # Removing a cgroup before systemd has moved its process there makes the shutdown hang.
  eventually grep -qx 'populated 0' "/sys/fs/cgroup/$1/cgroup.events"
  eventually find "/sys/fs/cgroup/$1" -depth -type d -delete
  rm "$home/$1.pid"
}

reboot() { power_off "$1"; boot "$1"; }

# Destroys a host with its disks. Only the shared storage stays.
destroy_host() {
  if [ -e "$home/$1.pid" ]; then power_off "$1"; fi
  ip link delete "to-$1"
  ip netns delete "$1"
  umount --lazy "$home/hosts/$1/fs"
  rm -rf "$home/hosts/$1"
}

# Replaces a host with an empty one of the same name.
replace_host() { destroy_host "$1"; new_host "$1"; }

# Creates and boots an empty host.
new_host() {
  local dir=$home/hosts/$1
  mkdir -p "$dir"/{upper,work,fs,disk,containers}
  mount -t overlay overlay -o "lowerdir=$IMAGES/root,upperdir=$dir/upper,workdir=$dir/work" "$dir/fs"
  cp /etc/hosts /etc/resolv.conf "$dir/fs/etc/"
  echo "$1" >"$dir/fs/etc/hostname"
  echo 'admin ALL=(ALL) NOPASSWD: ALL' >"$dir/fs/etc/sudoers.d/admin"
  # Debian enables podman's units, which other systems do not.
  rm -f "$dir"/fs/etc/systemd/system/*.wants/{podman,apt}*
  ip netns add "$1"
  ip link add "to-$1" master lan up type veth peer name eth0 netns "$1"
  ip -n "$1" address add "$(awk -v host="$1" '$2 == host { print $1 }' /etc/hosts)/24" dev eth0
  # A replacement has the same hardware address, which its neighbours have cached.
  ip -n "$1" link set eth0 address "02:00:00:00:01:0$1" up
  ip -n "$1" link set lo up
  boot "$1"
  on "$1" useradd --create-home admin
}

# Mounts the host's disk at $2. At a boot, the mount waits while /disk-is-late exists, and then
# fails if /disk-is-broken does.
add_volume() {
  on "$1" 'cat >/etc/systemd/system/disk.service' <<'UNIT'
[Unit]
DefaultDependencies=no
[Service]
Type=oneshot
RemainAfterExit=true
ExecStart=sh -c 'while [ -e /disk-is-late ]; do sleep 0.5; done; [ ! -e /disk-is-broken ]'
UNIT
  on "$1" "mkdir -p $2; echo '/disk $2 none bind,nofail,x-systemd.requires=disk.service' >>/etc/fstab
    systemctl daemon-reload; mount $2"
}

save_journals() {
  local file
  for file in "$home"/*.pid; do
    on "$(basename "$file" .pid)" journalctl --no-pager >"${file%.pid}.journal" 2>&1 || true
  done
}

# As an editor on Windows saves files.
save_on_windows() { sed -i '1s/^/\xef\xbb\xbf/; s/$/\r/' "$@"; }

mount -t sysfs sysfs /sys
mount -t cgroup2 cgroup2 /sys/fs/cgroup
mkdir /sys/fs/cgroup/operator bin storage etc etc-work
echo $$ >/sys/fs/cgroup/operator/cgroup.procs
mount -t tmpfs tmpfs /run
mount -t overlay overlay -o "lowerdir=/etc,upperdir=$home/etc,workdir=$home/etc-work" /etc
rm -f /etc/hosts /etc/resolv.conf
printf '%s\n' '127.0.0.1 localhost' '10.77.0.'{'1 proxy','11 a','12 b','13 c','14 d'} >/etc/hosts
# With only a loopback resolver, podman would give its containers public ones.
echo 'nameserver 10.77.0.1' >/etc/resolv.conf
ip link set lo up
ip link add lan address 02:00:00:00:00:01 up type bridge
ip address add 10.77.0.1/24 dev lan
# Each installation copies and hashes the program several times.
strip -o bin/queen "$BINARY"
printf '#!/bin/bash\nhome=%q\n%s\nssh_stand_in "$@"\n' "$home" "$(declare -f on ssh_stand_in)" >bin/ssh
chmod +x bin/ssh
PATH=$home/bin:$PATH

. "$scripts/$scenario.sh"
step passed
