# Cases that last a day, and would be slow at the evaluation interval of alerts.test.yml.
rule_files: [alerts.yml]
evaluation_interval: 5m
tests:
  - name: an old backup and none at all alert, but not a node that has missed one
    interval: 5m
    input_series:
      - series: 'ordinal_last_backup_time_seconds{job="ordinal-old",instance="m"}'
        values: '1x320'
      - series: 'ordinal_last_backup_time_seconds{job="ordinal-never",instance="m"}'
        values: '0x320'
      - series: 'ordinal_last_backup_time_seconds{job="ordinal",instance="m1"}'
        values: '1x288 86400x32'
      - series: 'ordinal_last_backup_time_seconds{job="ordinal",instance="m2"}'
        values: '1x320'
      - series: 'ordinal_last_backup_time_seconds{job="ordinal",instance="m3"}'
        values: '0x320'
    alert_rule_test:
      - {alertname: OrdinalBackupMissing, eval_time: 26h, exp_alerts: []}
      - alertname: OrdinalBackupMissing
        eval_time: 26h15m
        exp_alerts:
          - exp_labels: {job: ordinal-old, severity: warning}
            exp_annotations:
              summary: "No backup of ordinal-old has been completed for 26 hours."
              runbook: docs/venue/monitoring.md#ordinalbackupmissing
          - exp_labels: {job: ordinal-never, severity: warning}
            exp_annotations:
              summary: "No backup of ordinal-never has been completed for 26 hours."
              runbook: docs/venue/monitoring.md#ordinalbackupmissing
