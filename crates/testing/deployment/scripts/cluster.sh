# The life of a cluster, for both supervisors. The caller defines prepare_host, install_cluster,
# await_start_attempt and scheduled_backup.

install_folders() { guide 'Install 2'; }
says() { local output; output=$("${@:2}" 2>&1) && [[ $output == *"$1"* ]] || { echo "$output"; false; }; }
node_pid() { on "$1" "pgrep -f 'queen --config /etc/queen/queen.tom[l]\$'"; }
node_pids() { node_pid a; node_pid b; node_pid c; }
settings_of() { on "$1" "cd /proc/$(node_pid "$1")/root; cat run/queen/settings"; }
as_application() ( set -a; . prod/app.env; "$@" )
all_targets_are_up() { equal "$(curl -fsS 'localhost:9090/api/v1/query?query=sum(up)' | jq -r '.data.result[0].value[1]')" 3; }

serves_its_certificate() {
  equal "$(openssl s_client -connect "$1:6632" </dev/null 2>/dev/null | openssl x509)" "$(openssl x509 <"prod/hosts/$1/node.pem")"
}

# Prints all flights that the group $1 has yet to consume.
consume() {
  local batch
  while batch=$(as_application queen pop flights --group "$1" --batch 1000) && [ -n "$batch" ]; do
    cut -f 4 <<<"$batch"
  done
}

# Requires the file to have every flight once, and those of each carrier in order.
has_all_flights() { cmp <(jq -cs 'sort_by(.carrier)[]' "$1") <(jq -cs 'sort_by(.carrier)[]' flights); }

# Runs a command while the next part of the flights is pushed, and consumes that part.
under_load() {
  local parts=(part-*) producer line count=0
  touch pace
  while read -r line; do
    printf '%s\n' "$line"
    if [ -e pace ] && ((++count % 10 == 0)); then sleep 0.25; fi
  done <"${parts[0]}" | as_application queen push flights --partition-field carrier --id-field id &
  producer=$!
  "$@"
  rm pace "${parts[0]}"
  wait $producer
  queen cluster wait --healthy-for 1s
  consume board >>consumed
}

reboot_all() { reboot a; reboot b; reboot c; }

late_volume() {
  on b touch /disk-is-late
  reboot b
  await_start_attempt b
  equal "$(on b find /var/lib/queen -type f)" ''
  on b rm /disk-is-late
}

rolling_restart() {
  sed -i '1a raft_slow_command_ms = 4321' prod/hosts/*/queen.toml
  find prod/hosts/b -type f ! -name queen | while read -r file; do save_on_windows "$file"; done
  install_folders
  for host in a b c; do prints 4321 settings_of $host; done
}

renewal() {
  local before
  before=$(node_pids)
  guide 'Renew certificates and tokens 1'
  refused expected serves_its_certificate a >/dev/null
  on b umount /var/backups/queen
  install_folders
  equal "$(on b ls -A /var/backups/queen)" ''
  on b mount /var/backups/queen
  for host in a b c; do eventually serves_its_certificate $host; done
  equal "$(node_pids)" "$before"
}

# The settings are valid, so only the start finds that the host lacks this address.
failed_change() {
  local before
  sed -i '1a bind_addr = "10.77.0.99"' prod/hosts/a/queen.toml
  scp -r prod/hosts/a a:
  refused 'runs with the previous ones again' ssh a sudo sh a/install.sh
  queen cluster wait --healthy-for 1s
  before=$(node_pids)
  ip link set to-c down
  refused 'could stop the cluster' ssh a sudo sh a/install.sh
  refused 'the majority needs it' queen deploy prod
  ip link set to-c up
  equal "$(node_pids)" "$before"
  sed -i 2d prod/hosts/a/queen.toml
}

mistyped_limit() {
  local others
  others=$(node_pid b; node_pid c)
  sed -i 's/"2GiB"/"4MiB"/' prod/hosts/*/queen.toml
  says '+ memory_limit_bytes = "4MiB"' queen deploy prod --dry-run
  refused 'a refuses pushes (memory pressure, with a limit of 4 MiB). a has its previous' queen deploy prod
  equal "$(node_pid b; node_pid c)" "$others"
  for host in a b c; do on $host grep -q 2GiB /etc/queen/queen.toml; done
  queen push probe 1 --url https://a:6632
  sed -i 's/"4MiB"/"2GiB"/' prod/hosts/*/queen.toml
}

partial_revocation() {
  cp prod/app.env leaked.env
  queen init --out prod --revoke leaked.env
  ip link set to-a down
  refused 'a has received nothing' queen deploy prod
  ip link set to-a up
  for host in b c; do refused 401 with_leaked_token $host; done
  eventually with_leaked_token a
  queen cluster wait --healthy-for 1s
  queen deploy prod
  refused 401 with_leaked_token a
}

with_leaked_token() (
  . ./leaked.env
  curl -fsS --cacert prod/ca.crt --oauth2-bearer "$QUEEN_TOKEN" "https://$1:6632/api/v1/resources/queues"
)

cluster_host() {
  new_host "$1"
  add_volume "$1" /var/lib/queen
  on "$1" 'mkdir /var/backups/queen; echo "/storage /var/backups/queen none bind" >>/etc/fstab
    systemctl daemon-reload; mount /var/backups/queen'
  prepare_host "$1"
}

xz -dc "$REPOSITORY/data/flights-2013-01.jsonl.xz" | jq -c '.id = "\(input_line_number)"' >flights
split -n l/5 flights part-

step 'three empty hosts'
for host in a b c; do cluster_host $host; done
step 'the guide'
install_cluster
# Debian's Prometheus stores its data there, and an earlier run's targets would still count.
if [ -d /var/lib/prometheus ]; then mount -t tmpfs tmpfs /var/lib/prometheus; fi
guide 'Install 4' >prometheus.log 2>&1 &
eventually all_targets_are_up
refused 401 curl -fsS --cacert prod/ca.crt https://a:6632/api/v1/resources/queues
step 'a reboot of every host'
under_load reboot_all
step 'a late volume'
under_load late_volume
step 'a rolling restart for new settings, with files saved on Windows'
under_load rolling_restart
step 'a renewal without a restart, while the backup storage is not mounted'
under_load renewal
step 'a change that fails, and one while a member is down'
under_load failed_change
has_all_flights consumed
step '4MiB for 4GiB'
mistyped_limit
step 'a revocation while a host is unreachable'
partial_revocation

step 'scheduled backups to shared storage'
rm -rf storage/*/queen-*Z
for host in a b c; do scheduled_backup $host; done
for host in a b c; do eventually compgen -G "storage/$host/queen-*Z"; done
queen push flights '{"after":"the backup"}'
step 'the restore'
guide 'Restore a cluster 1' 's/$/ --stop-running/'
queen cluster wait --healthy-for 1s
equal "$(consume board)" ''
consume audit >restored
has_all_flights restored
eventually all_targets_are_up
