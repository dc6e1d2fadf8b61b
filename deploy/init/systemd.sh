# The steps for systemd.
supervisor=systemd
required='queen queen.service queen-backup.service queen-backup.timer'
program=queen

destination() {
  case $1 in
    queen) echo /usr/local/bin/queen ;;
    *.service | *.timer) echo "/etc/systemd/system/$1" ;;
    *) echo "$etc/$1" ;;
  esac
}

inspect_host() {
  [ -d /run/systemd/system ] || fail "systemd does not run on this machine: use \`queen init --compose\`"
  [ "$action" != --plan ] || command -v curl >/dev/null || fail "install curl, with which \`queen deploy\` asks the node"
  if getent passwd queen >/dev/null; then read_ids; fi
}

stage_program() { :; }
check_start() { :; }

prepare() {
  staged_etc=$stage
  getent group queen >/dev/null || groupadd --system queen
  getent passwd queen >/dev/null ||
    useradd --system --gid queen --home-dir /var/lib/queen --shell /usr/sbin/nologin queen
  read_ids
}

read_ids() {
  uid=$(id -u queen)
  gid=$(getent group queen | cut -d: -f3)
}

staged_queen() { as_node "$stage/queen" "$@"; }
previous_queen() { "$old/files/queen" "$@"; }
beside_node() { as_node "$@"; }
is_running() { systemctl is-active --quiet queen; }
reload() { systemctl daemon-reload && systemctl reload queen; }

restart() {
  systemctl daemon-reload && systemctl restart queen && return
  journalctl --unit queen --lines 10 --output cat --no-pager >&2
  return 1
}

enable_at_boot() {
  systemctl enable --quiet queen queen-backup.timer
  systemctl start queen-backup.timer
}
