// A worker's own metrics, declared together; moved by the agent.
#ifndef WORKER_RUNTIME_WORKER_METRICS_H_
#define WORKER_RUNTIME_WORKER_METRICS_H_

#include <limits>

#include "common/metrics/metrics.h"

namespace diloco {

struct WorkerMetrics {
  explicit WorkerMetrics(MetricsRegistry* registry)
      : inner_steps(registry->AddCounter("diloco_worker_inner_steps_total",
                                         "Optimiser steps taken.")),
        tokens(registry->AddCounter("diloco_worker_tokens_total",
                                    "Tokens trained on.")),
        skipped(registry->AddCounter(
            "diloco_worker_skipped_steps_total",
            "Steps skipped for a non-finite loss or gradient.",
            {{"reason", "nonfinite"}})),
        data_wait_seconds(
            registry->AddCounter("diloco_worker_data_wait_seconds_total",
                                 "Time spent waiting for training data.")),
        rounds(registry->AddCounter("diloco_worker_rounds_total",
                                    "Updates submitted and accepted.")),
        digest_mismatches(
            registry->AddCounter("diloco_worker_digest_mismatches_total",
                                 "Times the worker's copy of the global model "
                                 "failed its digest check.")),
        loss(registry->AddGauge("diloco_worker_train_loss",
                                "Loss of the last step, nats per token.")),
        validation_loss(registry->AddGauge(
            "diloco_worker_validation_loss",
            "Latest loss of the global model on what is held out of this "
            "site's private text, in nats per token; NaN without any.")),
        grad_norm(registry->AddGauge(
            "diloco_worker_grad_norm",
            "Global gradient norm of the last step before clipping.")),
        learning_rate(registry->AddGauge("diloco_worker_learning_rate",
                                         "Learning rate of the last step.")),
        tokens_per_second(
            registry->AddGauge("diloco_worker_step_tokens_per_second",
                               "Training speed of the last step.")),
        mfu(registry->AddGauge("diloco_worker_step_mfu_ratio",
                               "Model FLOPs utilisation of the last step.")),
        memory_bytes(
            registry->AddGauge("diloco_worker_peak_device_memory_bytes",
                               "Peak memory in use on the training device.")),
        step_seconds(registry->AddHistogram(
            "diloco_worker_step_duration_seconds", "Time of one inner step.",
            {0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100})),
        stall_seconds(registry->AddHistogram(
            "diloco_worker_stall_seconds",
            "Time for which one synchronisation paused training.",
            {0.001, 0.003, 0.01, 0.03, 0.1, 0.3, 1, 3, 10, 30, 100})),
        sync_work_seconds(registry->AddCounter(
            "diloco_worker_sync_work_seconds_total",
            "Time that the training thread spent on synchronisation, without "
            "waiting for results.")) {
    validation_loss->Set(std::numeric_limits<double>::quiet_NaN());
  }

  Counter* const inner_steps;
  Counter* const tokens;
  Counter* const skipped;
  Counter* const data_wait_seconds;
  Counter* const rounds;
  Counter* const digest_mismatches;
  Gauge* const loss;
  Gauge* const validation_loss;
  Gauge* const grad_norm;
  Gauge* const learning_rate;
  Gauge* const tokens_per_second;
  Gauge* const mfu;
  Gauge* const memory_bytes;
  Histogram* const step_seconds;
  Histogram* const stall_seconds;
  Counter* const sync_work_seconds;
};

}  // namespace diloco

#endif  // WORKER_RUNTIME_WORKER_METRICS_H_
