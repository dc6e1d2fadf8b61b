#!/bin/sh
# The image's HEALTHCHECK: exits with 0 if /health of the node in this container responds with 200.
# It does not verify the node's certificate, which need not cover a local address. It sends no secret.
host=${QUEEN_BIND_ADDR:-localhost}
case $host in
  0.0.0.0 | :: | '[::]') host=localhost ;;
  '['*) ;;
  *:*) host="[$host]" ;;
esac

status() {
  scheme=$1
  shift
  curl --silent --show-error --noproxy '*' --globoff --insecure --max-time 2 --output /dev/null --write-out '%{http_code}' \
    "$@" "$scheme://$host:${PORT:-6632}/health"
}

if [ -z "$QUEEN_TLS_CERT_FILE" ] || [ -n "$QUEEN_TLS_ALLOW_PLAINTEXT" ]; then
  case $(status http) in
    200) exit 0 ;;
    # The port requires TLS.
    400) ;;
    *) exit 1 ;;
  esac
fi

if [ -n "$QUEEN_CERT_FILE" ]; then
  set -- --cert "$QUEEN_CERT_FILE" --key "$QUEEN_KEY_FILE"
elif [ -n "$QUEEN_TLS_CLIENT_CA_FILE" ] && ! echo "$QUEEN_TLS_CLIENT_AUTH" | grep -qi optional; then
  set -- --cert "$QUEEN_TLS_CERT_FILE" --key "$QUEEN_TLS_KEY_FILE"
fi
[ "$(status https "$@")" = 200 ]
