: 2>/dev/null # These two lines keep the script working after an editor on Windows has saved it.
eval "$(sed '1,2s/.*//' "$0" | tr -d '\r')"; exit #
#
# Installs or updates the Queen node of this folder: sudo sh install.sh [--force]
#
# Run it on one host at a time. It restarts the node only if a change requires that, and only
# while every member is healthy. docs/service.md describes it. The other modes, at the end of
# this file, are the steps of `queen deploy`.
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
# The files from before a change that `queen deploy` has yet to confirm.
undo=/usr/local/.queen-previous
# A running node and the backup job read these again by themselves.
reloadable='ca.crt node.pem backup.env'
# So are these, which are never put back. In this order, every state in between is valid.
credentials='jwt.secret.accept jwt.secret jwt.secret.revoked'

say() { printf '%s\n' "$host: $*" >&2; }
fail() { say "$*"; exit 1; }
is_among() { case " $2 " in *" $1 "*) ;; *) return 1 ;; esac; }
digest() { sha256sum | cut -c1-64; }
checksum() {
  if [ ! -e "$1" ]; then
    # For the steps that do not run the program, `queen deploy` sends only its checksum.
    if [ "$1" = "$stage/queen" ]; then echo "${PROGRAM_SUM:-}"; fi
  elif [ "$1" = "$stage/queen" ] || [ "$1" = /usr/local/bin/queen ]; then
    # The program is large, so a run reads each copy once.
    cached=$work/$(stat -L -c '%d %i %s %y' "$1")
    [ -s "$cached" ] || digest <"$1" >"$cached"
    cat "$cached"
  else
    digest <"$1"
  fi
}
# `queen deploy --force` applies to all hosts, so it overrides fewer checks.
is_forced_here() { $force && ! is_among "$action" '--check --reload --restart'; }
recorded() { if [ -e "$record/$1" ]; then cat "$record/$1"; fi; }
same() { [ "$(checksum "$1")" = "$(checksum "$2")" ]; }
setting() { sed -n "s/^$1  *\([^ ]*\).*/\1/p" "$work/settings"; }

# Copies a file with its owner and mode. A crash leaves either the old file or the new one.
replace() {
  cp -p "$1" "$2.new" && sync "$2.new" && mv -f "$2.new" "$2" && sync "$(dirname "$2")" && return
  fail "cannot write $2"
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
  mkdir "$stage" "$work/sums"
  if [ -d $etc ]; then cp -a $etc/. "$stage"; fi
  chmod 755 "$stage"
  for name in queen.toml jwt.secret $reloadable $required; do
    if [ "$name" = queen ] && [ -n "${PROGRAM_SUM:-}" ]; then continue; fi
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
  done
  if [ -n "${PROGRAM_SUM:-}" ]; then echo "$PROGRAM_SUM" >"$work/sums/queen"; fi
  for file in "$work/sums"/*; do
    if [ -n "$(destination "${file##*/}")" ]; then names="$names ${file##*/}"; fi
  done
}

has_files() { [ -d "$1" ] && [ -n "$(find "$1/" -mindepth 1 -maxdepth 1 ! -name lost+found)" ]; }

# A volume that is not mounted may hold data.
has_data() {
  is_running || has_files "$data_dir" || has_files "${installed#* on }" ||
    ! mountpoint -q "$(recorded .data-volume)"
}

node_id() { plain_text "$1" | sed -n 's/^ *raft_node_id *=[^0-9]*\([0-9]*\).*/\1/p'; }

