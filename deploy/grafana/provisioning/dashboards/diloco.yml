apiVersion: 1
providers:
  - name: diloco
    folder: DiLoCo
    type: file
    options:
      path: /etc/grafana/dashboards/diloco
