# An installation of a release is upgraded, ends a token and its secret, and loses its hosts.

with() ( set -a; . "./$1"; "${@:2}" )
operate() { with prod/operator.env queen "$@"; }
token_in() { sed -n 's/^QUEEN_TOKEN=//p' "$1"; }
node_pids() { for host in a b c; do on $host systemctl show -P MainPID queen; done; }
hand_out() { cp prod/app.env next.env; mv next.env client.env; }

# Requires the status $1 from each host in $members, for the token $2. Nothing is retried.
answers() {
  local host
  for host in $members; do
    equal "$(curl -sS --max-time 30 -o /dev/null -w '%{http_code}' --cacert prod/ca.crt --oauth2-bearer "$2" \
      "https://$host:6632/${3:-api/v1/resources/queues}")" "$1" || return
  done
}

set_encryption() {
  curl -fsS -o /dev/null --cacert prod/ca.crt --oauth2-bearer "$(token_in prod/operator.env)" \
    https://a:6632/api/v1/configure --json '{"queue":"no key","options":{"encryptionEnabled":'"$1"'}}'
}

only_new_tokens_work() {
  answers 401 "$(token_in leaked.env)"
  answers 401 "$(token_in first/operator.env)"
  answers 200 "$(token_in prod/app.env)"
}

# An application. While no node should restart, it also asks each of them.
load() {
  local number=0
  while [ -e loading ]; do
    if [ -e paused ]; then touch is-paused; sleep 0.3; continue; fi
    with client.env ./released push orders $((++number)) >/dev/null 2>>load.log || echo "push $number" >>failures
    if [ -e steady ]; then answers 200 "$(token_in client.env)" >>failures || true; fi
    echo $number >>pushed
    sleep 0.3
  done
}

# Waits until the application has read its file again.
await_requests() {
  eventually grep -qx $(($(wc -l <pushed) + 2)) pushed
  equal "$(cat failures)" ''
}

has_every_order() {
  local batch
  while batch=$(operate pop orders --group "$1" --from start --batch 1000) && [ -n "$batch" ]; do
    cut -f 4 <<<"$batch"
  done | cmp - pushed
}

empty_host() {
  new_host "$1"
  on "$1" 'mkdir /var/backups/queen; echo "/storage /var/backups/queen none bind" >>/etc/fstab
    systemctl daemon-reload; mount /var/backups/queen'
}

install_alone() {
  ssh "$2" rm -rf "$2"
  scp -r "$1/hosts/$2" "$2:" && ssh "$2" sudo sh "$2/install.sh" "${@:3}"
}

strip -o released "$RELEASED"
step "$(./released --version) installs three hosts"
members='a b c'
./released init --hosts a,b,c --out prod
for host in $members; do empty_host $host; install_alone prod $host; done
operate cluster wait --healthy-for 1s
cp -a prod first
hand_out
touch loading pushed failures
load &
loader=$!
await_requests

step 'an upgrade'
guide 'Change settings or upgrade 1' | tee upgrade.log
equal "$(grep Kept upgrade.log || true)" ''
if prints ' 0.6.' ./released --version; then
  pids=$(node_pids)
  refused 'stop the node on every host' queen deploy prod
  equal "$(node_pids)" "$pids"
  # The application pauses for the full stop.
  touch paused
  eventually test -e is-paused
  for host in $members; do on $host systemctl stop queen; done
else
  set_encryption true
  pids=$(node_pids)
  refused 'would refuse their writes: "no key"' queen deploy prod
  equal "$(node_pids)" "$pids"
  set_encryption false
fi
queen deploy prod
rm -f paused
for host in $members; do
  on $host 'cat /proc/$(systemctl show -P MainPID queen)/exe' | cmp - bin/queen
  on $host cat /etc/systemd/system/queen.service | cmp - prod/hosts/$host/queen.service
done
answers 200 "$(cat first/prometheus/token)" metrics/prometheus
cp -a prod upgraded
pids=$(node_pids)
touch steady

step 'a revocation'
cp prod/app.env leaked.env
guide 'End a leaked token 1'
queen init --out prod --revoke - <prod/hosts/a/backup.env
hand_out
await_requests
answers 200 "$(token_in leaked.env)"
queen deploy prod
answers 401 "$(token_in leaked.env)"
answers 401 "$(token_in first/hosts/a/backup.env)"
install_alone upgraded b
on b cat /etc/queen/jwt.secret.revoked | sort | cmp - <(sort prod/authority/jwt.secret.revoked)

step 'a rotation'
rm prod/prometheus/token
guide 'Rotate the secret 1'
answers 200 "$(token_in first/operator.env)"
hand_out
await_requests
guide 'Rotate the secret 2'
only_new_tokens_work
answers 200 "$(cat prod/prometheus/token)" metrics/prometheus
answers 403 "$(cat prod/prometheus/token)" 'api/v1/messages?queue=orders'

step 'older copies of the directory'
refused 'is retired' queen deploy upgraded
refused 'is retired' install_alone upgraded b --force
refused 'is retired' queen deploy first
only_new_tokens_work
equal "$(node_pids)" "$pids"
rm steady
refused 'b: ' install_alone first b --force
eventually answers 200 "$(token_in prod/app.env)"
only_new_tokens_work
queen deploy prod

await_requests
rm loading
wait $loader
equal "$(cat failures)" ''
has_every_order before

step "$(wc -l <pushed) pushes without a failure; d takes the place of member 1"
empty_host d
queen init --out prod --add-host d
queen deploy prod
operate cluster add 4 --raft d:7400 --http d:6632
operate cluster wait --healthy-for 1s
operate cluster remove 1 --url https://b:6632 --yes
destroy_host a
members='b c d'
sed -zi 's/\[\[hosts\]\]\nid = 1\nname = "a"\n//' prod/authority/plan.toml
queen init --out prod --renew
queen deploy prod
ssh c sudo systemctl start queen-backup

step 'a restore onto three empty hosts'
for host in $members; do destroy_host $host; done
for host in $members; do empty_host $host; done
queen deploy prod --restore
prints 'all 3 members' operate cluster wait --healthy-for 1s
has_every_order after
only_new_tokens_work
with client.env queen push orders 0
