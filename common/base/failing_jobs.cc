#include "common/base/failing_jobs.h"

#include <map>

#include "absl/strings/str_cat.h"
#include "common/base/mutex.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

struct JobResults {
  Mutex mu;
  bool watched ABSL_GUARDED_BY(mu) = false;
  std::map<std::string, int> failures ABSL_GUARDED_BY(mu);
  std::map<std::string, absl::Status> failing ABSL_GUARDED_BY(mu);
};

JobResults& TheJobResults() {
  static auto* const jobs = new JobResults;
  return *jobs;
}

}  // namespace

void WatchJobs() {
  JobResults& jobs = TheJobResults();
  MutexLock lock(&jobs.mu);
  jobs.watched = true;
}

void NoteJob(const std::string& job, const absl::Status& result, int patience) {
  JobResults& jobs = TheJobResults();
  MutexLock lock(&jobs.mu);
  if (result.ok()) {
    jobs.failures.erase(job);
    jobs.failing.erase(job);
  } else if (jobs.watched && ++jobs.failures[job] >= patience) {
    jobs.failing[job] = result;
  }
}

std::vector<std::string> FailingJobs() {
  JobResults& jobs = TheJobResults();
  MutexLock lock(&jobs.mu);
  std::vector<std::string> sentences;
  sentences.reserve(jobs.failing.size());
  for (const auto& [job, status] : jobs.failing)
    sentences.push_back(absl::StrCat("the coordinator fails to ", job, ": ",
                                     Printable(status.message())));
  return sentences;
}

}  // namespace diloco
