: 2>/dev/null # These two lines keep the script working after an editor on Windows has saved it.
eval "$(sed '1,2s/.*//' "$0" | tr -d '\r')"; exit #
#
# Installs or updates the Queen node of this folder: sudo sh install.sh [--force]
#
# Run it on one host at a time. It restarts the node only if a change requires that, and only
# while every member is healthy. docs/service.md describes it.
set -eu
umask 022
export LC_ALL=C

host='@HOST@'
data_dir='@DATA_DIR@'
backup_dir='@BACKUP_DIR@'

etc=/etc/queen
# The identity of the installation, and the checksum of each file as its folder had it.
record=$etc/.installed
# Not in /tmp or /var, which often forbid running programs.
work=/usr/local/.queen-install
stage=$work/stage
# A running node and the backup job read these again by themselves.
reloadable='ca.crt node.pem backup.env'

say() { printf '%s\n' "$host: $*" >&2; }
fail() { say "$*"; exit 1; }
checksum() { if [ -e "$1" ]; then sha256sum <"$1" | cut -c1-64; fi; }
recorded() { if [ -e "$record/$1" ]; then cat "$record/$1"; fi; }
same() { [ "$(checksum "$1")" = "$(checksum "$2")" ]; }
setting() { sed -n "s/^$1  *\([^ ]*\).*/\1/p" "$work/settings"; }

# Copies a file with its owner and mode. A crash leaves either the old file or the new one.
replace() {
  cp -p "$1" "$2.new"
  sync "$2.new"
  mv -f "$2.new" "$2"
  sync "$(dirname "$2")"
}

remember() {
  printf '%s\n' "$2" >"$work/value"
  same "$work/value" "$record/$1" || replace "$work/value" "$record/$1"
}

# Prints a text file as UTF-8, without a byte-order mark and carriage returns.
plain_text() {
  case $(od -An -N2 -tx1 "$1") in
    ' ff fe' | ' fe ff') iconv -f UTF-16 -t UTF-8 "$1" ;;
    *) cat "$1" ;;
  esac | sed '1s/^\xef\xbb\xbf//; s/\r$//'
}

# @SUPERVISOR@

# Builds the next /etc/queen in $stage: the present one, with the folder's files over it.
stage_files() {
  mkdir "$stage" "$work/sums" "$work/old"
  if [ -d $etc ]; then cp -a $etc/. "$stage"; fi
  chmod 755 "$stage"
  for name in queen.toml jwt.secret $reloadable $required; do
    [ -s "$folder/$name" ] || fail "$folder/$name is missing or empty: copy the whole folder again"
  done
  names=
  for file in "$folder"/*; do
    name=${file##*/}
    case $name in install.sh | *~) continue ;; esac
    case $name in *[!A-Za-z0-9._-]*) fail "cannot install $file: use only A-Z, a-z, 0-9 and ._- in a name" ;; esac
    [ -f "$file" ] || fail "cannot install $file: it is not a regular file"
    rm -f "$stage/$name"
    if [ "$name" = queen ]; then cat "$file"; else plain_text "$file"; fi >"$stage/$name"
    checksum "$stage/$name" >"$work/sums/$name"
    if [ -n "$(destination "$name")" ]; then names="$names $name"; fi
  done
}

check_identity() {
  [ ! -e $etc/queen.env ] ||
    fail "$etc/queen.env exists, but this node reads only queen.toml: see \"Converting an installation\" in docs/service.md"
  identity="$host, run by $supervisor on $data_dir"
  installed=$(recorded .identity)
  if [ -z "$installed" ]; then return; fi
  [ "$installed" = "$identity" ] ||
    fail "this machine is $installed, but the folder is for $identity: copy this machine's folder"
  # One of them may have been rotated. An interrupted first run has installed none.
  [ -e "$record/jwt.secret" ] || return 0
  for name in ca.crt jwt.secret raft.token; do
    if [ -e "$record/$name" ] && same "$work/sums/$name" "$record/$name"; then return; fi
  done
  fail "the folder has another CA and other secrets than this machine: use the directory that it was installed from"
}

