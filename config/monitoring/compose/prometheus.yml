# Replaces prometheus.yml in the compose files. It adds the demo's token, so that alerts name the FIX session.
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: ordinal
    file_sd_configs:
      - files: [targets.yml]
    authorization:
      credentials: demo

  - job_name: dropcopy
    file_sd_configs:
      - files: [dropcopy-targets.yml]