# Prints how the folder's identity differs from this machine's, if it does.
other_identity() {
  if [ "$installed" != "$identity" ]; then
    echo "this machine is $installed, but the folder is for $identity: copy this machine's folder. If it got the wrong one before, see \"A host got another's folder\""
    return
  fi
  # An interrupted first run has installed no secret.
  [ -e "$record/jwt.secret" ] || return 0
  old_id=$(if [ -e $etc/queen.toml ]; then node_id $etc/queen.toml; fi)
  new_id=$(node_id "$stage/queen.toml")
  if [ -n "$old_id" ] && [ -n "$new_id" ] && [ "$old_id" != "$new_id" ]; then
    echo "this machine is node $old_id, but the folder is for node $new_id: correct raft_node_id, or see \"A host got another's folder\""
    return
  fi
  # One of them may have been rotated.
  for name in ca.crt jwt.secret raft.token; do
    if [ -e "$record/$name" ] && same "$work/sums/$name" "$record/$name"; then return; fi
  done
  echo "the folder has another CA and other secrets than this machine: use the directory that it was installed from, or see \"The directory is lost\""
}

check_identity() {
  [ ! -e $etc/queen.env ] ||
    fail "$etc/queen.env exists, but this node reads only queen.toml: see \"Converting an installation\" in docs/service.md"
  identity="$host, run by $supervisor on $data_dir"
  installed=$(recorded .identity)
  if [ -z "$installed" ]; then return; fi
  difference=$(other_identity)
  if [ -z "$difference" ]; then return; fi
  if ! $force || ! is_among "run by $supervisor" "$installed" || has_data; then
    fail "$difference in docs/service.md"
  fi
}

# Prints the distinct entries of a list of revocations.
entries() {
  [ -e "$1" ] || return 0
  plain_text "$1" | tr 'A-Z\t\r' 'a-z \n' | sed 's/#.*//; s/  */ /g; s/^ //; s/ $//; /^$/d' | sort -u
}

is_revoked() { entries "$stage/jwt.secret.revoked" | grep -qx "$1 $(printf %s "$2" | digest)"; }

# Adds the folder's revocations to this machine's, so that an older folder revives nothing.
merge_credentials() {
  list=jwt.secret.revoked
  for file in $etc/$list "$folder/$list"; do
    if entries "$file" | grep -Eqvx '(token|secret) [0-9a-f]{64}'; then
      fail "$file has an invalid line: \`queen token hash\` prints the line for a token"
    fi
  done
  if [ -e $etc/$list ]; then
    entries $etc/$list >"$work/known"
    added=$(entries "$folder/$list" | comm -23 - "$work/known")
    cat $etc/$list >"$stage/$list"
    if [ -n "$added" ]; then printf '%s\n' "$(plain_text $etc/$list)" "$added" >"$stage/$list"; fi
  fi
  older='use the newest copy of the directory, or see "The directory is lost" in docs/service.md'
  if is_revoked secret "$(cat "$stage/jwt.secret")"; then fail "jwt.secret is retired: $older"; fi
  if same "$stage/jwt.secret" $etc/jwt.secret.accept && ! same "$stage/jwt.secret.accept" $etc/jwt.secret; then
    fail "the folder is from before the rotation of jwt.secret: $older"
  fi
  token=$(sed -n 's/^QUEEN_TOKEN=//p' "$stage/backup.env" | tr -d "\"'")
  if [ -e $etc/backup.env ] && { [ -n "${KEEP_TOKEN:-}" ] || is_revoked token "${token%.*}"; }; then
    say "keeping $etc/backup.env, because a node would refuse the folder's token"
    cat $etc/backup.env >"$stage/backup.env"
    recorded backup.env >"$work/sums/backup.env"
  fi
}

# Release 0.5.0 reads neither the revocations nor the second secret.
needs_reloading() { [ -s "$1/jwt.secret.accept" ] || [ -n "$(entries "$1/jwt.secret.revoked")" ]; }

