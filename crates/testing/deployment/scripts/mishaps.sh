# What an operator meets on a bad day, and a restore that is interrupted at each of its steps.
# The login shell of every host is tcsh.

# The folders' program only starts this copy, so that the many steps transfer and hash little.
mkdir storage/.program
cp bin/queen storage/.program/
printf '#!/bin/sh\nexec /storage/.program/queen "$@"\n' >starter

# Runs `queen init` for the hosts $1 and the directory $2, optionally through the command $3.
init() {
  ${3:-} queen init --hosts "$1" --out "$2" >/dev/null
  for program in "$2"/hosts/*/queen; do cat starter >"$program"; done
}

empty_host() {
  if [ -e "hosts/$1" ]; then replace_host "$1"; else new_host "$1"; fi
  on "$1" 'mkdir /var/backups/queen; echo "/storage /var/backups/queen none bind" >>/etc/fstab
    systemctl daemon-reload; mount /var/backups/queen; usermod --shell /usr/bin/tcsh admin'
}

use() { set -a; . "$1/operator.env"; set +a; }
has_orders() { equal "$(queen pop orders --group "$SRANDOM" --batch 100 | cut -f 4 | xargs)" "$1"; }
is_stopped() { equal "$(on "$1" systemctl show -P MainPID queen)" 0; }

# The processes and the files of the hosts $@.
state() {
  for host; do
    on "$host" 'systemctl show -P MainPID queen; find /etc/queen -type f | sort | xargs cksum; ls -A /var/lib/queen'
  done
}

step "another program's files on the backup storage"
empty_host d
install -d -o 1234 -g 1234 storage/d storage/d/theirs
install -o 1234 -g 1234 /dev/null storage/d/theirs/file
init d single 'faketime -f -400d'
cp -a single first-day
queen init --out single --renew
queen deploy single
use single
queen push orders 1
on d systemctl start queen-backup
equal "$(stat -c %u storage/d storage/d/theirs storage/d/theirs/file | xargs)" '1234 1234 1234'
chown -R 4321:4321 storage/d/queen-*Z
chgrp 1234 storage/d

step 'a single node has lost its disk'
empty_host d
refused '--restore`. To begin without it' queen deploy single
refused '--start-empty' queen deploy single --dry-run
scp -r single/hosts/d d:
refused 'has backups' ssh d sudo sh d/install.sh
is_stopped d
equal "$(find storage/d/queen-*Z ! -uid "$(on d id -u queen)")" ''
equal "$(stat -c %u:%g storage/d/theirs/file)" 1234:1234

step "the first day's copy of the directory, a year later"
refused '--out first-day --renew' queen deploy first-day --restore
refused '--out first-day --renew' queen deploy first-day --start-empty
is_stopped d

step "only another installation's backups"
mv storage/d storage/staging
refused 'no host of the plan has a backup' queen deploy single --restore
is_stopped d
rm -rf storage/d
mv storage/staging storage/d
queen deploy single --restore
has_orders 1
on d 'systemctl stop queen; rm -r /var/lib/queen/raft/*'
refused '--start-empty' queen deploy single
queen deploy single --start-empty
has_orders ''
destroy_host d
rm -r storage/d

step 'a plan that lacks a member'
for host in a b c; do empty_host $host; done
init a,b,c prod
queen deploy prod
use prod
cp -a prod older
sed -zi 's/\[\[hosts\]\]\nid = 3\nname = "c"\n//; s/last_id = 3/last_id = 2/' older/authority/plan.toml
rm -r older/hosts/c
cp prod/app.env leaked.env
on b systemctl start queen-backup
refused 'node 3 (c:6632) is a member of the cluster' queen deploy older --restore --stop-running
queen init --out older --rotate-secret
for _ in 1 2; do refused 'node 3 (c:6632) is a member of the cluster' queen deploy older; done
queen init --out older --revoke leaked.env
refused 'The plan lacks a member' queen deploy older
rm -r prod
mv older prod
queen init --out prod --add-host c
queen deploy prod
use prod
(. ./leaked.env; refused revoked queen queues --url https://c:6632)

step 'settings that only the last host refuses'
before=$(state a b c)
sed -i '1a raft_slow_command_ms = 4321' prod/hosts/*/queen.toml
sed -i '1a no_such_key = 1' prod/hosts/c/queen.toml
refused 'no node was stopped' queen deploy prod
equal "$(state a b c)" "$before"
sed -i '/^raft_slow_command_ms/d' prod/hosts/*/queen.toml
for host in b c; do on $host systemctl stop queen; done
refused 'c: the program does not run here' queen deploy prod
on b systemctl is-active queen
sed -i '/^no_such_key/d' prod/hosts/c/queen.toml
queen deploy prod

step "another installation's folders"
queen push orders 1
on b systemctl start queen-backup
queen push orders 2
before=$(state a b c)
init a,b,c new
refused 'another CA' queen deploy new --restore --dry-run
refused 'another CA' queen deploy new --restore --stop-running
equal "$(state a b c)" "$before"

step 'the directory is lost, and each step of the restore fails once on each host'
for host in a b c; do
  for name in queen.toml raft.token; do on $host cat /etc/queen/$name >new/hosts/$host/$name; done
done
queen init --out new --renew
mkdir failing failed
cat >failing/ssh <<SSH
#!/bin/bash
# A step's call is the last line of its script. Those that change the host also fail once after their end.
call=\$(printf "\${4##*'\\012'}" | tr -d "'" | sed 's/^\(cluster [a-z]* [0-9]*\|[a-z_]*\).*/\1/')
if mkdir "$home/failed/\$3 \$call before" 2>/dev/null; then exit 255; fi
$home/bin/ssh "\$@" || exit
case \$call in prepare | stage | stop | replace_data | install_node | cluster*)
  if mkdir "$home/failed/\$3 \$call after" 2>/dev/null; then exit 255; fi
esac
SSH
chmod +x failing/ssh
runs=0
until PATH=$home/failing:$PATH queen deploy new --restore --stop-running; do
  # No run has failed for another reason.
  (($(ls failed | wc -l) >= ++runs))
  if [ ! -e new/authority/restore.json ]; then
    equal "$(state a b c | grep -v restore-staged)" "$before"
    has_orders '1 2'
  fi
done
ls failed
for host in a b c; do
  for call in check prepare stop replace_data install_node; do test -d "failed/$host $call before"; done
done
use new
prints 'all 3 members' queen cluster wait --healthy-for 1s
has_orders 1
queen deploy new

step "$runs runs have failed; two of three hosts are lost"
power_off b
power_off c
eventually refused 'no leader' queen cluster status
refused 'Bring them back with their disks' queen deploy new
for host in b c; do empty_host $host; done
refused 'Only if those disks are lost for good, see "Forced recovery"' queen deploy new
is_stopped b
