# Each alert has an entry in docs/runbook.md and tests in tests/e2e/alerts_test.yml.
# A join with instance:diloco_store_run:info makes a rule look at all coordinators of a store run.
groups:
  - name: diloco-alerts
    rules:
      # A coordinator that was stopped after its run finished stays quiet for a week.
      # While another coordinator leads the run, DilocoStandbyLost reports the loss instead.
      - alert: DilocoCoordinatorDown
        expr: |
          up{job="diloco-coordinator"} == 0
          unless on (job, instance)
            last_over_time(diloco_coordinator_phase{phase="finished"}[7d]) == 1
          unless on (job, instance) instance:diloco_store_run_finished:info
          unless on (job, instance) (instance:diloco_store_run:info and on (job, run) run:diloco_epoch:max)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The coordinator at {{ $labels.instance }} does not answer.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilococoordinatordown"

      # Service discovery drops a pod that has no address, so `up` is absent instead of 0.
      # A replaced leader or a standby may be removed while another coordinator leads.
      - alert: DilocoCoordinatorMissing
        expr: |
          last_over_time(up{job="diloco-coordinator"}[1d])
          unless on (job, instance) up{job="diloco-coordinator"}
          unless on (job, instance)
            last_over_time(diloco_coordinator_phase{phase="finished"}[7d]) == 1
          unless on (job, instance) instance:diloco_store_run_finished:info
          unless on (job, instance) (instance:diloco_store_run:info and on (job, run) run:diloco_epoch:max)
          unless (
            last_over_time(diloco_coordinator_leader[1d]) == 0
            unless on (job, instance) instance:diloco_store_run:info
            and on (job) run:diloco_epoch:max
          )
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: The coordinator at {{ $labels.instance }} is no longer a scrape target.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilococoordinatormissing"

      # The HTTP port answers during recovery, but the metrics of the run appear only after it.
      # A standby has none of them. It is matched on all labels, as it may share its leader's instance.
      - alert: DilocoCoordinatorNotServing
        expr: |
          max_over_time(up{job="diloco-coordinator"}[10m]) == 1
          unless on (job, instance) last_over_time(diloco_coordinator_phase[10m])
          unless diloco_coordinator_leader == 0
        for: 30m
        labels:
          severity: critical
        annotations:
          summary: The coordinator at {{ $labels.instance }} does not finish starting.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilococoordinatornotserving"

      # The epoch counts starts, so this is the number of starts since the latest model version.
      # Each of them resets the timer of DilocoRunStalled. The second half is for store runs, whose
      # starts and versions count on whichever machine they happen.
      - alert: DilocoCoordinatorCrashLooping
        expr: |
          last_over_time(diloco_coordinator_epoch[15m]) - (
            last_over_time(
              (diloco_coordinator_epoch and changes(diloco_coordinator_version[5m]) > 0)[1d:2m]
            )
            or min_over_time(diloco_coordinator_epoch[1d])
          ) >= 3
          and on (job, instance) last_over_time(diloco_coordinator_phase{phase="running"}[15m]) == 1
          unless diloco_coordinator_leader == 0
          unless on (job, instance) instance:diloco_store_run:info
          or
          max without () (last_over_time(diloco_coordinator_epoch[15m])) and on (job, instance) (
            instance:diloco_store_run:info
            and on (job, run) last_over_time(run:diloco_epoch:max[15m]) - (
              last_over_time(run:diloco_epoch:with_new_version[1d])
              or min_over_time(run:diloco_epoch:max[1d])
            ) >= 3
            and on (job, run) last_over_time(run:diloco_phase:min{phase="running"}[15m]) == 1
          )
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The coordinator at {{ $labels.instance }} keeps restarting without completing a round.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilococoordinatorcrashlooping"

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

      # This rule and the next look back, so that a restart does not reset their timers.
      - alert: DilocoRunWaiting
        expr: |
          last_over_time(diloco_coordinator_phase{phase="waiting"}[5m]) == 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The run at {{ $labels.instance }} is still waiting for its workers.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocorunwaiting"

      # The guard pauses a run without an operator.
      - alert: DilocoRunPaused
        expr: last_over_time(diloco_coordinator_phase{phase="paused"}[5m]) == 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: The run at {{ $labels.instance }} is paused.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocorunpaused"

      # Resolves after an hour.
      - alert: DilocoRunStoppedEarly
        expr: |
          diloco_coordinator_progress_ratio < 1
          and on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
          and on (job, instance) min_over_time(diloco_coordinator_phase{phase="finished"}[1h]) == 0
        labels:
          severity: info
        annotations:
          summary: The run at {{ $labels.instance }} was stopped at {{ $value | humanizePercentage }} of its tokens.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocorunstoppedearly"

      # Resolves after six hours, because a preempted machine may never return.
      - alert: DilocoWorkerLost
        expr: |
          diloco_coordinator_worker_up == 0
          and on (job, instance, worker) (
            max_over_time(diloco_coordinator_worker_up[6h]) == 1
            or
            diloco_coordinator_worker_up * on (job, instance) group_left (run) instance:diloco_store_run:info
            and on (job, run, worker) max_over_time(diloco_coordinator_worker_up[6h])
              * on (job, instance) group_left (run) instance:diloco_store_run:info == 1
          )
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: Worker {{ $labels.worker }} has stopped sending heartbeats.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocoworkerlost"

      # In a store run, the shares that the leaders of the last hour measured add up.
      - alert: DilocoStraggler
        expr: |
          (
            max without (run) (
              diloco_coordinator_worker_up * on (job, instance) group_left (run) instance:diloco_store_run:info
              * on (job, run, worker) group_left () sum by (job, run, worker) (
                worker:diloco_holdup_seconds:rate1h
                * on (job, instance) group_left (run) instance:diloco_store_run:info
              )
            )
            or on (job, instance, worker) worker:diloco_holdup_seconds:rate1h
          ) > 0.2
          and on (job, instance, worker) diloco_coordinator_worker_up == 1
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

      # Disk and certificates have their own alerts, and the others in this list are advice.
      - alert: DilocoRunUnhealthy
        expr: |
          diloco_coordinator_health_findings{
            kind!~"disk|certificate",
            kind!~"waiting|lagging_worker|absent_site|repeating_data|validation_rising|mixture|settings|worsening_site"
          } > 0
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: The health check at {{ $labels.instance }} reports {{ $labels.kind }}.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocorununhealthy"

      - alert: DilocoTextAwaited
        expr: diloco_coordinator_workers_awaiting_text > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: >-
            The run at {{ $labels.instance }} waits for the text {{ $labels.text }}, which is
            {{ $labels.cause }}.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocotextawaited"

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

      # The remaining rules are for runs with a store. With the longest store.takeover_after,
      # a healthy leader is silent for ten minutes at a time.
      - alert: DilocoNoLeader
        expr: diloco_coordinator_leader_silence_seconds > 600
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: The standby at {{ $labels.instance }} hears no leader and has not taken over.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#diloconoleader"

      # Also fires on a former standby that leads without one. Resolves after a day.
      - alert: DilocoStandbyLost
        expr: |
          diloco_coordinator_standby_present == 0
          and (
            max_over_time(diloco_coordinator_standby_present[1d]) == 1
            or min_over_time(diloco_coordinator_leader[1d]) == 0
          )
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The coordinator at {{ $labels.instance }} no longer has a standby.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocostandbylost"

      # Resolves after six hours, because a run may do without aggregators.
      - alert: DilocoAggregatorsLost
        expr: |
          diloco_coordinator_aggregators == 0
          and on (job, instance) (
            max_over_time(diloco_coordinator_aggregators[6h]) > 0
            or
            instance:diloco_store_run:info
            and on (job, run) max_over_time(diloco_coordinator_aggregators[6h])
              * on (job, instance) group_left (run) instance:diloco_store_run:info > 0
          )
          unless on (job, instance) diloco_coordinator_phase{phase="finished"} == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: The coordinator at {{ $labels.instance }} has lost all of its aggregators.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocoaggregatorslost"

      - alert: DilocoTasksWaiting
        expr: diloco_coordinator_tasks_waiting > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: The aggregators of {{ $labels.instance }} do not keep up.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocotaskswaiting"

      - alert: DilocoTasksFailing
        expr: |
          sum without (kind, by, result) (
            rate(diloco_coordinator_tasks_total{result="failed"}[10m])
          ) > 0
          or rate(diloco_coordinator_tasks_reissued_total[10m]) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: Tasks of {{ $labels.instance }} keep failing or being reissued.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocotasksfailing"

      - alert: DilocoStoreErrors
        expr: rate(diloco_coordinator_store_errors_total[5m]) > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: Requests from {{ $labels.instance }} to its store keep failing.
          runbook_url: "{{ $externalLabels.diloco_docs }}/runbook.md#dilocostoreerrors"