# Keeps a file that has changed only on this machine, and refuses one that has changed in both places.
check_edits() {
  overwritten=
  for name in $names; do
    [ "$name" != jwt.secret.revoked ] || continue
    target=$(destination "$name")
    case $(checksum "$target") in '' | "$(cat "$work/sums/$name")" | "$(recorded "$name")") continue ;; esac
    if $force; then
      overwritten="$overwritten $target"
    elif same "$work/sums/$name" "$record/$name"; then
      say "keeping $target, which was changed on this machine"
      cat "$target" >"$stage/$name"
    elif [ "$action" = --plan ]; then
      echo "conflict $name"
    else
      fail "$target was changed on this machine, and differs from the folder's $name: make them equal, or overwrite it with --force"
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
  if needs_reloading "$stage" && ! grep -q '^JWT_REVOKED_FILE ' "$work/settings"; then
    fail "the folder's program ignores revocations and the second secret: run \`queen init --upgrade\` with a newer one"
  fi
  version=$(staged_queen --version)
  printf '%s\n' "$(recorded .version)" "$version" | sort --version-sort --check=quiet || is_forced_here ||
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
  [ -z "$before" ] || mountpoint -q "$before" || is_forced_here ||
    fail "$1 was on a volume at $before, which is not mounted: mount it, or run install.sh --force if you have moved its files"
}

# Gives a directory to the node's user, with any files that root has restored into it.
own() {
  mkdir -p "$1"
  find "$1/" -ignore_readdir_race -name lost+found -prune -o ! -uid "$uid" -exec chown -h "$uid:$gid" {} +
  chmod 700 "$1"
}

# The same for the backups. Another program's files keep their owners, and it keeps its access.
own_backups() {
  mkdir -p "$backup_dir"
  set -- -name 'queen-[0-9]*Z' -o -name 'queen-unverified*' -o -name queen-damaged -o -name '.queen-*'
  if [ -z "$(find "$backup_dir/" -mindepth 1 -maxdepth 1 ! -name lost+found ! \( "$@" \))" ]; then
    own "$backup_dir"
    return
  fi
  say "warning: $backup_dir has another program's files, which the node's user can now rename or delete"
  find "$backup_dir/" -mindepth 1 -maxdepth 1 \( "$@" \) -exec chown -hR "$uid:$gid" {} + &&
    chgrp "$gid" "$backup_dir" && chmod g+rwx "$backup_dir"
}

make_backup_directory() {
  # Network storage often denies root, so the node's user tries first.
  mkdir -p "$(dirname "$backup_dir")"
  { as_node mkdir -p -m 700 "$backup_dir" && as_node test -w "$backup_dir"; } 2>/dev/null ||
    { own_backups && as_node test -w "$backup_dir"; } ||
    fail "user ID $uid cannot write to $backup_dir: create it with that owner, below directories that it may enter"
}

make_directories() {
  check_volume "$data_dir" .data-volume
  if ! (check_volume "$backup_dir" .backup-volume); then
    [ -n "$installed" ] || exit 1
    say "warning: continuing without the backup storage. Backups fail until it is mounted"
    has_backups=false
  fi
  if [ -z "$installed" ] && ! $force && has_files "$data_dir"; then
    fail "$data_dir is not empty: if it holds only this node's data, use --force"
  fi
  own "$data_dir"
  # `queen restore` works beside the data directory.
  if [ "$data_dir" = /var/lib/queen/raft ]; then chown "$uid:$gid" /var/lib/queen; fi
  if $has_backups; then make_backup_directory; fi
  install -d -m 755 $etc
  install -d -m 700 $record
  remember .data-volume "$(mount_point "$data_dir")"
  if $has_backups; then remember .backup-volume "$(mount_point "$backup_dir")"; fi
  remember .identity "$identity"
}

as_node() { setpriv --reuid "$uid" --regid "$gid" --clear-groups env -i -C / PATH="$PATH" "$@"; }

# Starts a change that can be put back. One that continues another keeps the older files.
begin_change() {
  if [ -e "$old/note" ]; then return; fi
  rm -rf "$old"
  mkdir -m 700 "$old" "$old/files"
  cp -a $record "$old/record"
  printf '%s\n' "${NOTE:-}" >"$work/value"
  replace "$work/value" "$old/note"
}

end_change() {
  rm -f $undo/note
  rm -rf $undo
}

