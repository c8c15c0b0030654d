# Prometheus and Grafana for a coordinator on this Linux host. In this directory, run:
#
#   GRAFANA_PASSWORD=... docker compose up -d
#
# Both use the host's network, because the coordinator serves its metrics on loopback by default.
# They listen on loopback as well. Prometheus avoids port 9090, which a distribution's own may hold.
name: diloco-monitoring

services:
  prometheus:
    image: prom/prometheus:v3.5.0
    network_mode: host
    restart: unless-stopped
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=90d
      - --web.listen-address=127.0.0.1:7690
    volumes:
      - ../prometheus:/etc/prometheus:ro
      - prometheus-data:/prometheus

  grafana:
    image: grafana/grafana:12.2.0
    network_mode: host
    restart: unless-stopped
    environment:
      PROMETHEUS_URL: http://127.0.0.1:7690
      GF_SERVER_HTTP_ADDR: 127.0.0.1
      GF_SECURITY_ADMIN_PASSWORD: ${GRAFANA_PASSWORD:?choose a password for the user admin}
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/diloco/run.json
    volumes:
      - ./provisioning/datasources:/etc/grafana/provisioning/datasources:ro
      - ./provisioning/dashboards:/etc/grafana/provisioning/dashboards:ro
      - ./dashboards:/etc/grafana/dashboards/diloco:ro
      - grafana-data:/var/lib/grafana

volumes:
  prometheus-data:
  grafana-data:
