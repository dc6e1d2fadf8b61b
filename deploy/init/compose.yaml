# The node of @HOST@ and its daily backup. install.sh puts this file in /etc/queen, and the
# image's name in /etc/queen/.env. The settings are in queen.toml.
x-common: &common
  image: ${IMAGE}
  user: "10001:10001"
  # Clients and other members reach the node under the host's name.
  network_mode: host
  # A node exits with code 75 to load a snapshot, and with 74 after a failed write or sync.
  restart: always
  read_only: true
  cap_drop: [ALL]
  # SELinux labels would deny access to the host's directories.
  security_opt: [no-new-privileges, label=disable]
  logging:
    driver: json-file
    options: { max-size: 100m }

services:
  queen:
    <<: *common
    container_name: queen
    command: [--config, /etc/queen/queen.toml]
    stop_grace_period: 90s
    environment:
      # The node writes the settings that it uses to /run/queen/settings.
      RUNTIME_DIRECTORY: /run/queen
    tmpfs: [/tmp, "/run/queen:mode=1777"]
    # While a volume is not mounted, its directory belongs to root, so no empty node can start.
    volumes:
      - /etc/queen:/etc/queen:ro
      - @DATA_DIR@:/var/lib/queen/raft
    healthcheck:
      test: [CMD-SHELL, PORT=@PORT@ queen-healthcheck]
      interval: 5s
      timeout: 3s
      start_period: 60s

  backup:
    <<: *common
    container_name: queen-backup
    entrypoint: [sh, /etc/queen/backup.sh]
    # The check loads the backup's state. If memory runs out, end this and not the node.
    oom_score_adj: 1000
    # The second keeps the image from creating a volume.
    tmpfs: [/tmp, /var/lib/queen/raft]
    volumes:
      - /etc/queen:/etc/queen:ro
      - @BACKUP_DIR@:/var/backups/queen
    healthcheck:
      disable: true
