# Set PROMETHEUS_URL in Grafana's environment, such as to http://127.0.0.1:9090.
apiVersion: 1
datasources:
  - name: Ordinal
    uid: ordinal
    type: prometheus
    access: proxy
    url: $PROMETHEUS_URL
    jsonData:
      timeInterval: 5s  # the scrape interval
