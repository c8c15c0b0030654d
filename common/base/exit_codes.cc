#include "common/base/exit_codes.h"

#include <array>

#include "absl/strings/numbers.h"
#include "common/base/environment.h"

namespace diloco {

int ExitCodeFor(ExitingProgram program, const absl::Status& status) {
  using Code = absl::StatusCode;
  struct Row {
    Code code;
    std::array<int, 5> exits;  // In the order of ExitingProgram.
  };
  // clang-format off
  static constexpr Row kRows[] = {
      {Code::kOk,                 { 0,  0,  0,  0, 0}},
      {Code::kInvalidArgument,    { 2,  2,  2,  1, 2}},
      {Code::kNotFound,           { 2,  2,  1,  1, 1}},
      {Code::kOutOfRange,         { 2,  2,  1,  1, 1}},
      {Code::kAlreadyExists,      { 3,  2,  1,  1, 1}},
      {Code::kPermissionDenied,   { 3,  1,  3,  1, 3}},
      {Code::kUnauthenticated,    { 3,  1,  3,  1, 3}},
      {Code::kFailedPrecondition, { 4,  1,  1,  1, 1}},
      {Code::kUnimplemented,      { 1,  1,  4,  1, 1}},
      {Code::kUnavailable,        {75, 75, 75,  1, 1}},
      {Code::kDeadlineExceeded,   {75, 75, 75, 75, 1}},
      {Code::kResourceExhausted,  {75, 75,  1, 75, 1}},
      {Code::kCancelled,          { 1,  1,  1, 75, 1}}};
  // clang-format on
  for (const Row& row : kRows) {
    if (row.code == status.code())
      return row.exits.at(static_cast<size_t>(program));
  }
  return program == ExitingProgram::kCoordinator && absl::IsDataLoss(status)
             ? ExitCodeOfDamage()
             : kExitFailed;
}

int ExitCodeOfDamage() {
  int code = 0;
  return absl::SimpleAtoi(Env("DILOCO_DAMAGE_EXIT_CODE"), &code) && code > 0 &&
                 code < 126
             ? code
             : kExitFailed;
}

}  // namespace diloco
