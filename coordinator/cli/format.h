// Numbers and times as dilococtl prints them.
#ifndef COORDINATOR_CLI_FORMAT_H_
#define COORDINATOR_CLI_FORMAT_H_

#include <cstdint>
#include <string>

#include "common/base/quantities.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

// 2.7183; "-" for 0, which a worker reports if it has no loss.
std::string FormatLoss(double loss);
// 2026-01-31T09:30:00.125Z; "-" for 0, which is unknown.
std::string FormatWallTime(int64_t unix_ms);
std::string FormatPhase(v1::Phase phase);  // waiting, running, ...
// Quotes `word` if a shell would otherwise change it.
std::string ShellWord(const std::string& word);

}  // namespace diloco

#endif  // COORDINATOR_CLI_FORMAT_H_
