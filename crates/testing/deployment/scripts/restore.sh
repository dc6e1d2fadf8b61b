# Restores with the command and by hand, from the folders that a release wrote. The cluster has an
# encryption key and two Raft groups.

# On b and d, the data directory is a mount point, and the user `queen` has another ID.
empty_host() {
  if [ -e "hosts/$1" ]; then replace_host "$1"; else new_host "$1"; fi
  if [[ $1 == [bd] ]]; then add_volume "$1" /var/lib/queen/raft; on "$1" useradd --system other; fi
  on "$1" 'mkdir /var/backups/queen; echo "/storage /var/backups/queen none bind" >>/etc/fstab
    systemctl daemon-reload; mount /var/backups/queen'
}

use() { set -a; . "$1/operator.env"; set +a; }
restore() { queen deploy prod --restore "$@"; }
last_restore() { jq -r .id prod/authority/restore.json; }
newest() { (cd storage; printf '%s\n' "$1"/queen-*Z | tail -n 1); }
has_orders() { equal "$(queen pop orders --group "$SRANDOM" --batch 100 | cut -f 4 | xargs)" "$1"; }
has_members() { prints "all $1 members" queen cluster wait --healthy-for 1s; }
typing() { script --quiet --return --command "${*:2}" /dev/null <<<"$1"; }

state() {
  find prod -type f ! -name queen | sort | xargs cksum
  for host in a b c; do on $host 'systemctl show -P MainPID queen; ls -A /etc/queen /usr/local /var/lib/queen'; done
}

# Restores with an ssh that loses its connection to the host $1 after the step $2.
interrupted() {
  mkdir -p failing
  cat >failing/ssh <<SSH
#!/bin/bash
$home/bin/ssh "\$@" || exit
[[ \$3 != $1 || \${4##*'\\012'} != *$2* ]] || exit 255
SSH
  chmod +x failing/ssh
  PATH=$home/failing:$PATH refused 'the same command continues it' restore "${@:3}"
}

step 'a single node'
empty_host d
strip -o released "$RELEASED"
./released init --hosts d --out single
queen deploy single
use single
refused 'no reachable host has a backup' queen deploy single --restore
queen push orders 8
on d systemctl start queen-backup
queen push orders 9
refused 'not confirmed' typing no queen deploy single --restore
has_orders '8 9'
typing yes queen deploy single --restore
has_orders 8
on d 'queen doctor /var/lib/queen/raft/before-restore-*'
destroy_host d

step 'a cluster with backups of different ages'
./released init --hosts a,b,c --out prod
openssl rand -hex 32 | tee prod/hosts/{a,b,c}/data.key >data.key
sed -i '1a encryption_key_file = "data.key"\nraft_groups = 2' prod/hosts/*/queen.toml
for host in a b c; do empty_host $host; done
queen deploy prod
use prod
eventually curl -fsS --cacert prod/ca.crt --oauth2-bearer "$QUEEN_TOKEN" https://a:6632/api/v1/configure \
  --json '{"queue":"orders","options":{"encryptionEnabled":true}}'
queen push orders 1
on a systemctl start queen-backup
queen push orders 2
on b systemctl start queen-backup
queen push orders 3

step 'refusals and a dry run change nothing'
before=$(state)
refused 'several histories' restore
prints "will start from $(newest a)" typing "$(newest a)" queen deploy prod --restore --dry-run
refused 'raft_groups = 1' restore --backup "$(newest d)"
mv storage/d other-history
refused 'confirm that with --stop-running' restore
openssl rand -hex 32 >prod/hosts/c/data.key
refused 'another encryption key' restore --stop-running
cp data.key prod/hosts/c/
sed -i 's/^encryption/#&/' prod/hosts/a/queen.toml
refused 'the backup is encrypted' restore --stop-running
sed -i 's/^#encryption/encryption/' prod/hosts/a/queen.toml
damaged=storage/b/queen-$(date -u +%Y%m%dT%H%M%S.999Z)
cp -a "storage/$(newest b)" $damaged
truncate -s -1 "$(find $damaged -name '*.qlog' -print -quit)"
refused 'no node was stopped' restore --stop-running
sed -i '/qlog$/s/ [0-9]* / 999999999999999 /' $damaged/queen-backup.sums
refused 'more free space' restore --stop-running
rm -r $damaged
equal "$(state)" "$before"

step 'the old hosts, with interruptions, and one switched off'
cp -a prod older
# Only one host knows of this revocation.
(. prod/app.env; queen token hash <<<"$QUEEN_TOKEN") | on b 'cat >>/etc/queen/jwt.secret.revoked'
power_off c
refused 'confirm that with --switched-off c' restore --stop-running
interrupted a replace_data --stop-running --switched-off c
refused 'with --restore first' queen deploy prod
reboot b
interrupted a add --switched-off c
queen push orders 4
restore --switched-off c
has_orders '1 2 4'
on a 'test -d /var/lib/queen/raft.before-restore-*/store'
on b 'test -d /var/lib/queen/raft/before-restore-*/store'
refused differ cmp {older,prod}/hosts/a/raft.token

step 'the old member returns'
boot c
refused 'with --restore first' queen deploy prod
has_members 2
restore --stop-running
has_members 3
for host in a b c; do (. prod/app.env; refused revoked queen queues --url https://$host:6632); done

step 'a second run'
guide 'Restore a cluster 1'
refused 'another copy' queen deploy older --restore --stop-running
has_orders '1 2 4'
on b systemctl start queen-backup

step 'by hand, on empty hosts'
guide 'Restore by hand 1' '/ mv /s/a b c/a c/'
for host in a b c; do empty_host $host; done
sed -i /^raft_join/d prod/hosts/*/queen.toml
guide 'Restore by hand 2'
guide 'Restore by hand 3'
guide 'Restore by hand 4'
guide 'Restore by hand 5'
has_members 3
has_orders '1 2 4'

step 'a later disaster: empty hosts, and the backup of a removed member'
queen push orders 5
on a systemctl start queen-backup
queen init --out prod --add-host d
sed -zi 's/\[\[hosts\]\]\nid = 1\nname = "a"\n//' prod/authority/plan.toml
queen init --out prod --renew
use prod
destroy_host a
for host in b c d; do empty_host $host; done
earlier=$(last_restore)
refused "--again $earlier" restore
restore --again "$earlier"
queen push orders 6
restore --again "$earlier"
has_members 3
has_orders '1 2 4 5 6'
queen deploy prod
