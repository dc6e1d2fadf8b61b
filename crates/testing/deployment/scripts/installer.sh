# What install.sh refuses and keeps, on a single node with other directories and another port.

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

step 'owners and modes, with a further secret'
openssl rand -hex 32 >$folder/encryption.key
sed -i '1a encryption_key_file = "encryption.key"' $folder/queen.toml
install $folder
queen push orders '"first"'
equal "$(on a 'cd /etc/queen; stat -c "%U:%G %a" node.pem jwt.secret raft.token backup.env encryption.key | uniq')" 'root:queen 640'
equal "$(on a 'stat -c "%U %a" /srv/data /storage/copies/a | uniq')" 'queen 700'
on a systemctl start queen-backup

step 'a second run, and wrong folders, change nothing'
before=$(state)
install $folder
refused 'another CA' install other/hosts/a --force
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

step 'a volume that systemd does not know'
on a ': >/etc/fstab'
reboot a
eventually on a '[ "$(systemctl show -P NRestarts queen)" -gt 0 ]'
refused 'which is not mounted' install $folder
equal "$(on a ls /srv/data)" ''
on a mount --bind /disk /srv/data
eventually prints first queen pop orders
