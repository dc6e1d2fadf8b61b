# What install.sh and `queen deploy` refuse and keep, on a single node with other directories and
# another port.

init() { queen init --data-dir /srv/data --backup-dir /storage/copies --port 7000 "$@"; }
install() { scp -r "$1" a: && ssh a sudo sh "${1##*/}/install.sh" "${@:2}"; }
state() { on a 'systemctl show -P MainPID queen; stat -c "%n %i %Y %U:%G %a" /etc/queen/* /usr/local/bin/queen'; }

# Requires a folder whose file $2 was changed by the sed script $3 to be refused with the text $1.
refuses_edit() {
  cp $folder/"$2" unedited
  sed -i "$3" $folder/"$2"
  refused "$1" install $folder
  cp unedited $folder/"$2"
}

new_host a
add_volume a /srv/data
init --hosts a --out prod
init --hosts a,b,c --out other
folder=prod/hosts/a
set -a; . prod/operator.env; set +a

step 'a host that is not ready'
on a 'umount /srv/data; mkdir /etc/queen; echo JWT_ENABLED=false >/etc/queen/queen.env'
refused 'queen.env exists' install $folder
on a rm /etc/queen/queen.env
refused 'is not mounted' install $folder
on a 'mount /srv/data; touch /srv/data/foreign'
refused 'is not empty' install $folder
on a rm /srv/data/foreign

step 'a dry run on an empty host, and a sudo that wants a password'
queen deploy prod --dry-run
equal "$(on a ls -A /etc/queen)" ''
on a sed -i s/NOPASSWD/PASSWD/ /etc/sudoers.d/admin
refused 'allow sudo without a password' queen deploy prod
on a sed -i s/PASSWD/NOPASSWD/ /etc/sudoers.d/admin

step "a host that got another's folder"
install other/hosts/b
on a 'systemctl stop queen; umount /srv/data'
refused "A host got another's folder" install $folder --force
on a mount /srv/data
refused "A host got another's folder" install $folder --force
on a 'mkdir /srv/aside; mv /srv/data/* /srv/aside'
refused "A host got another's folder" install $folder

step 'owners and modes, with a further secret'
openssl rand -hex 32 >$folder/encryption.key
sed -i '1a encryption_key_file = "encryption.key"' $folder/queen.toml
install $folder --force
queen push orders '"first"'
equal "$(on a 'cd /etc/queen; stat -c "%U:%G %a" node.pem jwt.secret raft.token backup.env encryption.key | uniq')" 'root:queen 640'
equal "$(on a 'stat -c "%U %a" /srv/data /storage/copies/a | uniq')" 'queen 700'
on a systemctl start queen-backup

step 'a second run, and wrong folders, change nothing'
before=$(state)
install $folder
queen deploy prod
refused 'The directory is lost' install other/hosts/a --force
refused 'the folder is for b' install other/hosts/b --force
refuses_edit 'unknown setting' queen.toml 's/jwt_enabled/jwt_enbled/'
refuses_edit 'must stay /srv/data' queen.toml 's|/srv/data|/srv/other|'
refuses_edit 'MiB of memory' queen.toml 's/^memory_limit_bytes.*/memory_limit_bytes = "900TiB"/'
refuses_edit 'nothing was replaced' node.pem '/PRIVATE KEY/,$d'
refuses_edit 'missing or empty' jwt.secret d
on a 'echo queen 99.0.0 >/etc/queen/.installed/.version'
refused '99.0.0 is installed' install $folder
on a rm /etc/queen/.installed/.version
equal "$(state)" "$before"

step 'an edit on the host'
on a 'echo "raft_slow_command_ms = 4321" >>/etc/queen/queen.toml'
install $folder
on a grep -q 4321 /run/queen/settings
echo 'raft_slow_command_ms = 8765' >>$folder/queen.toml
refused 'was changed on this machine' install $folder
install $folder --force
on a 'grep -q 8765 /run/queen/settings; grep -q 4321 /etc/queen/queen.toml.old'
on a 'sed -i s/8765/1234/ /etc/queen/queen.toml; systemctl restart queen'
install $folder --force
on a grep -q 8765 /run/queen/settings

step 'a new program, and the rollback of a unit'
echo >>$folder/queen
cp $folder/queen.service unit
refuses_edit 'runs with the previous ones again' queen.service 's/^User=.*/User=nobody/'
cmp unit hosts/a/fs/etc/systemd/system/queen.service
cmp bin/queen hosts/a/fs/usr/local/bin/queen
install $folder
on a 'cmp ~admin/a/queen /proc/$(systemctl show -P MainPID queen)/exe'

step 'a second run puts back what an interrupted one has broken'
before=$(state)
sed -i 's/"2GiB"/"4MiB"/' $folder/queen.toml
cp $folder/queen previous
echo >>$folder/queen
queen deploy prod --dry-run
equal "$(state)" "$before"
queen deploy prod 2>interrupted &
eventually grep -q 'refuses pushes' interrupted
kill $!
wait $! || true
refused 'a has its previous settings again' queen deploy prod
queen push probe 1
cmp previous hosts/a/fs/usr/local/bin/queen
sed -i 's/"4MiB"/"2GiB"/' $folder/queen.toml

step 'a start that hangs, and then fails'
sed -i 's|^ExecStart=|ExecStartPre=sh -c "while [ -e /hang ]; do sleep 0.2; done; false"\n&|' $folder/queen.service
on a touch /hang
refused 'has not finished within 20s' queen deploy prod --timeout 20s
on a rm /hang
refused 'a has its previous settings again' queen deploy prod
# A sole node that does not respond may have raised the version of its data.
cmp $folder/queen hosts/a/fs/usr/local/bin/queen
cp unit $folder/queen.service
equal "$(on a 'find /usr/local /run -maxdepth 1 -name ".queen-*"')" ''

step 'an older folder revives nothing'
cp -a prod older
queen init --out prod --revoke older/app.env
queen deploy prod
install older/hosts/a --force
on a grep -q ^token /etc/queen/jwt.secret.revoked
queen init --out prod --rotate-secret
install $folder
refused 'from before the rotation' queen deploy older --force
queen init --out prod --retire-secret
install $folder
refused 'is retired' install older/hosts/a --force

step 'the directory is lost'
rm -r prod
init --hosts a --out prod
refused 'The directory is lost' queen deploy prod --force
for file in queen.toml raft.token encryption.key; do on a cat /etc/queen/$file >$folder/$file; done
queen init --out prod --renew
on a systemctl stop queen
queen deploy prod
set -a; . prod/operator.env; set +a

step 'a volume that systemd does not know'
on a ': >/etc/fstab'
reboot a
eventually on a '[ "$(systemctl show -P NRestarts queen)" -gt 0 ]'
refused 'which is not mounted' install $folder
equal "$(on a ls /srv/data)" ''
on a mount --bind /disk /srv/data
eventually prints first queen pop orders
