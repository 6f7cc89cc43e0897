# Scrapes a venue and its drop-copy ingesters, and evaluates the alert rules (docs/venue/monitoring.md).
#   prometheus --config.file config/monitoring/prometheus.yml --storage.tsdb.path data/prometheus
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  # Use one job for each venue, with a name that starts with `ordinal`. No other job may have such a name.
  - job_name: ordinal
    file_sd_configs:
      - files: [targets.yml]
    # With a token of the role `viewer`, alerts also name the FIX session.
    # authorization:
    #   credentials_file: /etc/prometheus/ordinal-token

  # The names of the ingesters' jobs must start with `dropcopy`.
  - job_name: dropcopy
    file_sd_configs:
      - files: [dropcopy-targets.yml]