# Keeps a file that has changed only on this machine, and refuses one that has changed in both places.
check_edits() {
  overwritten=
  for name in $names; do
    target=$(destination "$name")
    case $(checksum "$target") in '' | "$(cat "$work/sums/$name")" | "$(recorded "$name")") continue ;; esac
    if $force; then
      overwritten="$overwritten $target"
    elif same "$work/sums/$name" "$record/$name"; then
      say "keeping $target, which was changed on this machine"
      cat "$target" >"$stage/$name"
    else
      fail "$target was changed on this machine, and differs from $folder/$name: make them equal, or overwrite it with --force"
    fi
  done
}

set_modes() {
  for name in $names; do
    case $name in
      queen) mode=755 group=0 ;;
      ca.crt | *.service | *.timer | *.yaml | *.sh) mode=644 group=0 ;;
      *) mode=640 group=$gid ;;
    esac
    chown "0:$group" "$stage/$name"
    chmod $mode "$stage/$name"
  done
}

check_settings() {
  # The node's user must reach the staged files, which have their final modes now.
  chmod 711 "$work"
  staged_queen config --verify --config "$staged_etc/queen.toml" >"$work/settings" ||
    fail "the program does not run here, or refuses the settings: nothing was replaced"
  [ "$(realpath -m "$(setting QUEEN_RAFT_DIR)")" = "$(realpath -m "$data_dir")" ] ||
    fail "data_dir in queen.toml must stay $data_dir: to use another volume, mount it there"
  memory_kib=$(sed -n 's/^MemTotal: *\([0-9]*\).*/\1/p' /proc/meminfo)
  [ "$(setting QUEEN_MEMORY_LIMIT_BYTES)" -le $((memory_kib * 1024)) ] ||
    fail "this machine has only $((memory_kib / 1024)) MiB of memory: lower memory_limit_bytes in every host's queen.toml"
  version=$(staged_queen --version)
  printf '%s\n' "$(recorded .version)" "$version" | sort --version-sort --check=quiet || $force ||
    fail "the folder has $version, but $(recorded .version) is installed: update the folder, or see \"Rolling back\" in docs/upgrading.md"
}

mount_point() {
  path=$(realpath -m "$1")
  while [ ! -e "$path" ]; do path=$(dirname "$path"); done
  findmnt --noheadings --first-only --output TARGET --target "$path"
}

# The node cannot write below an empty mount point, as long as nothing is created there.
check_volume() {
  path=$(realpath -m "$1")
  while [ "$path" != / ]; do
    if findmnt --fstab --mountpoint "$path" >/dev/null 2>&1 && ! mountpoint -q "$path"; then
      fail "$path is in /etc/fstab, but is not mounted: mount it first"
    fi
    path=$(dirname "$path")
  done
  before=$(recorded "$2")
  [ -z "$before" ] || mountpoint -q "$before" || $force ||
    fail "$1 was on a volume at $before, which is not mounted: mount it, or use --force if you have moved its files"
}

# Gives a directory to the node's user, with any files that root has restored into it.
own() {
  mkdir -p "$1"
  find "$1/" -ignore_readdir_race -name lost+found -prune -o ! -uid "$uid" -exec chown -h "$uid:$gid" {} +
  chmod 700 "$1"
}

make_directories() {
  check_volume "$data_dir" .data-volume
  check_volume "$backup_dir" .backup-volume
  if [ -z "$installed" ] && [ -d "$data_dir" ] && ! $force; then
    [ -z "$(find "$data_dir/" -mindepth 1 -maxdepth 1 ! -name lost+found)" ] ||
      fail "$data_dir is not empty: if it holds only this node's data, use --force"
  fi
  own "$data_dir"
  # `queen restore` works beside the data directory.
  if [ "$data_dir" = /var/lib/queen/raft ]; then chown "$uid:$gid" /var/lib/queen; fi
  # Network storage often denies root, so the node's user tries first.
  mkdir -p "$(dirname "$backup_dir")"
  { as_node mkdir -p -m 700 "$backup_dir" && as_node test -w "$backup_dir"; } 2>/dev/null ||
    { own "$backup_dir" && as_node test -w "$backup_dir"; } ||
    fail "user ID $uid cannot write to $backup_dir: create it with that owner, below directories that it may enter"
  install -d -m 755 $etc
  install -d -m 700 $record
  remember .identity "$identity"
  remember .data-volume "$(mount_point "$data_dir")"
  remember .backup-volume "$(mount_point "$backup_dir")"
}

