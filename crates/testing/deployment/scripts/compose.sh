# The guide on hosts with podman and podman-compose.

prepare_host() {
  # A host is a container itself, with neither cgroup controllers nor a key ring.
  on "$1" 'cat >/etc/containers/containers.conf' <<CONF
[containers]
cgroups = "disabled"
keyring = false
pids_limit = 0
default_sysctls = []
default_ulimits = ["nofile=1024:$(ulimit -Hn)", "nproc=4096:4096"]
[engine]
pull_policy = "never"
runtime = "crun"
CONF
  on "$1" 'printf "[storage]\ndriver = \"overlay\"\nrunroot = \"/run/containers/storage\"\ngraphroot = \"/var/lib/containers/storage\"\n" >/etc/containers/storage.conf
    echo BUILDAH_ISOLATION=chroot >>/etc/environment
    echo "Defaults env_file=/etc/environment" >>/etc/sudoers.d/admin
    rm -f /etc/containers/registries.conf.d/*; ln -s podman /usr/bin/docker'
  local base
  base=$(awk '$1 == "FROM" { name = $2 } END { print name }' "$REPOSITORY/deploy/Dockerfile")
  on "$1" "podman import --quiet --change 'ENV PATH=/usr/local/bin:/usr/sbin:/usr/bin' - $base" <"$IMAGES/image.tar"
}

install_cluster() {
  guide 'Install 1' 's/$/ --compose/'
  guide 'Install 2'
  guide 'Install 3' '/systemctl/d; s/^queen check/eventually &/'
  on a docker healthcheck run queen
  eventually on a docker exec queen-backup sh /etc/queen/backup.sh now
}

await_start_attempt() { eventually on "$1" '[ "$(systemctl show -P NRestarts queen-container@queen)" -gt 0 ]'; }

# The job finds by itself that there is no recent backup.
scheduled_backup() { :; }

. "$scripts/cluster.sh"
