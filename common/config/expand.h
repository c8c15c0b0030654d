// Expands `~` and environment variables in configuration values.
#ifndef COMMON_CONFIG_EXPAND_H_
#define COMMON_CONFIG_EXPAND_H_

#include <string>

#include "absl/status/statusor.h"

namespace diloco {

// Expands a leading `~`, ${NAME} and $NAME. An unset or empty variable is
// INVALID_ARGUMENT, except that a $NAME without braces is left as it is unless
// it starts the text.
absl::StatusOr<std::string> ExpandVariables(absl::string_view text);

}  // namespace diloco

#endif  // COMMON_CONFIG_EXPAND_H_
