# The steps of a restore on one host. `host.rs` sets data_dir, backup_root, is_compose and image,
# and appends the call of one step. Every step can be repeated. The folder's install.sh may be that
# of an earlier release.
# shellcheck shell=sh disable=SC2016,SC2154
export LC_ALL=C
etc=/etc/queen
# The ID of the last restore that has changed this host's data, and `emptied` or `ready`.
marker=$etc/.restored
data=$(realpath -m "$data_dir")
# The old data and the restored copy stay on the data's file system, so that a move is a rename.
if mountpoint -q "$data"; then beside=$data/; else beside=$data.; fi
staged=${beside}restore-staged

fail() { printf '%s\n' "$*" >&2; exit 1; }
checksum() { sha256sum | cut -c1-64; }
plain_text() { sed '1s/^\xef\xbb\xbf//; s/\r$//' "$1"; }
content() { if [ -e "$1" ]; then cat "$1"; fi; }
setting() { sed -n "s/^$1  *\([^ ]*\).*/\1/p" .settings; }
bytes_in() { if [ -e "$1" ]; then du -s -B1 "$1" | cut -f1; else echo 0; fi; }
# Exit code 3 reports findings with which a node starts.
tolerant() { "$@" || [ $? = 3 ]; }
# A step can outlive its connection.
lock() { exec 9>/run/queen-restore.lock; flock 9; }

engine() {
  if docker compose version >/dev/null 2>&1; then docker "$@"; else podman "$@"; fi
}

# Runs a command as the owner of $1, because network storage often denies root. The capability
# keeps its access to this host's own files.
as_owner() {
  owner=$(stat -L -c %u "$1")
  shift
  setpriv --reuid "$owner" --inh-caps +dac_override --ambient-caps +dac_override env -i PATH="$PATH" "$@"
}

mark() {
  echo "$*" >$marker.new
  sync $marker.new
  mv $marker.new $marker
  sync $etc
}

is_running() {
  if $is_compose; then
    [ "$(engine container inspect --format '{{.State.Running}}' queen 2>/dev/null)" = true ]
  else
    case $(systemctl is-active queen) in inactive | failed | unknown) false ;; esac
  fi
}

# Prints the volume of /etc/fstab that $1 should be on, if that is not mounted.
unmounted() {
  path=$(realpath -m "$1")
  while [ "$path" != / ]; do
    if findmnt --fstab --mountpoint "$path" >/dev/null 2>&1 && ! mountpoint -q "$path"; then
      echo "$path"
      return
    fi
    path=$(dirname "$path")
  done
}

# Whether the volume of $1 is missing, by /etc/fstab or by the record $2 of install.sh.
lacks_volume() {
  recorded=$(content "$etc/.installed/$2")
  [ -n "$(unmounted "$1")" ] || { [ -n "$recorded" ] && ! mountpoint -q "$recorded"; }
}

# Prints `empty` if the host has no data, and `backups` if the directory $1 has any.
inspect() {
  if ! lacks_volume "$data" .data-volume && { [ ! -d "$data" ] || [ -z "$(entries "$data")" ]; }; then echo empty; fi
  if [ -d "$1" ] && [ -n "$(as_owner "$1" find "$1/" -maxdepth 1 -name 'queen-*Z' -print -quit)" ]; then echo backups; fi
}

survey() {
  # After `stop` and a reboot, the supervisor tries in vain.
  if [ -e $etc/queen.toml ] && is_running; then echo running; fi
  if [ -e $marker ]; then echo "restored $(cat $marker)"; fi
  content $etc/jwt.secret.revoked | awk '{ print "revoked " $0 }'
}

list_backups() {
  volume=$(unmounted "$backup_root")
  [ -z "$volume" ] || fail "$volume is in /etc/fstab, but is not mounted, and may hold the newest backup: mount it, or remove it there"
  for dir in "$backup_root"/*/; do
    case $dir in */lost+found/ | */\*/) continue ;; esac
    as_owner "$dir" find "$dir" -mindepth 1 -maxdepth 1 -type d -name 'queen-*Z' -printf '%p\n'
  done
}

find_program() {
  if [ -n "$image" ]; then
    engine run --rm --network none --entrypoint cat "$image" /usr/local/bin/queen >queen
  fi
  chmod 755 queen
  ./queen --version >/dev/null || fail "the program does not run outside a container: see \"Restore by hand\" in docs/service.md"
}

# Builds the next /etc/queen in .etc, as install.sh would.
read_settings() {
  find_program
  mkdir .etc
  if [ -d $etc ]; then cp -RL $etc/. .etc; fi
  for name in *; do
    [ "$name" != queen ] || continue
    if [ ! -e ".etc/$name" ] || [ "$(plain_text "$name" | checksum)" != "$(content "$etc/.installed/$name")" ]; then
      cp "$name" .etc
    fi
  done
  config=$PWD/.etc/queen.toml
  sed "s|$etc/|$PWD/.etc/|g" queen.toml >"$config"
  env -i ./queen config --verify --config "$config" >.settings
}

