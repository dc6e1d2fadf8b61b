# Builds the hosts' root and the containers' base image in the directory $1, from this machine's
# own apt source. It is the only step that needs a network.
set -eu
sources=/etc/apt/sources.list.d/debian.sources
[ -e $sources ] || sources=/etc/apt/sources.list
suite=$(. /etc/os-release && echo "$VERSION_CODENAME")

bootstrap() {
  # The mounts of an interrupted run end with their namespace.
  unshare --mount mmdebstrap --variant=apt --include="curl,ca-certificates,passwd,$2" \
    --customize-hook='rm -f "$1"/etc/apt/sources.list "$1"/etc/apt/sources.list.d/*' "$suite" "$1" $sources
}

bootstrap "$1/root" systemd,systemd-sysv,dbus,procps,iproute2,sudo,tcsh,podman,podman-compose,crun,netavark
bootstrap "$1/image.tar" sed
