# Scrapes a venue and evaluates its alert rules (docs/venue/monitoring.md).
#   prometheus --config.file config/monitoring/prometheus.yml --storage.tsdb.path data/prometheus
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

# Use one job for each venue, with a name that starts with `ordinal`.
scrape_configs:
  - job_name: ordinal
    file_sd_configs:
      - files: [targets.yml]
