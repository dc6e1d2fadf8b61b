//! The texts of `queen --help` and of the program's manual page.

/// A template for clap, which cannot put subcommands under several headings.
pub(crate) const OVERVIEW: &str = r#"Queen is a message broker for ordered work.

Usage: queen [--data-dir DIR] [--port PORT] [--config FILE]    run a broker
       queen COMMAND [OPTIONS] | --version

Commands:
  Get started          dev, init, deploy, check
  Send and receive     push, enqueue, pop, ack, work, tail, search
  Set up queues        queue, group, limits, apply, quota
  Inspect              status, workers, queues, groups, keys, lag, job, usage
  Control delivery     pause, resume, pauses, unblock, dlq, demand
  Remove or move data  cancel, purge, erase, erasure, export, import
  Values and timers    kv, timer
  Administer           config, token, cluster, standby
  Back up and restore  backup, restore, mark-restored, resume-expiry
  On a stopped node    doctor, log, store, relayout, promote-dir
  Documentation        help, api, man, completions

Start a broker for this machine only, and try it from another terminal:
  queen dev
  queen push orders '{"orderId":1}'
  queen pop orders

`queen help COMMAND` has a command's options and examples.
`queen init` sets up production, with TLS and tokens for other machines.
"#;

/// Follows the options and commands in the manual page.
pub(crate) const MANUAL: &str = r#"Start a broker for this machine, or install a production cluster:

  queen dev
  queen init --hosts a,b,c --out prod
  queen deploy prod

Push a message, list the queues, and pop the message:

  queen push orders '{"orderId":1}'
  queen queues
  queen pop orders

Import a file, run a program for each message, and see why messages are waiting:

  queen push orders --partition-field customer < orders.jsonl
  queen work orders --group billing --from start -- ./charge.py
  queen lag orders

Run `queen help COMMAND` for details. Over HTTP, pop and ack are separate requests:

  curl -X POST localhost:6632/api/v1/push -d '{"items":[{"queue":"orders","payload":{"orderId":1}}]}'
  curl 'localhost:6632/api/v1/pop/queue/orders?wait=true&timeout=5000'
  curl -X POST localhost:6632/api/v1/ack -d '{"transactionId":"<transactionId>","partitionId":"<partitionId>","leaseId":"<leaseId>"}'

Monitor the broker:

  curl localhost:6632/health
  curl localhost:6632/metrics/prometheus

Flags override environment variables, which override --config FILE. The main variables:

  PORT                       HTTP port (6632)
  QUEEN_BIND_ADDR            address to listen on (0.0.0.0); 127.0.0.1 for this machine only
  QUEEN_RAFT_DIR             data directory (/var/lib/queen/raft)
  QUEEN_QLOG_SHARDS          number of shared logs; fixed when the data directory is created
  JWT_ENABLED, JWT_SECRET    require a token; without them, every client has full access
  QUEEN_TLS_CERT_FILE        serve HTTPS, with QUEEN_TLS_KEY_FILE
  LOG_LEVEL, QUEEN_LOG_JSON  log level and format; logs go to standard error

`queen config` lists all settings with their effective values.

The data directory holds all data: the queue logs in qlog/ and the store in store/. Only one broker
can use it at a time. `queen backup --to FILE.tar` backs up a running broker, and `queen restore`
restores the backup. Stop the broker before you copy the directory in any other way, or run
`queen doctor DIR`, `queen log dump FILE`, `queen store dump DIR`, `queen relayout` or
`queen promote-dir`.

SIGTERM or SIGINT stops the broker; allow up to a minute. The exit code is 0 after a requested stop,
and 1 if the broker could not start or had failed before the stop. A FATAL log line gives the reason."#;