dump_keys() {
  groups=$(as_owner "${1%/*}" find "$1" -maxdepth 3 -name store -printf '%h\n') && [ -n "$groups" ] || return
  printf '%s\n' "$groups" | sort -r | while read -r group; do
    as_owner "${1%/*}" ./queen store dump "$group" --keyspace kv --json || exit
  done
}

# Prints a line for each backup: the row of its history ID, `none` or `unreadable`.
histories() {
  find_program
  for backup; do
    row=$({ dump_keys "$backup" || echo unreadable; } |
      sed -n '/^unreadable$/p; /"key":"history",.*"namespace":"backups","tenant":"71756565-6e20-706c-6163-656d656e7400"/p' | tail -n 1)
    printf '%s\n' "${row:-none}"
  done
}

# Prints the bytes of a backup, those of its stores, its number of groups and its key's fingerprint.
describe() {
  sums=$(as_owner "${1%/*}" cat "$1/queen-backup.sums")
  echo "$sums" | awk 'NF == 3 { all += $2 } $3 ~ /data.mdb$/ { stores += $2; groups++ }
    END { printf "%.0f %.0f %d\n", all, stores, groups }'
  case $sums in *' ENCRYPTION'*) as_owner "${1%/*}" cat "$1/ENCRYPTION" ;; esac
}

# install.sh accepts a folder that shares the CA, the JWT secret or the Raft token with the host. After
# the loss of the directory, only the token is shared, and a restore replaces it. So this puts the
# host's token into the copy of the folder, if its checksum is among $1.
use_former_token() {
  recorded=$(content $etc/.installed/raft.token)
  for file in $etc/raft.token $etc/raft.token.before-restore-*; do
    [ -e "$file" ] || continue
    sum=$(checksum <"$file")
    [ "$file" = $etc/raft.token ] || [ "$sum" = "$recorded" ] || continue
    case " $1 " in *" $sum "* | *" ${recorded:-none} "*) cp "$file" raft.token; return ;; esac
  done
}

# `stop` moves the host's token and settings aside, so install.sh must not take them for edits.
as_after_stop() {
  use_former_token "$1"
  sum=$(content $etc/queen.toml | checksum)
  if [ "$sum" != "$(content $etc/.installed/queen.toml)" ] && [ "$sum" = "$(settings_without_join | checksum)" ]; then
    cp $etc/queen.toml queen.toml
  fi
}

settings_without_join() { plain_text queen.toml | sed '/^raft_join = true$/d'; }

# Checks that this host accepts the folder, and can run a backup with the fingerprint $1 and $2 groups.
# $3 has the former tokens. Prints the used and the free bytes of its volume, and the percentage at
# which a node refuses pushes. Then prints the credentials that the host keeps, because it has its own.
check() {
  if $is_compose && lacks_volume "$backup_root" .backup-volume; then
    fail "the containers cannot be created without the backup storage: mount it first"
  fi
  volume=$(unmounted "$data")
  [ -z "$volume" ] || fail "$volume is in /etc/fstab, but is not mounted: mount it first"
  ! findmnt --list --noheadings --output TARGET | awk -v dir="$data/" 'index($0, dir) == 1' | grep . >&2 ||
    fail "a volume is mounted inside $data: see \"Restore by hand\" in docs/service.md"
  if [ -e $etc/queen.toml ]; then
    case $(checksum <$etc/queen.toml) in
      "$(content $etc/.installed/queen.toml)" | "$(plain_text queen.toml | checksum)") ;;
      "$(settings_without_join | checksum)") ;;
      *) fail "$etc/queen.toml was changed on this machine, and a restore installs the folder's: make them equal" ;;
    esac
  fi
  read_settings
  [ "$(setting QUEEN_RAFT_GROUPS)" = "$2" ] ||
    fail "the backup has another number of Raft groups: set raft_groups = $2 in every folder's queen.toml"
  [ "$(setting QUEEN_RAFT_TOKEN_ACCEPT)" = '<unset>' ] ||
    fail "old members could join with the second Raft token: remove raft_token_accept from the folder's settings"
  if [ -n "$1" ]; then
    remedy='put its key in every folder, and name it with encryption_key_file in queen.toml'
    [ "$(setting QUEEN_ENCRYPTION_KEY)" != '<unset>' ] || fail "the backup is encrypted: $remedy"
    mkdir .key
    printf %s "$1" >.key/ENCRYPTION
    tolerant env -i ./queen --config "$config" doctor .key >/dev/null || fail "the backup has another encryption key: $remedy"
  fi
  path=$data
  while [ ! -e "$path" ]; do path=$(dirname "$path"); done
  df -B1 --output=used,avail "$path" | awk -v reused="$(bytes_in "$staged")" -v limit="$(setting QUEEN_RAFT_DISK_HIGH_PCT)" \
    'NR == 2 { printf "%.0f %.0f %d\n", ($1 > reused ? $1 - reused : 0), $2 + reused, limit }'
  for name in ca.crt node.pem backup.env; do
    [ "$(plain_text ".etc/$name" | checksum)" = "$(plain_text "$name" | checksum)" ] || echo "$name"
  done
  # `prepare` finds the same, but is not part of a dry run.
  if [ -e $etc/.installed/.identity ] && command -v curl >/dev/null && grep -q -e --plan install.sh; then
    as_after_stop "$3"
    sh install.sh --plan >.plan
    edited=$(sed -n 's/^conflict //p' .plan | xargs)
    [ -z "$edited" ] || fail "these files were changed on this machine, and differ from the folder's: $edited. Make them equal"
  fi
}

