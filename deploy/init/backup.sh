# The backup container: takes a backup whenever the newest is a day old, and keeps seven.
# With the argument `now`, it takes one and exits.
dir=/var/backups/queen

# The token is read for each run, so a renewal needs no restart.
back_up() (
  set -a
  eval "$(sed '1s/^\xef\xbb\xbf//; s/\r$//' /etc/queen/backup.env)"
  exec nice queen backup --to $dir --keep 7
)

if [ "${1:-}" = now ]; then
  back_up
  exit
fi

# A shell handles a signal only in `wait`, not while a command runs in the foreground.
trap 'exit 0' TERM INT
pause() {
  sleep "$1" &
  wait $!
}

while pause 30; do
  # A damaged backup counts too, because another attempt would copy the same damage.
  recent=$(find $dir -maxdepth 1 \( -name 'queen-*Z' -o -name queen-damaged \) -mmin -1440 ! -newermt '1 hour')
  [ -z "$recent" ] || continue
  started=$(date +%s)
  back_up &
  wait $! && continue
  # Failed attempts use at most a quarter of the time.
  pause $((3 * ($(date +%s) - started)))
  # The restarted container sees a volume that was mounted late.
  exit 1
done
