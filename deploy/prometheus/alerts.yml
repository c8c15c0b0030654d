# Each alert has an entry in docs/runbook.md and tests in tests/e2e/alerts_test.yml.
groups:
  - name: diloco-alerts
    rules:
      # A coordinator that was stopped after its run finished stays quiet for a week.
      - alert: DilocoCoordinatorDown
        expr: |
          up{job="diloco-coordinator"} == 0
          unless on (job, instance)
            last_over_time(diloco_coordinator_phase{phase="finished"}[7d]) == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The coordinator at {{ $labels.instance }} does not answer.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilococoordinatordown"

      # Before the first round has been timed, the limit is one hour. The check of the
      # version keeps a skewed clock from firing the alert.
      - alert: DilocoRunStalled
        expr: |
          (
            time() - diloco_coordinator_last_progress_timestamp_seconds
            > (2 * diloco_coordinator_round_period_seconds or 0 * diloco_coordinator_version + 3600)
          )
          and on (job, instance) changes(diloco_coordinator_version[5m]) == 0
          and on (job, instance) diloco_coordinator_phase{phase="running"} == 1
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: The run at {{ $labels.instance }} has stopped completing rounds.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocorunstalled"

      # The guard pauses a run without an operator.
      - alert: DilocoRunPaused
        expr: diloco_coordinator_phase{phase="paused"} == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The run at {{ $labels.instance }} is paused.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocorunpaused"

      # Resolves after six hours, because a preempted machine may never return.
      - alert: DilocoWorkerLost
        expr: |
          diloco_coordinator_worker_up == 0
          and max_over_time(diloco_coordinator_worker_up[6h]) == 1
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Worker {{ $labels.worker }} has stopped sending heartbeats.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocoworkerlost"

      - alert: DilocoStraggler
        expr: |
          worker:diloco_holdup_seconds:rate1h > 0.2
          and diloco_coordinator_worker_up == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Rounds wait for {{ $labels.worker }} {{ $value | humanizePercentage }} of the time.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocostraggler"

      - alert: DilocoLossSpike
        expr: diloco_coordinator_train_loss > 1.2 * instance:diloco_train_loss:median1h
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The training loss at {{ $labels.instance }} is over 20% above its recent median.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocolossspike"

      - alert: DilocoUpdatesRejected
        expr: increase(diloco_coordinator_updates_screened_total[30m]) > 0
        labels:
          severity: warning
        annotations:
          summary: Updates failed the {{ $labels.screen }} check in the last 30 minutes.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocoupdatesrejected"

      - alert: DilocoDiskFilling
        expr: |
          predict_linear(instance:diloco_disk_headroom:bytes[6h], 24 * 3600) < 0
          and instance:diloco_disk_headroom:bytes >= 0
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: The state disk at {{ $labels.instance }} will be full within a day.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocodiskfilling"

      - alert: DilocoDiskFull
        expr: |
          instance:diloco_disk_headroom:bytes < 0
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The state disk at {{ $labels.instance }} has no room for another round.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocodiskfull"

      - alert: DilocoCertificateExpiring
        expr: diloco_coordinator_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        labels:
          severity: warning
        annotations:
          summary: A certificate of {{ $labels.instance }} expires within two weeks.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilococertificateexpiring"
