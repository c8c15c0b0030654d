# Run with `promtool test rules`. Samples are one minute apart.
rule_files:
  - ../../deploy/prometheus/recording_rules.yml
  - ../../deploy/prometheus/alerts.yml
group_eval_order: [diloco-recording, diloco-alerts]

tests:
  - name: a crashed coordinator fires; a restart and a finished run do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: up{instance="bad",job="diloco-coordinator"}
        values: "1x9 0+0x30"
      - series: up{instance="restarted",job="diloco-coordinator"}
        values: "1x17 0 0 0 1x20"
      - series: up{instance="done",job="diloco-coordinator"}
        values: "1x9 0+0x30"
      - series: diloco_coordinator_phase{instance="done",job="diloco-coordinator",phase="finished"}
        values: "0+0x5 1x3 stale"
      - series: diloco_coordinator_phase{instance="bad",job="diloco-coordinator",phase="finished"}
        values: "0+0x9 stale"
    alert_rule_test:
      - {alertname: DilocoCoordinatorDown, eval_time: 12m, exp_alerts: []}
      - alertname: DilocoCoordinatorDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at bad does not answer.
              runbook_url: docs/runbook.md#dilococoordinatordown

  - name: a vanished target fires; a rescheduled pod, a failing scrape and a finished run do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: up{instance="bad",job="diloco-coordinator"}
        values: "1x9 stale"
      - series: diloco_coordinator_phase{instance="bad",job="diloco-coordinator",phase="finished"}
        values: "0+0x9 stale"
      - series: up{instance="moved",job="diloco-coordinator"}
        values: "1x16 stale _x2 1x20"
      - series: up{instance="down",job="diloco-coordinator"}
        values: "1x9 0+0x30"
      - series: up{instance="done",job="diloco-coordinator"}
        values: "1x9 stale"
      - series: diloco_coordinator_phase{instance="done",job="diloco-coordinator",phase="finished"}
        values: "0+0x5 1x3 stale"
    alert_rule_test:
      - {alertname: DilocoCoordinatorMissing, eval_time: 12m, exp_alerts: []}
      - alertname: DilocoCoordinatorMissing
        eval_time: 19m
        exp_alerts:
          - exp_labels: {instance: bad, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at bad is no longer a scrape target.
              runbook_url: docs/runbook.md#dilococoordinatormissing

  - name: a start that hangs or keeps crashing fires; a long recovery does not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: up{instance="hung",job="diloco-coordinator"}
        values: "1x50"
      - series: up{instance="crashing",job="diloco-coordinator"}
        values: "1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0 1 0 0 0"
      - series: up{instance="slow",job="diloco-coordinator"}
        values: "1x50"
      - series: diloco_coordinator_phase{instance="slow",job="diloco-coordinator",phase="running"}
        values: "_x25 1x25"
    alert_rule_test:
      - {alertname: DilocoCoordinatorNotServing, eval_time: 24m, exp_alerts: []}
      - alertname: DilocoCoordinatorNotServing
        eval_time: 40m
        exp_alerts:
          - exp_labels: {instance: hung, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at hung does not finish starting.
              runbook_url: docs/runbook.md#dilococoordinatornotserving
          - exp_labels: {instance: crashing, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at crashing does not finish starting.
              runbook_url: docs/runbook.md#dilococoordinatornotserving

  - name: restarts without a new version fire until there is one; other restarts do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_epoch{instance="bad"}
        values: "4x19 stale 5x18 stale 6x18 stale 7x18 stale 8x40"
      - series: diloco_coordinator_version{instance="bad"}
        values: "1+1x9 10x9 stale 10x18 stale 10x18 stale 10x18 stale 10x18 11x20"
      - series: diloco_coordinator_phase{instance="bad",phase="running"}
        values: "1x19 stale 1x18 stale 1x18 stale 1x18 stale 1x40"
      - series: diloco_coordinator_epoch{instance="new"}
        values: "1x19 2x19 3x19 4x39"
      - series: diloco_coordinator_version{instance="new"}
        values: "0+0x99"
      - series: diloco_coordinator_phase{instance="new",phase="running"}
        values: "1x99 0"
      - series: diloco_coordinator_epoch{instance="preempted"}
        values: "1x19 2x19 3x19 4x19 5x40"
      - series: diloco_coordinator_version{instance="preempted"}
        values: "1x9 2x19 3x19 4x19 5x19 6x30"
      - series: diloco_coordinator_phase{instance="preempted",phase="running"}
        values: "1x120"
      - series: diloco_coordinator_epoch{instance="setup"}
        values: "1+1x120"
      - series: diloco_coordinator_version{instance="setup"}
        values: "0+0x120"
      - series: diloco_coordinator_phase{instance="setup",phase="running"}
        values: "0+0x120"
    alert_rule_test:
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 55m, exp_alerts: []}
      - alertname: DilocoCoordinatorCrashLooping
        eval_time: 65m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The coordinator at bad keeps restarting without completing a round.
              runbook_url: docs/runbook.md#dilococoordinatorcrashlooping
          - exp_labels: {instance: new, severity: critical}
            exp_annotations:
              summary: The coordinator at new keeps restarting without completing a round.
              runbook_url: docs/runbook.md#dilococoordinatorcrashlooping
      - alertname: DilocoCoordinatorCrashLooping
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The coordinator at bad keeps restarting without completing a round.
              runbook_url: docs/runbook.md#dilococoordinatorcrashlooping
          - exp_labels: {instance: new, severity: critical}
            exp_annotations:
              summary: The coordinator at new keeps restarting without completing a round.
              runbook_url: docs/runbook.md#dilococoordinatorcrashlooping
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 105m, exp_alerts: []}

  - name: overdue rounds fire; long rounds, a pause and a skewed clock do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_last_progress_timestamp_seconds{instance="bad"}
        values: "0+0x90"
      - series: diloco_coordinator_round_period_seconds{instance="bad"}
        values: "60x90"
      - series: diloco_coordinator_version{instance="bad"}
        values: "7x90"
      - series: diloco_coordinator_phase{instance="bad",phase="running"}
        values: "1x90"
      - series: diloco_coordinator_last_progress_timestamp_seconds{instance="long"}
        values: "0+0x90"
      - series: diloco_coordinator_round_period_seconds{instance="long"}
        values: "3000x90"
      - series: diloco_coordinator_version{instance="long"}
        values: "7x90"
      - series: diloco_coordinator_phase{instance="long",phase="running"}
        values: "1x90"
      - series: diloco_coordinator_last_progress_timestamp_seconds{instance="paused"}
        values: "0+0x90"
      - series: diloco_coordinator_round_period_seconds{instance="paused"}
        values: "60x90"
      - series: diloco_coordinator_version{instance="paused"}
        values: "7x90"
      - series: diloco_coordinator_phase{instance="paused",phase="running"}
        values: "0+0x90"
      - series: diloco_coordinator_last_progress_timestamp_seconds{instance="skewed"}
        values: "0+0x90"
      - series: diloco_coordinator_round_period_seconds{instance="skewed"}
        values: "60x90"
      - series: diloco_coordinator_version{instance="skewed"}
        values: "7+1x90"
      - series: diloco_coordinator_phase{instance="skewed",phase="running"}
        values: "1x90"
      - series: diloco_coordinator_last_progress_timestamp_seconds{instance="new"}
        values: "0+0x90"
      - series: diloco_coordinator_version{instance="new"}
        values: "0+0x90"
      - series: diloco_coordinator_phase{instance="new",phase="running"}
        values: "1x90"
    alert_rule_test:
      - {alertname: DilocoRunStalled, eval_time: 10m, exp_alerts: []}
      - alertname: DilocoRunStalled
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The run at bad has stopped completing rounds.
              runbook_url: docs/runbook.md#dilocorunstalled
      - alertname: DilocoRunStalled
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The run at bad has stopped completing rounds.
              runbook_url: docs/runbook.md#dilocorunstalled
          - exp_labels: {instance: new, severity: critical}
            exp_annotations:
              summary: The run at new has stopped completing rounds.
              runbook_url: docs/runbook.md#dilocorunstalled

  - name: a long wait for workers fires, even across a restart; a short one does not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_phase{instance="bad",phase="waiting"}
        values: "1x19 stale _ 1x20"
      - series: diloco_coordinator_phase{instance="short",phase="waiting"}
        values: "0+0x19 1x20"
    alert_rule_test:
      - {alertname: DilocoRunWaiting, eval_time: 25m, exp_alerts: []}
      - alertname: DilocoRunWaiting
        eval_time: 35m
        exp_alerts:
          - exp_labels: {instance: bad, phase: waiting, severity: warning}
            exp_annotations:
              summary: The run at bad is still waiting for its workers.
              runbook_url: docs/runbook.md#dilocorunwaiting

  - name: a stop before the target fires for an hour; reaching the target does not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_progress_ratio{instance="bad"}
        values: "0.4x90"
      - series: diloco_coordinator_phase{instance="bad",phase="finished"}
        values: "0+0x9 1x80"
      - series: diloco_coordinator_progress_ratio{instance="done"}
        values: "0.9x9 1x80"
      - series: diloco_coordinator_phase{instance="done",phase="finished"}
        values: "0+0x9 1x80"
    alert_rule_test:
      - {alertname: DilocoRunStoppedEarly, eval_time: 5m, exp_alerts: []}
      - alertname: DilocoRunStoppedEarly
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: bad, severity: info}
            exp_annotations:
              summary: The run at bad was stopped at 40% of its tokens.
              runbook_url: docs/runbook.md#dilocorunstoppedearly
      - {alertname: DilocoRunStoppedEarly, eval_time: 80m, exp_alerts: []}

  - name: a long pause fires; a short one does not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_phase{instance="bad",phase="paused"}
        values: "1x9 stale 1x20"
      - series: diloco_coordinator_phase{instance="short",phase="paused"}
        values: "0+0x10 1x12 0+0x8"
    alert_rule_test:
      - {alertname: DilocoRunPaused, eval_time: 10m, exp_alerts: []}
      - alertname: DilocoRunPaused
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, phase: paused, severity: warning}
            exp_annotations:
              summary: The run at bad is paused.
              runbook_url: docs/runbook.md#dilocorunpaused

  - name: a dead worker fires for six hours; a blip, a departure and a finished run do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_worker_up{instance="run",worker="dead"}
        values: "1x9 0+0x400"
      - series: diloco_coordinator_worker_up{instance="run",worker="blip"}
        values: "1x18 0 0 1x9"
      - series: diloco_coordinator_worker_up{instance="run",worker="left"}
        values: "1x9 stale"
      - series: diloco_coordinator_worker_up{instance="done",worker="dead"}
        values: "1x9 0+0x30"
      - series: diloco_coordinator_phase{instance="done",phase="finished"}
        values: "1x40"
    alert_rule_test:
      - {alertname: DilocoWorkerLost, eval_time: 12m, exp_alerts: []}
      - alertname: DilocoWorkerLost
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: run, worker: dead, severity: warning}
            exp_annotations:
              summary: Worker dead has stopped sending heartbeats.
              runbook_url: docs/runbook.md#dilocoworkerlost
      - {alertname: DilocoWorkerLost, eval_time: 390m, exp_alerts: []}

  - name: a worker that is always last fires; jitter and a dead worker do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_worker_holdup_seconds_total{instance="run",worker="slow"}
        values: "0+30x90"
      - series: diloco_coordinator_worker_up{instance="run",worker="slow"}
        values: "1x90"
      - series: diloco_coordinator_worker_holdup_seconds_total{instance="run",worker="jitter"}
        values: "0+6x90"
      - series: diloco_coordinator_worker_up{instance="run",worker="jitter"}
        values: "1x90"
      - series: diloco_coordinator_worker_holdup_seconds_total{instance="run",worker="dead"}
        values: "0+30x90"
      - series: diloco_coordinator_worker_up{instance="run",worker="dead"}
        values: "0+0x90"
    alert_rule_test:
      - {alertname: DilocoStraggler, eval_time: 20m, exp_alerts: []}
      - alertname: DilocoStraggler
        eval_time: 80m
        exp_alerts:
          - exp_labels: {instance: run, worker: slow, severity: warning}
            exp_annotations:
              summary: Rounds wait for slow 50% of the time.
              runbook_url: docs/runbook.md#dilocostraggler

  - name: a jump fires; a falling loss and noise do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_train_loss{instance="bad"}
        values: "3x59 4x10"
      - series: diloco_coordinator_train_loss{instance="falling"}
        values: "10-0.1x70"
      - series: diloco_coordinator_train_loss{instance="noisy"}
        values: "3x59 3.3x10"
    alert_rule_test:
      - {alertname: DilocoLossSpike, eval_time: 55m, exp_alerts: []}
      - alertname: DilocoLossSpike
        eval_time: 65m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The training loss at bad is over 20% above its recent median.
              runbook_url: docs/runbook.md#dilocolossspike

  - name: a new rejection fires; an old one and a counter reset do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_updates_screened_total{instance="run",screen="norm"}
        values: "0+0x9 1x60"
      - series: diloco_coordinator_updates_screened_total{instance="run",screen="cosine"}
        values: "4x9 0+0x60"
    alert_rule_test:
      - {alertname: DilocoUpdatesRejected, eval_time: 5m, exp_alerts: []}
      - alertname: DilocoUpdatesRejected
        eval_time: 15m
        exp_alerts:
          - exp_labels: {instance: run, screen: norm, severity: warning}
            exp_annotations:
              summary: Updates failed the norm check in the last 30 minutes.
              runbook_url: docs/runbook.md#dilocoupdatesrejected
      - {alertname: DilocoUpdatesRejected, eval_time: 50m, exp_alerts: []}

  - name: a disk with hours left fires; one with a week left does not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_disk_free_bytes{instance="bad"}
        values: "10000-10x120"
      - series: diloco_coordinator_disk_required_bytes{instance="bad"}
        values: "100x120"
      - series: diloco_coordinator_disk_free_bytes{instance="slow"}
        values: "10000-1x120"
      - series: diloco_coordinator_disk_required_bytes{instance="slow"}
        values: "100x120"
    alert_rule_test:
      - {alertname: DilocoDiskFilling, eval_time: 30m, exp_alerts: []}
      - alertname: DilocoDiskFilling
        eval_time: 90m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The state disk at bad will be full within a day.
              runbook_url: docs/runbook.md#dilocodiskfilling

  - name: too little room fires, unless the run has finished
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_disk_free_bytes{instance="bad"}
        values: "500x9 50x20"
      - series: diloco_coordinator_disk_required_bytes{instance="bad"}
        values: "100x30"
      - series: diloco_coordinator_disk_free_bytes{instance="done"}
        values: "50x30"
      - series: diloco_coordinator_disk_required_bytes{instance="done"}
        values: "100x30"
      - series: diloco_coordinator_phase{instance="done",phase="finished"}
        values: "1x30"
    alert_rule_test:
      - {alertname: DilocoDiskFull, eval_time: 8m, exp_alerts: []}
      - alertname: DilocoDiskFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The state disk at bad has no room for another round.
              runbook_url: docs/runbook.md#dilocodiskfull

  - name: a certificate fires two weeks before it expires
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_certificate_expiry_timestamp_seconds{instance="bad"}
        values: "1210200x30"
    alert_rule_test:
      - {alertname: DilocoCertificateExpiring, eval_time: 8m, exp_alerts: []}
      - alertname: DilocoCertificateExpiring
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: A certificate of bad expires within two weeks.
              runbook_url: docs/runbook.md#dilococertificateexpiring

  - name: a health finding fires; advice and a finished run do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_health_findings{instance="bad",kind="diverging"}
        values: "0+0x4 1x10"
      - series: diloco_coordinator_health_findings{instance="good",kind="diverging"}
        values: "0+0x15"
      - series: diloco_coordinator_health_findings{instance="good",kind="validation_rising"}
        values: "1x15"
      - series: diloco_coordinator_health_findings{instance="good",kind="mixture"}
        values: "1x15"
      - series: diloco_coordinator_health_findings{instance="done",kind="diverging"}
        values: "1x15"
      - series: diloco_coordinator_phase{instance="done",phase="finished"}
        values: "1x15"
    alert_rule_test:
      - {alertname: DilocoRunUnhealthy, eval_time: 6m, exp_alerts: []}
      - alertname: DilocoRunUnhealthy
        eval_time: 10m
        exp_alerts:
          - exp_labels: {instance: bad, kind: diverging, severity: warning}
            exp_annotations:
              summary: The health check at bad reports diverging.
              runbook_url: docs/runbook.md#dilocorununhealthy

  - name: a wait for a text names it and the cause
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_workers_awaiting_text{instance="a",text="web",cause="slow"}
        values: "2x5"
    alert_rule_test:
      - {alertname: DilocoTextAwaited, eval_time: 1m, exp_alerts: []}
      - alertname: DilocoTextAwaited
        eval_time: 4m
        exp_alerts:
          - exp_labels: {instance: a, text: web, cause: slow, severity: warning}
            exp_annotations:
              summary: The run at a waits for the text web, which is slow.
              runbook_url: docs/runbook.md#dilocotextawaited

  - name: a healthy standby fires nothing, also if it has led before
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: up{instance="standby",job="diloco-coordinator"}
        values: "1x90"
      - series: diloco_coordinator_leader{instance="standby",job="diloco-coordinator"}
        values: "0+0x90"
      - series: diloco_coordinator_leader_silence_seconds{instance="standby",job="diloco-coordinator"}
        values: "4x90"
      - series: diloco_coordinator_epoch{instance="deposed"}
        values: "1 2 3 4 stale"
      - series: diloco_coordinator_phase{instance="deposed",phase="running"}
        values: "1x3 stale"
      - series: diloco_coordinator_leader{instance="deposed"}
        values: "1x3 0+0x86"
    alert_rule_test:
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 10m, exp_alerts: []}
      - {alertname: DilocoCoordinatorDown, eval_time: 80m, exp_alerts: []}
      - {alertname: DilocoCoordinatorMissing, eval_time: 80m, exp_alerts: []}
      - {alertname: DilocoCoordinatorNotServing, eval_time: 80m, exp_alerts: []}
      - {alertname: DilocoNoLeader, eval_time: 80m, exp_alerts: []}
      - {alertname: DilocoStandbyLost, eval_time: 80m, exp_alerts: []}

  - name: a standby that does not take over fires; rare heartbeats do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_leader_silence_seconds{instance="bad"}
        values: "0+60x30"
      - series: diloco_coordinator_leader_silence_seconds{instance="rare"}
        values: "5+60x10 5+60x10"
    alert_rule_test:
      - {alertname: DilocoNoLeader, eval_time: 10m, exp_alerts: []}
      - alertname: DilocoNoLeader
        eval_time: 21m
        exp_alerts:
          - exp_labels: {instance: bad, severity: critical}
            exp_annotations:
              summary: The standby at bad hears no leader and has not taken over.
              runbook_url: docs/runbook.md#diloconoleader

  - name: a lost standby and a takeover fire; a run that never had one and a finished run do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_standby_present{instance="bad"}
        values: "1x9 0+0x30"
      - series: diloco_coordinator_standby_present{instance="promoted"}
        values: "_x10 0+0x30"
      - series: diloco_coordinator_leader{instance="promoted"}
        values: "0+0x9 1x30"
      - series: diloco_coordinator_standby_present{instance="alone"}
        values: "0+0x40"
      - series: diloco_coordinator_leader{instance="alone"}
        values: "1x40"
      - series: diloco_coordinator_standby_present{instance="done"}
        values: "1x9 0+0x30"
      - series: diloco_coordinator_phase{instance="done",phase="finished"}
        values: "1x40"
    alert_rule_test:
      - {alertname: DilocoStandbyLost, eval_time: 15m, exp_alerts: []}
      - alertname: DilocoStandbyLost
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The coordinator at bad no longer has a standby.
              runbook_url: docs/runbook.md#dilocostandbylost
          - exp_labels: {instance: promoted, severity: warning}
            exp_annotations:
              summary: The coordinator at promoted no longer has a standby.
              runbook_url: docs/runbook.md#dilocostandbylost

  - name: losing all aggregators fires; losing some and never having any do not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_aggregators{instance="bad"}
        values: "3x9 0+0x30"
      - series: diloco_coordinator_aggregators{instance="fewer"}
        values: "3x9 1x30"
      - series: diloco_coordinator_aggregators{instance="alone"}
        values: "0+0x40"
    alert_rule_test:
      - {alertname: DilocoAggregatorsLost, eval_time: 15m, exp_alerts: []}
      - alertname: DilocoAggregatorsLost
        eval_time: 25m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The coordinator at bad has lost all of its aggregators.
              runbook_url: docs/runbook.md#dilocoaggregatorslost

  - name: a queue of tasks that never empties fires; one that does stays quiet
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_tasks_waiting{instance="bad"}
        values: "40x40"
      - series: diloco_coordinator_tasks_waiting{instance="busy"}
        values: "40x19 0 40x19"
    alert_rule_test:
      - {alertname: DilocoTasksWaiting, eval_time: 25m, exp_alerts: []}
      - alertname: DilocoTasksWaiting
        eval_time: 35m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: The aggregators of bad do not keep up.
              runbook_url: docs/runbook.md#dilocotaskswaiting

  - name: lasting failures of tasks or of the store fire; a burst does not
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_tasks_total{instance="bad",kind="aggregate",by="aggregator",result="failed"}
        values: "0+1x50"
      - series: diloco_coordinator_tasks_total{instance="burst",kind="aggregate",by="aggregator",result="done"}
        values: "0+9x50"
      - series: diloco_coordinator_tasks_reissued_total{instance="slow"}
        values: "0+1x50"
      - series: diloco_coordinator_tasks_reissued_total{instance="burst"}
        values: "0+0x9 8x40"
      - series: diloco_coordinator_store_errors_total{instance="bad"}
        values: "0+2x50"
      - series: diloco_coordinator_store_errors_total{instance="burst"}
        values: "0+0x9 30x40"
    alert_rule_test:
      - {alertname: DilocoTasksFailing, eval_time: 25m, exp_alerts: []}
      - alertname: DilocoTasksFailing
        eval_time: 35m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: Tasks of bad keep failing or being reissued.
              runbook_url: docs/runbook.md#dilocotasksfailing
          - exp_labels: {instance: slow, severity: warning}
            exp_annotations:
              summary: Tasks of slow keep failing or being reissued.
              runbook_url: docs/runbook.md#dilocotasksfailing
      - {alertname: DilocoStoreErrors, eval_time: 12m, exp_alerts: []}
      - alertname: DilocoStoreErrors
        eval_time: 26m
        exp_alerts:
          - exp_labels: {instance: bad, severity: warning}
            exp_annotations:
              summary: Requests from bad to its store keep failing.
              runbook_url: docs/runbook.md#dilocostoreerrors

  - name: the standby and the former leader of a finished run stay quiet
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="old",job="diloco-coordinator",run="r"}
        values: "1x4 stale"
      - series: diloco_coordinator_leader{instance="old",job="diloco-coordinator"}
        values: "1x4 stale"
      - series: diloco_coordinator_run_info{instance="new",job="diloco-coordinator",run="r"}
        values: "_x5 1x4 stale"
      - series: diloco_coordinator_leader{instance="new",job="diloco-coordinator"}
        values: "0+0x4 1x4 stale"
      - series: diloco_coordinator_phase{instance="old",job="diloco-coordinator",phase="finished"}
        values: "0+0x4 stale"
      - series: diloco_coordinator_phase{instance="new",job="diloco-coordinator",phase="finished"}
        values: "_x5 0 0 1 1 1 stale"
      - series: diloco_coordinator_leader{instance="spare",job="diloco-coordinator"}
        values: "0+0x9 stale"
      - series: diloco_coordinator_leader{instance="gone",job="diloco-coordinator"}
        values: "0+0x9 stale"
      - series: up{instance="old",job="diloco-coordinator"}
        values: "1x4 0+0x25"
      - series: up{instance="new",job="diloco-coordinator"}
        values: "1x9 0+0x20"
      - series: up{instance="spare",job="diloco-coordinator"}
        values: "1x9 0+0x20"
      - series: up{instance="gone",job="diloco-coordinator"}
        values: "1x9 stale"
    alert_rule_test:
      - {alertname: DilocoCoordinatorDown, eval_time: 20m, exp_alerts: []}
      - {alertname: DilocoCoordinatorMissing, eval_time: 20m, exp_alerts: []}

  - name: a finished run silences neither another run, nor its machine's next run, nor an unknown standby
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="done",job="diloco-coordinator",run="r"}
        values: "1x30"
      - series: diloco_coordinator_leader{instance="done",job="diloco-coordinator"}
        values: "1x30"
      - series: diloco_coordinator_run_info{instance="reused",job="diloco-coordinator",run="r"}
        values: "1x2 stale"
      - series: diloco_coordinator_leader{instance="reused",job="diloco-coordinator"}
        values: "1x2 stale _ 1x4 stale"
      - series: diloco_coordinator_run_info{instance="reused",job="diloco-coordinator",run="next"}
        values: "_x5 1x4 stale"
      - series: diloco_coordinator_phase{instance="done",job="diloco-coordinator",phase="finished"}
        values: "_x3 1x27"
      - series: diloco_coordinator_phase{instance="reused",job="diloco-coordinator",phase="finished"}
        values: "0+0x9 stale"
      - series: diloco_coordinator_leader{instance="spare",job="diloco-coordinator"}
        values: "0+0x9 stale"
      - series: up{instance="reused",job="diloco-coordinator"}
        values: "1x9 0+0x20"
      - series: up{instance="spare",job="diloco-coordinator"}
        values: "1x9 0+0x20"
    alert_rule_test:
      - alertname: DilocoCoordinatorDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: {instance: reused, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at reused does not answer.
              runbook_url: docs/runbook.md#dilococoordinatordown
          - exp_labels: {instance: spare, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at spare does not answer.
              runbook_url: docs/runbook.md#dilococoordinatordown

  - name: a dead former leader is only a lost standby while its run has a leader
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="old",job="diloco-coordinator",run="r"}
        values: "1x4 stale"
      - series: diloco_coordinator_leader{instance="old",job="diloco-coordinator"}
        values: "1x4 stale"
      - series: up{instance="old",job="diloco-coordinator"}
        values: "1x4 0+0x30"
      - series: diloco_coordinator_run_info{instance="new",job="diloco-coordinator",run="r"}
        values: "1x19 stale"
      - series: diloco_coordinator_leader{instance="new",job="diloco-coordinator"}
        values: "0+0x4 1x14 stale"
      - series: diloco_coordinator_epoch{instance="new",job="diloco-coordinator"}
        values: "_x5 2x14 stale"
      - series: diloco_coordinator_standby_present{instance="new",job="diloco-coordinator"}
        values: "_x5 0+0x14 stale"
      - series: up{instance="new",job="diloco-coordinator"}
        values: "1x19 0+0x15"
    alert_rule_test:
      - {alertname: DilocoCoordinatorDown, eval_time: 18m, exp_alerts: []}
      - alertname: DilocoStandbyLost
        eval_time: 18m
        exp_alerts:
          - exp_labels: {instance: new, job: diloco-coordinator, severity: warning}
            exp_annotations:
              summary: The coordinator at new no longer has a standby.
              runbook_url: docs/runbook.md#dilocostandbylost
      - alertname: DilocoCoordinatorDown
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: new, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at new does not answer.
              runbook_url: docs/runbook.md#dilococoordinatordown
          - exp_labels: {instance: old, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at old does not answer.
              runbook_url: docs/runbook.md#dilococoordinatordown

  - name: removed coordinators are missing only while their run has no leader
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="old",job="diloco-coordinator",run="r"}
        values: "1x4 stale"
      - series: diloco_coordinator_leader{instance="old",job="diloco-coordinator"}
        values: "1x4 stale"
      - series: diloco_coordinator_run_info{instance="new",job="diloco-coordinator",run="r"}
        values: "_x5 1x14 stale"
      - series: diloco_coordinator_leader{instance="new",job="diloco-coordinator"}
        values: "0+0x4 1x14 stale"
      - series: diloco_coordinator_epoch{instance="new",job="diloco-coordinator"}
        values: "_x5 2x14 stale"
      - series: up{instance="old",job="diloco-coordinator"}
        values: "1x4 stale"
      - series: up{instance="new",job="diloco-coordinator"}
        values: "1x19 stale"
      - series: diloco_coordinator_leader{instance="spare",job="diloco-coordinator"}
        values: "0+0x4 stale"
      - series: up{instance="spare",job="diloco-coordinator"}
        values: "1x4 stale"
    alert_rule_test:
      - {alertname: DilocoCoordinatorMissing, eval_time: 15m, exp_alerts: []}
      - alertname: DilocoCoordinatorMissing
        eval_time: 30m
        exp_alerts:
          - exp_labels: {instance: new, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at new is no longer a scrape target.
              runbook_url: docs/runbook.md#dilococoordinatormissing
          - exp_labels: {instance: old, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at old is no longer a scrape target.
              runbook_url: docs/runbook.md#dilococoordinatormissing
          - exp_labels: {instance: spare, job: diloco-coordinator, severity: critical}
            exp_annotations:
              summary: The coordinator at spare is no longer a scrape target.
              runbook_url: docs/runbook.md#dilococoordinatormissing

  - name: a machine that leads again is not crash looping, however long its first round takes
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="a",run="r"}
        values: "1x9 stale _x29 1x40"
      - series: diloco_coordinator_leader{instance="a"}
        values: "1x9 0+0x29 1x40"
      - series: diloco_coordinator_run_info{instance="b",run="r"}
        values: "_x10 1x29 stale"
      - series: diloco_coordinator_leader{instance="b"}
        values: "0+0x9 1x29 0+0x40"
      - series: diloco_coordinator_epoch{instance="a"}
        values: "1x9 stale _x29 5x40"
      - series: diloco_coordinator_epoch{instance="b"}
        values: "_x10 2x9 3x9 4x9 stale"
      - series: diloco_coordinator_version{instance="a"}
        values: "1+1x9 stale _x29 40x40"
      - series: diloco_coordinator_version{instance="b"}
        values: "_x10 11+1x29 stale"
      - series: diloco_coordinator_phase{instance="a",phase="running"}
        values: "1x9 stale _x29 1x40"
      - series: diloco_coordinator_phase{instance="b",phase="running"}
        values: "_x10 1x29 stale"
    alert_rule_test:
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 45m, exp_alerts: []}
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 70m, exp_alerts: []}

  - name: two machines that crash in turn fire until there is a new version
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="a",run="r"}
        values: "1x19 stale _ 1 1 stale _ 1 1 stale"
      - series: diloco_coordinator_leader{instance="a"}
        values: "1x19 0 0 1 1 0 0 1 1 0+0x30"
      - series: diloco_coordinator_run_info{instance="b",run="r"}
        values: "_x20 1 1 stale _ 1 1 stale _ 1x30"
      - series: diloco_coordinator_leader{instance="b"}
        values: "0+0x19 1 1 0 0 1 1 0 0 1x30"
      - series: diloco_coordinator_epoch{instance="a"}
        values: "1x19 stale _ 3 3 stale _ 5 5 stale"
      - series: diloco_coordinator_epoch{instance="b"}
        values: "_x20 2 2 stale _ 4 4 stale _ 6x30"
      - series: diloco_coordinator_version{instance="a"}
        values: "1+1x9 10x9 stale _ 10 10 stale _ 10 10 stale"
      - series: diloco_coordinator_version{instance="b"}
        values: "_x20 10 10 stale _ 10 10 stale _ 10x6 11x23"
      - series: diloco_coordinator_phase{instance="a",phase="running"}
        values: "1x19 stale _ 1 1 stale _ 1 1 stale"
      - series: diloco_coordinator_phase{instance="b",phase="running"}
        values: "_x20 1 1 stale _ 1 1 stale _ 1x30"
    alert_rule_test:
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 23m, exp_alerts: []}
      - alertname: DilocoCoordinatorCrashLooping
        eval_time: 29m
        exp_alerts:
          - exp_labels: {instance: a, severity: critical}
            exp_annotations:
              summary: The coordinator at a keeps restarting without completing a round.
              runbook_url: docs/runbook.md#dilococoordinatorcrashlooping
          - exp_labels: {instance: b, severity: critical}
            exp_annotations:
              summary: The coordinator at b keeps restarting without completing a round.
              runbook_url: docs/runbook.md#dilococoordinatorcrashlooping
      - {alertname: DilocoCoordinatorCrashLooping, eval_time: 37m, exp_alerts: []}

  - name: a new leader knows its own run's aggregators, workers, straggler and losses
    interval: 1m
    external_labels: {diloco_docs: docs}
    input_series:
      - series: diloco_coordinator_run_info{instance="a",run="r"}
        values: "1x59 stale"
      - series: diloco_coordinator_leader{instance="a"}
        values: "1x59 stale"
      - series: diloco_coordinator_run_info{instance="b",run="r"}
        values: "_x60 1x30"
      - series: diloco_coordinator_leader{instance="b"}
        values: "0+0x59 1x30"
      - series: diloco_coordinator_run_info{instance="other",run="s"}
        values: "1x90"
      - series: diloco_coordinator_leader{instance="other"}
        values: "1x90"
      - series: diloco_coordinator_aggregators{instance="a"}
        values: "3x59 stale"
      - series: diloco_coordinator_aggregators{instance="b"}
        values: "_x60 0+0x30"
      - series: diloco_coordinator_aggregators{instance="other"}
        values: "0+0x90"
      - series: diloco_coordinator_worker_up{instance="a",worker="dead"}
        values: "1x59 stale"
      - series: diloco_coordinator_worker_up{instance="b",worker="dead"}
        values: "_x60 0+0x30"
      - series: diloco_coordinator_worker_up{instance="other",worker="dead"}
        values: "0+0x90"
      - series: diloco_coordinator_worker_up{instance="a",worker="slow"}
        values: "1x59 stale"
      - series: diloco_coordinator_worker_up{instance="b",worker="slow"}
        values: "_x60 1x30"
      - series: diloco_coordinator_worker_holdup_seconds_total{instance="a",worker="slow"}
        values: "0+30x59 stale"
      - series: diloco_coordinator_worker_holdup_seconds_total{instance="b",worker="slow"}
        values: "_x60 0+30x30"
      - series: diloco_coordinator_train_loss{instance="a"}
        values: "3x59 stale"
      - series: diloco_coordinator_train_loss{instance="b"}
        values: "_x60 4x30"
      - series: diloco_coordinator_train_loss{instance="other"}
        values: "4x90"
    alert_rule_test:
      - alertname: DilocoAggregatorsLost
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: The coordinator at b has lost all of its aggregators.
              runbook_url: docs/runbook.md#dilocoaggregatorslost
      - alertname: DilocoWorkerLost
        eval_time: 75m
        exp_alerts:
          - exp_labels: {instance: b, worker: dead, severity: warning}
            exp_annotations:
              summary: Worker dead has stopped sending heartbeats.
              runbook_url: docs/runbook.md#dilocoworkerlost
      - alertname: DilocoStraggler
        eval_time: 77m
        exp_alerts:
          - exp_labels: {instance: b, worker: slow, severity: warning}
            exp_annotations:
              summary: Rounds wait for slow 49.58% of the time.
              runbook_url: docs/runbook.md#dilocostraggler
      - alertname: DilocoLossSpike
        eval_time: 65m
        exp_alerts:
          - exp_labels: {instance: b, severity: warning}
            exp_annotations:
              summary: The training loss at b is over 20% above its recent median.
              runbook_url: docs/runbook.md#dilocolossspike
