# Scrapes every node, and loads the alert rules. Paths are relative to this file.
# Add your Alertmanager under `alerting`, or copy the two lists below into your own configuration.
global:
  scrape_interval: 15s

rule_files: [queen.rules.yml, expiry.rules.yml]

scrape_configs:
  - job_name: queen
    metrics_path: /metrics/prometheus
    scheme: https
    tls_config: { ca_file: ca.crt }
    authorization: { credentials_file: token }
    file_sd_configs:
      - files: [targets.yml]