install_files() {
  for name; do
    is_among "$name" "$names" || continue
    target=$(destination "$name")
    if same "$stage/$name" "$target"; then
      chown --reference "$stage/$name" "$target"
      chmod --reference "$stage/$name" "$target"
      continue
    fi
    if [ -e "$target" ] && [ ! -e "$old/files/$name" ] && ! is_among "$name" "$credentials backup.env"; then
      replace "$target" "$old/files/$name"
    fi
    case "$overwritten " in *" $target "*)
      replace "$target" "$target.old"
      say "saved this machine's version as $target.old"
    esac
    replace "$stage/$name" "$target"
    say "installed $target"
  done
  for name; do
    if is_among "$name" "$names"; then remember "$name" "$(cat "$work/sums/$name")"; fi
  done
}

staged() { echo "$stage/$1"; }

# A checksum of everything that the node reads only when it starts. $1 gives a file's path.
fingerprint() {
  for name in $names; do
    case " $credentials $reloadable queen-backup.service queen-backup.timer " in
      *" $name "*) ;;
      *) checksum "$($1 "$name")" ;;
    esac
  done | digest
}

is_current() { [ "$wanted" = "$(recorded .running)" ] && [ "$wanted" = "$(fingerprint destination)" ]; }

wait_for_cluster() {
  if [ "$(setting QUEEN_RAFT_REPLICATOR)" = local ]; then return; fi
  plain_text $etc/backup.env | beside_node sh -ec 'set -a; eval "$(cat)"; exec /usr/local/bin/queen cluster wait --timeout "$0"' "$1"
}

# Puts the previous files back, except for those in $1.
put_back() {
  kept=$1
  if [ -e "$old/files/$program" ] && is_among "$program" "$kept"; then
    say "keeping the new program, because the cluster version may have risen: see \"Rolling back\" in docs/upgrading.md"
  fi
  if [ -e "$old/files/$program" ] && needs_reloading $etc && ! previous_queen token hash --help >/dev/null 2>&1; then
    say "keeping the new program, because the previous one ignores revocations"
    kept="$kept $program"
  fi
  for file in "$old/files"/* "$old/files/.env"; do
    name=${file##*/}
    if [ ! -e "$file" ] || [ ! -e "$(destination "$name")" ] || is_among "$name" "$kept"; then continue; fi
    # The record is first, so that an interruption does not look like an edit on this machine.
    if [ -e "$old/record/$name" ]; then replace "$old/record/$name" "$record/$name"; fi
    if [ "$name" = "$program" ] && [ -e "$old/record/.version" ]; then replace "$old/record/.version" $record/.version; fi
    replace "$file" "$(destination "$name")"
    say "put back $(destination "$name")"
  done
  if [ -e "$old/restarted" ]; then start_node "$(fingerprint destination)"; elif is_running; then reload; fi
}

start_node() {
  : >"$old/restarted"
  rm -f $record/.running
  restart && remember .running "$1"
}

roll_back() {
  if put_back "$reloadable"; then
    fail "the node did not start with the new files, and runs with the previous ones again"
  fi
  # The new program may have raised the version of the data, which the previous one then refuses.
  if [ -e "$old/files/$program" ]; then
    install_files "$program"
    if start_node "$(fingerprint destination)"; then fail "the node runs the new program with the previous settings"; fi
  fi
  fail "the node starts neither with the new settings nor with the previous ones, which are back in place"
}

# `queen deploy` makes this check for all hosts together.
check_lost_data() {
  if [ "$action" = alone ] && ! $force && [ "$(setting QUEEN_RAFT_REPLICATOR)" = local ] && ! has_files "$data_dir" &&
    [ -n "$(as_node find "$backup_dir/" -maxdepth 1 -name 'queen-*Z' 2>/dev/null)" ]; then
    fail "$data_dir is empty, but $backup_dir has backups: see \"Restore a cluster\" in docs/service.md, or start empty with --force"
  fi
}

