# The guide on hosts with systemd.

# The user `queen` gets another ID on b, as on hosts with different packages.
prepare_host() { [ "$1" != b ] || on b useradd --system other; }

install_cluster() {
  guide 'Install 1'
  guide 'Install 2'
  guide 'Install 3'
}

await_start_attempt() { eventually prints queen-mounted on "$1" systemctl list-jobs; }

scheduled_backup() {
  on "$1" 'systemctl is-active queen-backup.timer; mkdir /run/systemd/system/queen-backup.timer.d
    printf "[Timer]\nOnActiveSec=1\nAccuracySec=1\nRandomizedDelaySec=0\n" >/run/systemd/system/queen-backup.timer.d/soon.conf
    systemctl daemon-reload; systemctl restart queen-backup.timer'
}

. "$scripts/cluster.sh"

step 'a cluster without a majority is repaired'
for host in b c; do on $host 'echo "no_such_key = 1" >>/etc/queen/queen.toml; systemctl stop queen'; done
queen deploy prod --force
queen cluster wait --healthy-for 1s

step 'a fourth host'
cluster_host d
guide 'Add, replace or remove a host 1'
says 'queen cluster add 4 --raft d:7400 --http d:6632' queen deploy prod
queen cluster add 4 --raft d:7400 --http d:6632
prints 'all 4 members' queen cluster wait --healthy-for 1s
