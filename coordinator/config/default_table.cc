// This file is an object of its own, so that the test of upgrades can link the
// coordinator with another table.
#include "coordinator/config/defaults.h"

namespace diloco {

SettingValues DefaultTable() {
  return {{"data.plain_text", "continuous"},
          {"sync.preset", "spectral"},
          {"guard.health", "pause"},
          {"security.tls", "auto"},
          {"state.spread", "true"}};
}

}  // namespace diloco