apply() {
  begin_change
  # These come first, because a cluster with expired certificates cannot become healthy.
  install_files $credentials $reloadable
  wanted=$(fingerprint staged)
  if is_running && is_current; then
    install_files $names
    reload
    result='kept running'
  elif [ "$action" = --reload ]; then
    if is_running; then reload; fi
    return
  elif ! is_running; then
    check_start
    check_lost_data
    install_files $names
    if ! start_node "$wanted"; then
      # The supervisor repeats the start with the same files.
      remember .running "$wanted"
      fail "the node did not start: correct the cause above, and run this again"
    fi
    result=started
  else
    reload
    check_start
    [ "$action" = --restart ] || wait_for_cluster 30s ||
      fail "the changes need a restart, which could stop the cluster now: only the certificates and credentials were installed. Run this again when \`queen cluster wait\` succeeds"
    install_files $names
    if ! start_node "$wanted"; then
      [ "$action" = --restart ] || roll_back
      fail "the node did not start with the new files"
    fi
    result=restarted
  fi
  enable_at_boot
  remember .version "$version"
  if [ "$action" = alone ]; then
    end_change
    [ "$result" != restarted ] || wait_for_cluster 5m ||
      fail "the node has restarted, but the cluster is not healthy: do not change another host yet"
  fi
  say "done: the node has $result"
}

# Runs the script $2 beside the node, with the address and token in the file $1, and the functions
# `get` and `ask`. The token reaches curl on its input, and only with a verified certificate.
with_node() {
  plain_text "$1" | beside_node sh -ec 'eval "$(cat)"
    get() {
      curl --disable --silent --show-error --noproxy "*" --globoff \
        ${QUEEN_CERT_FILE:+--cert "$QUEEN_CERT_FILE" --key "$QUEEN_KEY_FILE"} "$@" 2>&1 | head -n 1
    }
    url=${QUEEN_URL%%,*}
    ask() {
      path=$1
      shift
      echo "header = \"Authorization: Bearer $QUEEN_TOKEN\"" |
        get --max-time 10 --config - ${QUEEN_CA_FILE:+--cacert "$QUEEN_CA_FILE"} "$@" "${url%/}/api/v1/$path"
    }
    eval "$0"' "$2"
}

# Prints the node's responses.
ask_node() {
  with_node "$1" 'health=$(get --max-time 3 --insecure "${url%/}/health")
    settings=$(ask system/settings)
    printf "health %s\nsettings %s\n" "$health" "$settings"
    case $settings in *\"members\"*) ;; *) exit 1 ;; esac'
}

