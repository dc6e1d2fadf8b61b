# The units in $UNITS, installed by hand with only queen.env. Every case runs, also after a
# failure, so that another release shows all of its faults.

export QUEEN_URL=http://a:6632
patience=60
serves() { curl -fsS --max-time 5 "${1:-$QUEEN_URL}/health"; }
property() { on a systemctl show -P "$1" "${2:-queen}"; }
has_restarted() { (($(property NRestarts "${2:-queen}") >= $1)); }
set_variable() { on a "echo $1 >>/etc/queen/queen.env"; }
drop_in() { on a "mkdir -p /etc/systemd/system/$1.service.d; printf '[Service]\n$2\n' >/etc/systemd/system/$1.service.d/test.conf; systemctl daemon-reload"; }
has_tried_to_start() { serves || has_restarted 1 || prints queen-mounted on a systemctl list-jobs; }

# The cases call the node from another machine, so it is opened.
reset() {
  on a 'rm -rf /disk-is-* /etc/queen/queen.toml /etc/systemd/system/queen*.d; systemctl daemon-reload
    systemctl stop "queen*"; systemctl reset-failed; systemctl start srv-data.mount
    rm -rf /var/lib/queen /disk/*; cp /opt/deploy/queen.env /etc/queen/
    echo JWT_ENABLED=false >>/etc/queen/queen.env; systemctl start queen'
  eventually serves
}

# Reboots with the file $1 in place, while the settings name a directory on the volume.
boot_without_volume() {
  # The node could write below the mount point too.
  on a 'umount /srv/data; rm -rf /srv/data/*; chown queen /srv/data /disk; mount /srv/data'
  drop_in queen ReadWritePaths=/srv/data
  on a systemctl restart queen
  eventually serves
  queen push orders '"kept"'
  on a touch "$1"
  reboot a
  eventually has_tried_to_start
  equal "$(on a ls /srv/data)" ''
  on a rm "$1"
  eventually prints kept queen pop orders
  refused '' grep 'Failed unmounting' hosts/a/console
}

the_template_serves_only_its_own_machine() {
  on a 'cp /opt/deploy/queen.env /etc/queen/; systemctl restart queen'
  eventually on a queen push orders 1
  refused 'only its own machine' queen push orders 1
}

a_late_volume() {
  set_variable 'QUEEN_RAFT_DIR=/srv/data/my raft'
  boot_without_volume /disk-is-late
}

a_volume_that_fails_to_mount_behind_a_link() {
  on a ln -sfn /srv/data /opt/link
  set_variable QUEEN_RAFT_DIR=/opt/link/raft
  boot_without_volume /disk-is-broken
}

a_late_volume_that_queen_toml_names() {
  on a "echo JWT_ENABLED=false >/etc/queen/queen.env; echo 'data_dir = \"/srv/data/raft\"' >/etc/queen/queen.toml"
  boot_without_volume /disk-is-late
  on a test -d /disk/raft/qlog
}

an_unreadable_queen_toml() {
  on a 'install -m 600 /dev/null /etc/queen/queen.toml'
  refused failed on a systemctl restart queen
}

a_lasting_storage_fault() {
  on a chmod 0 /var/lib/queen/raft/qlog
  curl -s "$QUEEN_URL/api/v1/push" --json '{"items":[{"queue":"new","payload":1}]}' || true
  eventually has_restarted 6
  on a chmod 700 /var/lib/queen/raft/qlog
  eventually serves
}

a_late_address() {
  local started=$SECONDS
  set_variable QUEEN_BIND_ADDR=10.77.0.21
  on a systemctl restart --no-block queen
  eventually has_restarted 6
  ((SECONDS - started >= 25))
  ip -n a address add 10.77.0.21/24 dev eth0
  eventually serves http://10.77.0.21:6632
}

a_mistyped_setting() {
  set_variable QUEEN_DEFAULT_PRESET=recomended
  refused failed on a systemctl restart queen
}

a_start_that_outlasts_the_default_timeout() {
  on a 'echo DefaultTimeoutStartSec=5 >>/etc/systemd/system.conf'
  drop_in queen 'ExecStart=\nExecStart=sh -c "sleep 8; exec queen"'
  local code=0
  on a systemctl restart queen && serves || code=$?
  on a sed -i /^DefaultTimeoutStartSec/d /etc/systemd/system.conf
  equal $code 0
}

sighup() {
  local pid
  pid=$(property MainPID)
  on a "kill -HUP $pid"
  eventually prints 'received SIGHUP' on a journalctl "_PID=$pid"
  on a systemctl reload queen
  serves
  equal "$(property MainPID)" "$pid"
}

the_settings_of_the_service() {
  on a "grep '^QUEEN_DEFAULT_PRESET  *recommended' /run/queen/settings"
  prints /run/queen/settings ssh a 'queen config 2>&1'
}

the_sandboxes() {
  on a 'for unit in queen queen-backup; do systemd-analyze security --threshold=20 $unit >/tmp/score; tail -n 1 /tmp/score; done'
}

a_backup_while_the_node_is_down() {
  drop_in queen-backup RestartSec=5
  on a 'install -d -o queen -g queen -m 0700 /var/backups/queen; systemctl stop queen'
  refused failed on a systemctl start queen-backup
  on a systemctl start queen
  eventually on a 'ls -d /var/backups/queen/queen-*Z'
  # Successes do not reach the start limit.
  on a 'for run in 1 2 3 4 5 6; do systemctl start queen-backup; done'
}

a_worker() {
  local pid
  on a 'useradd --system queen-worker; install -D -m 0600 /opt/deploy/worker.env /etc/queen/workers/billing.env'
  refused failed on a systemctl start queen-worker@billing
  on a 'echo COMMAND=echo charged >>/etc/queen/workers/billing.env; systemctl restart queen-worker@billing'
  pid=$(property MainPID queen-worker@billing)
  on a "kill -HUP $pid"
  queen push orders 1
  eventually prints charged on a journalctl -u queen-worker@billing
  equal "$(property MainPID queen-worker@billing)" "$pid"
}

new_host a
add_volume a /srv/data
cp bin/queen hosts/a/fs/usr/local/bin/
cp -r "$UNITS" hosts/a/fs/opt/deploy
on a 'cd /opt; cp deploy/queen-*.service /etc/systemd/system/; sh -e' <guide/'The unit without init 1'

failures=0
for case in the_template_serves_only_its_own_machine \
  a_late_volume a_volume_that_fails_to_mount_behind_a_link a_late_volume_that_queen_toml_names \
  an_unreadable_queen_toml a_lasting_storage_fault a_late_address a_mistyped_setting \
  a_start_that_outlasts_the_default_timeout sighup the_settings_of_the_service the_sandboxes \
  a_backup_while_the_node_is_down a_worker; do
  step "${case//_/ }"
  reset
  # In a condition, a function would continue after a failed command.
  $case &
  wait $! || { step FAILED; failures=$((failures + 1)); }
done
equal $failures 0
