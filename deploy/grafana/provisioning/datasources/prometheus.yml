apiVersion: 1
datasources:
  - name: Prometheus
    uid: diloco-prometheus
    type: prometheus
    access: proxy
    url: $PROMETHEUS_URL
    isDefault: true
    jsonData:
      timeInterval: 15s  # The scrape interval, from which Grafana derives its rate windows.
