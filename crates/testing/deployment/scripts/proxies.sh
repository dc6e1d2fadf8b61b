# The files of deploy/proxy/, unchanged, in front of a cluster from the guide.

# Starts nginx with its defaults and the file $1.
start_nginx() {
  cat >nginx.conf <<CONF
daemon off;
pid /run/nginx.pid;
events {}
http {
  access_log $home/access.log;
  include $1;
}
CONF
  nginx -e stderr -c "$home/nginx.conf" &
  proxy=$!
}

start_haproxy() {
  haproxy -db -f "$1" &
  proxy=$!
}

stop_proxy() { kill "$proxy"; wait "$proxy" || true; }
proxied() { QUEEN_URL=https://proxy/queen QUEEN_CA_FILE=proxy.crt queen "$@"; }
request() { curl -fsS --cacert proxy.crt --oauth2-bearer "$QUEEN_TOKEN" "https://proxy/queen$1" "${@:2}"; }
messages() { queen pop "$1" --group "$2" --batch 1000; queen pop "$1" --group "$2" --batch 1000; }

# Checks the file $2 of the proxy $1, with a closed node on the proxy's own machine as its only server.
check_closed() {
  step "$1: a closed node on the same machine"
  cp prod/ca.crt /etc/queen-proxy/ca.crt
  sed 's/ [abc]:6632/ 127.0.0.1:6632/' "$2" >closed.conf
  env -i QUEEN_TLS_CERT_FILE=prod/hosts/a/node.pem QUEEN_TLS_KEY_FILE=prod/hosts/a/node.pem "$BINARY" --data-dir closed &
  local node=$!
  "start_$1" "$home/closed.conf"
  eventually request /health
  refused 'error: 403' request /api/v1/resources/queues
  stop_proxy
  kill "$node"
  wait "$node"
}

# Checks the proxy that the command after $1 starts.
check() {
  local name=$1 poll
  step "$name: names with a slash, large bodies, a backup and a long poll of 60 s"
  cp prod/ca.crt /etc/queen-proxy/ca.crt
  "${@:2}"
  eventually request /health
  request "/api/v1/pop/queue/idle?wait=true&timeout=60000" -o /dev/null -w '%{time_total}' >poll-time &
  poll=$!
  prints '<html' request '' --location
  proxied push "$name/eu" '"found"' --partition 'a/b c%2F?'
  prints found proxied pop "$name/eu" --partition 'a/b c%2F?'
  jq -cs '{items: map({queue: "large", payload: .})}' payloads | request /api/v1/push --json @- -o /dev/null
  proxied backup --to "$name.tar"
  wait $poll
  jq -e '. > 59' poll-time

  step "$name: a node that is down, and nodes of another CA"
  on b systemctl stop queen
  eventually queen kv put ops probe 1 --ttl 1m
  for _ in 1 2 3 4 5 6; do request /api/v1/push --json '{"items":[{"queue":"small","payload":1}]}'; done
  on b systemctl start queen
  queen cluster wait --healthy-for 1s
  stop_proxy
  cp proxy.crt /etc/queen-proxy/ca.crt
  "${@:2}"
  eventually refused 'error: 50' request /health
  stop_proxy
}

step 'a cluster'
for host in a b c; do new_host $host; done
guide 'Install 1'
guide 'Install 2'
guide 'Install 3'
mount -t tmpfs tmpfs /var/lib/nginx
mkdir -p /etc/queen-proxy
openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=proxy -keyout proxy.key -out proxy.crt \
  -addext subjectAltName=DNS:proxy -addext basicConstraints=critical,CA:FALSE
cat proxy.crt proxy.key >/etc/queen-proxy/proxy.pem
openssl rand -hex $((1500 * 550)) | fold -w 1100 | jq -Rc '{text: .}' >payloads

check_closed nginx "$REPOSITORY/deploy/proxy/nginx.conf"
check_closed haproxy "$REPOSITORY/deploy/proxy/haproxy.cfg"
check nginx start_nginx "$REPOSITORY/deploy/proxy/nginx.conf"
check haproxy start_haproxy "$REPOSITORY/deploy/proxy/haproxy.cfg"

step 'an import of 1,500 messages of 1.1 kB through nginx with its defaults'
echo 'server { listen 80; location / { proxy_pass https://a:6632; } }' >plain.conf
start_nginx "$home/plain.conf"
eventually curl -fsS http://proxy/health
queen push source <payloads
queen pop source --group reader --batch 900 >/dev/null
queen export source --all --to export.jsonl
env -u QUEEN_CA_FILE queen import export.jsonl --queue copy --yes --url http://proxy
grep '" 413 ' access.log
for group in new:1500 reader:600; do
  messages copy "${group%:*}" >copied
  equal "$(wc -l <copied)" "${group#*:}"
  messages source "${group%:*}" | cmp - copied
done