# Reads every byte of the backup $1, and writes nothing.
examine() {
  read_settings
  tolerant as_owner "${1%/*}" ./queen --config "$config" doctor "$1" >&2
}

prepare() {
  grep -q -e --prepare install.sh || fail "this install.sh cannot prepare a restore: refresh it with \`queen init --out DIR --upgrade\`"
  as_after_stop "$1"
  # A new system may have the old data volume, whose content is moved aside before a node starts.
  if [ -e $etc/.installed/.identity ]; then sh install.sh --prepare; else sh install.sh --prepare --force; fi
}

# Restores the backup $2 beside the data, for the restore $1. The rest is for `queen promote-dir`.
stage() {
  id=$1 backup=$2
  shift 2
  lock
  read_settings
  # No node has ever served from this copy.
  rm -rf "$staged"
  mkdir -m 700 "$staged"
  if tolerant as_owner "${backup%/*}" ./queen --config "$config" restore --from "$backup" --to "$staged/$id" >&2 &&
    { [ $# = 0 ] || env -i ./queen --config "$config" promote-dir "$staged/$id" "$@" >/dev/null; }; then
    sync -f "$staged"
  else
    rm -rf "$staged"
    exit 1
  fi
}

has_copy() {
  [ "$(content $marker | cut -d' ' -f1)" = "$1" ] || [ -d "$staged/$1" ] || fail "the restored copy in $staged is missing"
}

stop() {
  [ "$(content $marker)" != "$1 ready" ] || return 0
  if $is_compose; then
    for container in queen-backup queen; do
      engine container inspect $container >/dev/null 2>&1 || continue
      engine stop -t 90 $container
      engine rm --force $container
    done
  elif [ -e /etc/systemd/system/queen.service ]; then
    systemctl stop queen
  fi
  [ ! -e "$data/queen.lock" ] || flock --wait 10 "$data/queen.lock" true || fail "another process uses $data: stop it"
  # Without these, a reboot starts neither the old member nor an empty one with the old settings.
  for name in queen.toml raft.token; do
    if [ -e $etc/$name ]; then mv --backup=numbered $etc/$name "$etc/$name.before-restore-$1"; fi
  done
  sync $etc
}

entries() {
  dir=$1
  shift
  find "$dir" -mindepth 1 -maxdepth 1 ! -name lost+found ! -name restore-staged ! -name 'before-restore-*' "$@"
}

# Moves the old data aside and prints its place. Then moves the copy in, if this host has it.
replace_data() {
  lock
  aside=${beside}before-restore-$1
  if [ "$(content $marker | cut -d' ' -f1)" != "$1" ]; then
    if [ -n "$(entries "$data")" ]; then
      install -d -m 700 "$aside"
      entries "$data" -exec mv --backup=numbered -t "$aside" {} +
      sync -f "$data"
    fi
    mark "$1" emptied
  fi
  if [ -d "$staged/$1" ]; then
    entries "$staged/$1" -exec mv -t "$data" {} +
    rmdir "$staged/$1" "$staged"
    sync -f "$data"
  fi
  mark "$1" ready
  if [ -d "$aside" ]; then echo "$aside"; fi
}

# `prepare` has shown that the host belongs to the folder. Once it has the folder's JWT secret,
# install.sh sees that without the former token.
install_node() {
  if [ -e $etc/.installed/jwt.secret ] && [ "$(plain_text jwt.secret | checksum)" != "$(cat $etc/.installed/jwt.secret)" ]; then
    cp raft.token .token
    use_former_token "$(content $etc/.installed/raft.token)"
    sh install.sh --credentials
    mv .token raft.token
  fi
  sh install.sh
}

# Runs `queen cluster` against this host's node.
cluster() {
  set -- sh -ec 'set -a; eval "$(cat)"; exec /usr/local/bin/queen cluster "$@"' sh "$@"
  if $is_compose; then set -- engine exec --interactive queen "$@"; fi
  plain_text $etc/backup.env | "$@"
}