as_node() { setpriv --reuid "$uid" --regid "$gid" --clear-groups env -i -C / PATH="$PATH" "$@"; }

install_files() {
  for name; do
    target=$(destination "$name")
    if same "$stage/$name" "$target"; then
      chown --reference "$stage/$name" "$target"
      chmod --reference "$stage/$name" "$target"
      continue
    fi
    if [ -e "$target" ]; then cp -p "$target" "$work/old/$name"; fi
    case "$overwritten " in *" $target "*)
      replace "$target" "$target.old"
      say "saved this machine's version as $target.old"
    esac
    replace "$stage/$name" "$target"
    say "installed $target"
  done
}

remember_files() {
  for name; do remember "$name" "$(cat "$work/sums/$name")"; done
}

staged() { echo "$stage/$1"; }

# A checksum of everything that the node reads only when it starts. $1 gives a file's path.
fingerprint() {
  for name in $names; do
    case " $reloadable queen-backup.service queen-backup.timer " in
      *" $name "*) ;;
      *) checksum "$($1 "$name")" ;;
    esac
  done | sha256sum | cut -c1-64
}

wait_for_cluster() {
  if [ "$(setting QUEEN_RAFT_REPLICATOR)" = local ]; then return; fi
  plain_text $etc/backup.env | beside_node sh -ec 'set -a; eval "$(cat)"; exec /usr/local/bin/queen cluster wait --timeout "$0"' "$1"
}

roll_back() {
  for name in $names; do
    case " $reloadable " in *" $name "*) continue ;; esac
    if [ -e "$work/old/$name" ]; then replace "$work/old/$name" "$(destination "$name")"; fi
  done
  restart || fail "the node starts neither with the new files nor with the previous ones, which are back in place"
  fail "the node did not start with the new files, and runs with the previous ones again"
}

apply() {
  # These come first, because a cluster with expired certificates cannot become healthy.
  install_files $reloadable
  remember_files $reloadable
  wanted=$(fingerprint staged)
  if ! is_running; then
    install_files $names
    remember_files $names
    # If this start fails, the supervisor repeats it with the same files.
    remember .running "$wanted"
    restart || fail "the node did not start: correct the cause above, and run this again"
    result=started
  elif [ "$wanted" = "$(recorded .running)" ] && [ "$wanted" = "$(fingerprint destination)" ]; then
    install_files $names
    reload
    result='kept running'
  else
    reload
    wait_for_cluster 30s ||
      fail "the changes need a restart, which could stop the cluster now: only the certificates and the backup's token were installed. Run this again when \`queen cluster wait\` succeeds"
    install_files $names
    restart || roll_back
    result=restarted
  fi
  remember_files $names
  remember .running "$wanted"
  remember .version "$version"
  enable_at_boot
  if [ "$result" = restarted ]; then
    wait_for_cluster 5m || fail "the node has restarted, but the cluster is not healthy: do not change another host yet"
  fi
  say "done: the node has $result"
}

case $* in
  '') force=false ;;
  --force) force=true ;;
  *) fail "usage: sudo sh $0 [--force]" ;;
esac
[ "$(id -u)" = 0 ] || fail "run this as root: sudo sh $0"
# The lock is closed in the commands, because a container engine's processes would keep it.
if [ "${INSTALL_IS_LOCKED:-}" != true ]; then
  code=0
  INSTALL_IS_LOCKED=true flock --nonblock --close --conflict-exit-code 75 /run/queen-install.lock sh "$0" "$@" || code=$?
  [ $code != 75 ] || fail "another install.sh is running on this machine"
  exit $code
fi
folder=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
rm -rf $work
mkdir -m 700 $work
trap 'rm -rf $work' EXIT
trap 'exit 1' HUP INT TERM

stage_files
check_identity
prepare
check_edits
set_modes
check_settings
make_directories
apply
