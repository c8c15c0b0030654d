// Defines which roles may call each RPC. A method without a rule is denied.
#ifndef COORDINATOR_ACCESS_RULES_H_
#define COORDINATOR_ACCESS_RULES_H_

#include "absl/strings/string_view.h"

namespace diloco {

enum Role : unsigned {
  kNoRole = 0,
  kWorkerRole = 1,
  kViewerRole = 2,
  kOperatorRole = 4,
  kAggregatorRole = 8
};

inline Role RoleNamed(absl::string_view name) {
  if (name == "worker") return kWorkerRole;
  if (name == "viewer") return kViewerRole;
  if (name == "aggregator") return kAggregatorRole;
  return name == "operator" ? kOperatorRole : kNoRole;
}

struct AccessRule {
  absl::string_view method;
  unsigned roles = kNoRole;
  bool anonymous = false;  // The caller needs no certificate.
};

inline constexpr AccessRule kAccessRules[] = {
    {"Enrol", kNoRole, /*anonymous=*/true},
    {"ProbeWithToken", kNoRole, /*anonymous=*/true},
    {"Probe", kWorkerRole | kOperatorRole},
    {"Renew", kWorkerRole | kViewerRole | kOperatorRole | kAggregatorRole},

    {"Join", kWorkerRole},
    {"Watch", kWorkerRole},
    {"ReportProgress", kWorkerRole},
    {"ResolveFragment", kWorkerRole},
    {"ReportEval", kWorkerRole},
    {"Leave", kWorkerRole},
    {"BeginUpload", kWorkerRole},
    {"Write", kWorkerRole},
    {"FinishUpload", kWorkerRole},
    {"Read", kWorkerRole | kOperatorRole},
    {"ReadText", kWorkerRole},
    {"SendSlices", kWorkerRole},
    {"LocateFile", kWorkerRole | kOperatorRole},
    {"DescribeExport", kWorkerRole | kOperatorRole},
    {"TakeTask", kAggregatorRole},

    {"GetStatus", kViewerRole | kOperatorRole},
    {"GetEvents", kViewerRole | kOperatorRole},
    {"GetSettings", kViewerRole | kOperatorRole},
    {"GetReport", kViewerRole | kOperatorRole},

    {"SetPaused", kOperatorRole},
    {"StopRun", kOperatorRole},
    {"DrainWorker", kOperatorRole},
    {"EvictWorker", kOperatorRole},
    {"ReadmitWorker", kOperatorRole},
    {"ChangeSettings", kOperatorRole},
    {"PreviewSettings", kOperatorRole},
    {"ChangeKept", kOperatorRole},
    {"Invite", kOperatorRole},
    {"Revoke", kOperatorRole},
    {"Confirm", kOperatorRole},
    {"ListIdentities", kOperatorRole},
};

inline AccessRule RuleOf(absl::string_view method) {
  for (const AccessRule& rule : kAccessRules) {
    if (rule.method == method) return rule;
  }
  return {method};
}

}  // namespace diloco

#endif  // COORDINATOR_ACCESS_RULES_H_
