# List every node as a target. Each reports its own metrics, and only the leader reports backlogs.
#
#   prometheus --config.file=deploy/prometheus/prometheus.yml
global:
  scrape_interval: 15s

rule_files: [queen.rules.yml]

scrape_configs:
  - job_name: queen
    metrics_path: /metrics/prometheus
    static_configs:
      - targets: ["localhost:6632"]
    # With TLS, and with a read-only token if JWT_SKIP_PATHS does not list the metrics:
    # scheme: https
    # tls_config: {ca_file: ca.crt}
    # authorization: {credentials_file: token}