# Releases before 0.8.0 stored plain text in an encrypted queue if the node had no key. Later ones
# refuse its writes.
check_encryption() {
  if [ "$(setting QUEEN_ENCRYPTION_KEY)" != '<unset>' ] || ! is_running; then return; fi
  if printf '%s\n' 'queen 0.8.0' "$(recorded .version)" | sort --version-sort --check=quiet; then return; fi
  queues=$(with_node $etc/backup.env 'ask resources/queues
    echo
    for tenant in $(ask "resources/usage?limit=10000" | grep -o "\"tenant\":\"[0-9a-f-]*" | cut -c11- | sort -u); do
      ask resources/queues --header "x-queen-tenant: $tenant"
      echo
    done' | sed 's/{"id":/\n/g' | sed -n '/"encryptionEnabled":true/s/.*,"queue":\(.*\),"namespace":.*"storage":.*/\1/p' | sort -u | tr '\n' ' ')
  [ -z "$queues" ] ||
    fail "these queues have encryptionEnabled, but the node has no key, so $version would refuse their writes: ${queues}Set encryption_key_file on every host, or turn the option off: see docs/upgrading.md"
}

print_status() {
  if [ -e $record/jwt.secret ]; then echo installed; fi
  if [ -e $undo/note ]; then sed 's/^/note /' $undo/note; fi
  if [ -e $undo/restarted ]; then echo restarted; fi
  entries $etc/jwt.secret.revoked | sed 's/^/revoked /'
  is_running || return 0
  echo running
  if ask_node "$folder/backup.env"; then
    echo accepts-token
  elif [ -e $etc/backup.env ] && ! same "$folder/backup.env" $etc/backup.env; then
    ask_node $etc/backup.env || true
  fi
}

# Prints the settings of the file $2 that $3 lacks, without any value that may be secret.
print_settings() {
  plain_text "$3" >"$work/other"
  plain_text "$2" | grep -vxFf "$work/other" | grep -E '^[a-z0-9_]+ *=' |
    sed -E "s/^([^=]*(secret|token|key|url|source|password|header)[^=]*=).*/\1 .../; s/^/setting $1 /"
}

print_plan() {
  for name in $names; do
    same "$stage/$name" "$(destination "$name")" || echo "changes $name"
  done
  if [ -e $etc/queen.toml ]; then
    print_settings - $etc/queen.toml "$stage/queen.toml"
    print_settings + "$stage/queen.toml" $etc/queen.toml
  fi
  wanted=$(fingerprint staged)
  is_current || echo needs-restart
  [ -e $record/.version ] || echo unfinished
}

# It needs neither valid settings nor a volume, so that it works on a broken host.
install_credentials() {
  names=$(for name in $credentials; do if [ -e "$folder/$name" ]; then echo "$name"; fi; done | tr '\n' ' ')
  check_edits
  merge_credentials
  set_modes
  install_files $credentials
  if is_running; then reload; fi
}

check_folder() {
  prepare
  check_edits
  merge_credentials
  set_modes
  check_settings
  if [ "$version" != "$(recorded .version)" ]; then check_encryption; fi
  make_directories
}

action=alone force=false has_backups=true
for argument; do
  case $action,$argument in
    *,--force) force=true ;;
    alone,--status | alone,--plan | alone,--credentials | alone,--prepare) action=$argument ;;
    alone,--check | alone,--reload | alone,--restart | alone,--put-back | alone,--confirm) action=$argument ;;
    *) fail "usage: sudo sh $0 [--force]" ;;
  esac
done
[ "$(id -u)" = 0 ] || fail "run this as root: sudo sh $0"
# The lock is closed in the commands, because a container engine's processes would keep it.
if [ "${INSTALL_IS_LOCKED:-}" != true ]; then
  # The last step of an interrupted `queen deploy` may still be running.
  if [ "$action" = alone ]; then patience=0; else patience=30; fi
  code=0
  INSTALL_IS_LOCKED=true flock --wait $patience --close --conflict-exit-code 75 /run/queen-install.lock sh "$0" "$@" || code=$?
  [ $code != 75 ] || fail "another install.sh is running on this machine"
  exit $code
fi
folder=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
if is_among "$action" '--status --plan --credentials'; then work=/run/queen-install; fi
stage=$work/stage
if [ "$action" = alone ]; then old=$work/old; else old=$undo; fi
rm -rf $work
mkdir -m 700 $work
trap 'rm -rf $work' EXIT
trap 'exit 1' HUP INT PIPE TERM

inspect_host
case $action in
  --status) print_status; exit ;;
  # Keeps the last change for good.
  --confirm) end_change; exit ;;
esac
stage_files
check_identity
stage_program
case $action in
  --plan) check_edits; merge_credentials; print_plan; print_status ;;
  --credentials) install_credentials ;;
  # Creates the user, the image and the directories for a restore, and starts nothing.
  --prepare) check_folder ;;
  # The same, with the checks of --restart.
  --check) check_folder; check_start ;;
  --put-back)
    put_back "${KEEP_PROGRAM:+$program}" || fail "the node does not start with the previous settings either"
    end_change ;;
  # --reload never starts or stops the node. --restart leaves the cluster's health to its caller.
  *) check_folder; apply ;;
esac
