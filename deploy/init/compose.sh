# The steps for Compose.
supervisor=Compose
required='compose.yaml backup.sh'
# If this is empty, the image is built around the folder's program.
image='@IMAGE@'
# The file that names the image.
program=.env
# The image's user.
uid=10001
gid=10001

destination() {
  case $1 in
    queen | Dockerfile | healthcheck.sh) ;;
    *) echo "$etc/$1" ;;
  esac
}

inspect_host() {
  if docker compose version >/dev/null 2>&1 && ! docker --version 2>&1 | grep -qi podman; then
    engine=docker compose='docker compose'
  elif command -v podman-compose >/dev/null; then
    engine=podman compose=podman_compose
  else
    fail "install Docker with its Compose plugin, or podman with podman-compose"
  fi
}

stage_program() {
  # The tag follows from the content, so the previous image remains for a rollback.
  built=
  if [ -z "$image" ]; then
    built=queen-node:$(cd "$work/sums" && cat queen Dockerfile healthcheck.sh | sha256sum | cut -c1-16)
    image=$built
  fi
  echo "IMAGE=$image" >"$stage/.env"
  checksum "$stage/.env" >"$work/sums/.env"
  names="$names .env"
}

# The engine would create the backups' directory below the empty mount point.
check_start() {
  $has_backups || fail "the containers cannot be created without the backup storage: mount it, and run this again"
}

prepare() {
  for container in queen queen-backup; do
    if [ -z "$installed" ] && $engine container inspect $container >/dev/null 2>&1; then
      fail "a container named $container exists, and is not from this script: stop and rename it"
    fi
  done
  if [ -n "$built" ]; then build_image; fi
}

# Version 1.0.3, which Debian 12 has, adds a bridge to the host's network, and podman refuses that.
podman_compose() {
  cat >"$work/podman" <<'WRAPPER'
#!/bin/sh
for word; do
  shift
  case "${previous:-} $word" in
    '--net '* | '--network-alias '* | *' --net' | *' --network-alias') ;;
    *) set -- "$@" "$word" ;;
  esac
  previous=$word
done
exec podman "$@"
WRAPPER
  chmod 700 "$work/podman"
  if podman-compose version 2>&1 | grep -q 'compose.* 1\.0\.3$'; then set -- --podman-path "$work/podman" "$@"; fi
  podman-compose "$@"
}

build_image() {
  mkdir "$work/image"
  mv "$stage/queen" "$stage/Dockerfile" "$stage/healthcheck.sh" "$work/image"
  chmod 755 "$work/image"/*
  $engine image inspect "$image" >/dev/null 2>&1 ||
    BUILDAH_FORMAT=docker $engine build --network host --tag "$image" "$work/image"
}

staged_etc=$etc
staged_queen() {
  $engine run --rm --network host --user $uid:$gid --security-opt label=disable --volume "$stage:$etc:ro" \
    --entrypoint env "$image" -u QUEEN_RAFT_DIR queen "$@"
}

previous_queen() {
  $engine run --rm --network host --entrypoint queen "$(sed 's/^IMAGE=//' "$old/files/.env")" "$@"
}

beside_node() { $engine exec --interactive queen "$@"; }
# The node writes this file once it has opened its data.
is_running() { $engine exec queen test -e /run/queen/settings 2>/dev/null; }
# Not the engine's `kill`, after which it may no longer restart the container.
reload() { $engine exec queen sh -c 'kill -HUP 1'; }

restart() {
  # podman-compose ignores stop_grace_period, and its own failures.
  for container in queen-backup queen; do
    $engine container inspect $container >/dev/null 2>&1 || continue
    { $engine stop -t 90 $container && $engine rm --force $container; } >/dev/null || return
  done
  (cd $etc && unset IMAGE && $compose --file compose.yaml up --detach) || return
  until is_running; do
    if [ "$($engine container inspect --format '{{.State.Status}} {{.RestartCount}}' queen)" != 'running 0' ]; then
      $engine logs --tail 10 queen >&2
      return 1
    fi
    sleep 1
  done
}

# Docker starts its containers after a boot. podman has no daemon for that.
enable_at_boot() {
  if [ ! -d /run/systemd/system ]; then
    say "warning: make sure that $engine starts its containers after a boot"
  elif [ $engine = docker ]; then
    systemctl enable --quiet docker || say "warning: make sure that Docker starts after a boot"
  else
    cat >"$work/unit" <<UNIT
# Written by Queen's install.sh. To change it, use "systemctl edit".
[Unit]
Description=Container %i
After=network-online.target time-sync.target remote-fs.target
Wants=network-online.target
StartLimitIntervalSec=0

[Service]
Type=oneshot
RemainAfterExit=true
ExecStart=podman start %i
ExecStop=podman stop -t 80 %i
# The start fails until the container's volume is mounted.
Restart=on-failure
RestartSec=5

[Install]
WantedBy=multi-user.target
UNIT
    replace "$work/unit" /etc/systemd/system/queen-container@.service
    systemctl enable --quiet --now queen-container@queen
    if $has_backups; then systemctl enable --quiet --now queen-container@queen-backup; fi
  fi
}
