# Series that the alerts and dashboards share.
groups:
  - name: diloco-recording
    rules:
      # The share of the time for which the other workers waited for this one.
      - record: worker:diloco_holdup_seconds:rate1h
        expr: rate(diloco_coordinator_worker_holdup_seconds_total[1h])

      - record: instance:diloco_train_loss:median1h
        expr: quantile_over_time(0.5, diloco_coordinator_train_loss[1h])

      # MFU over wall-clock time, which includes synchronisation and waiting.
      - record: instance:diloco_effective_mfu_ratio:avg
        expr: |
          avg without (worker) (
            diloco_coordinator_worker_mfu_ratio * diloco_coordinator_worker_utilisation_ratio
          )

      # No round opens once this is negative.
      - record: instance:diloco_disk_headroom:bytes
        expr: diloco_coordinator_disk_free_bytes - diloco_coordinator_disk_required_bytes
