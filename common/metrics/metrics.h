// Thin no-throw layer over prometheus-cpp. A component declares its metrics
// together, with help text, beside the code that moves them. Metric objects
// live as long as the registry and are thread-safe.
//
//   Counter* rounds = registry->AddCounter("diloco_coordinator_rounds_total",
//       "Rounds closed, by result.", {{"result", "folded"}});
//   rounds->Increment();
#ifndef COMMON_METRICS_METRICS_H_
#define COMMON_METRICS_METRICS_H_

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <string>
#include <vector>

#include "absl/status/statusor.h"

namespace diloco {

using Labels = std::map<std::string, std::string>;

class Counter {
 public:
  virtual ~Counter() = default;
  virtual void Increment(double by = 1) = 0;
};
class Gauge {
 public:
  virtual ~Gauge() = default;
  virtual void Set(double value) = 0;
};
class Histogram {
 public:
  virtual ~Histogram() = default;
  virtual void Observe(double value) = 0;
};

// A metric that is computed for each scrape. It is a counter if its name ends
// in _total, and a gauge otherwise.
struct CollectedMetric {
  struct Sample {
    double value = 0;  // A value that is not finite is unknown, and left out.
    Labels labels = {};
  };
  std::string name;
  std::string help;
  std::vector<Sample> samples = {};
};

// Thread-safe. The same name and labels give the same object. An invalid name
// is a programming error (DILOCO_CHECK).
class MetricsRegistry {
 public:
  MetricsRegistry();
  ~MetricsRegistry();
  Counter* AddCounter(const std::string& name, const std::string& help,
                      const Labels& labels = {});
  Gauge* AddGauge(const std::string& name, const std::string& help,
                  const Labels& labels = {});
  Histogram* AddHistogram(const std::string& name, const std::string& help,
                          const std::vector<double>& bounds,
                          const Labels& labels = {});
  // Removes a gauge, e.g. of a worker that is gone; no-op when unknown.
  void RemoveGauge(const std::string& name, const Labels& labels);
  // Calls `collect` for each scrape, on the scraping thread. It must not block.
  void AddCollector(std::function<std::vector<CollectedMetric>()> collect);
  // The text exposition format 0.0.4.
  std::string Text() const;

 private:
  struct Impl;
  std::unique_ptr<Impl> impl_;
};

struct HttpResponse {
  int code = 200;
  std::string type;
  std::string body;
  std::string security_policy = "default-src 'none'";
};

// Answers a GET request for `path`, or returns nothing for an unknown path.
using HttpRoutes =
    std::function<std::optional<HttpResponse>(const std::string& path)>;

// Serves /metrics /livez /readyz (and /healthz) over HTTP.
class MetricsServer {
 public:
  // `address` is host:port; port 0 picks one. `not_ready` returns the reason
  // or an empty text; it must not wait. UNAVAILABLE: the address is in use;
  // INVALID_ARGUMENT: it is malformed or not of this machine. `routes` serves
  // all other paths, on many threads at once. A request gets 403 if its Host is
  // a name that a stranger could own, unless that is this machine's, the one in
  // `address` or one of `hosts`.
  static absl::StatusOr<std::unique_ptr<MetricsServer>> Start(
      const std::string& address, const MetricsRegistry* registry,
      std::function<std::string()> not_ready, HttpRoutes routes = nullptr,
      std::vector<std::string> hosts = {});
  virtual ~MetricsServer() = default;
  virtual int port() const = 0;
};

}  // namespace diloco

#endif  // COMMON_METRICS_METRICS_H_
