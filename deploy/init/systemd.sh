# The steps for systemd.
supervisor=systemd
required='queen queen.service queen-backup.service queen-backup.timer'

destination() {
  case $1 in
    queen) echo /usr/local/bin/queen ;;
    *.service | *.timer) echo "/etc/systemd/system/$1" ;;
    *) echo "$etc/$1" ;;
  esac
}

prepare() {
  [ -d /run/systemd/system ] || fail "systemd does not run on this machine: use \`queen init --compose\`"
  getent group queen >/dev/null || groupadd --system queen
  getent passwd queen >/dev/null ||
    useradd --system --gid queen --home-dir /var/lib/queen --shell /usr/sbin/nologin queen
  uid=$(id -u queen)
  gid=$(getent group queen | cut -d: -f3)
}

staged_etc=$stage
staged_queen() { as_node "$stage/queen" "$@"; }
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
