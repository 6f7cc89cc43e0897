apiVersion: 1
providers:
  - name: Ordinal
    type: file
    options:
      path: /etc/grafana/dashboards
