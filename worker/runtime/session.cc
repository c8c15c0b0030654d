#include "worker/runtime/session.h"

#include <algorithm>

namespace diloco {

uint32_t AgentSession::FragmentAtWork() const {
  uint32_t nearest = 0;
  for (uint32_t i = 1; i < local.fragments.size(); ++i) {
    const HeldFragment& other = local.fragments[nearest];
    const HeldFragment& fragment = local.fragments[i];
    const bool idle = other.delivered() && !fragment.delivered();
    if (fragment.delivered() == other.delivered()
            ? fragment.window.steps > other.window.steps
            : idle) {
      nearest = i;
    }
  }
  return nearest;
}

double AgentSession::PhaseSeconds(std::map<uint32_t, double>& parts,
                                  uint32_t fragment,
                                  absl::Duration taken) const {
  if (!joined.settings.whole_rounds) parts.clear();
  parts[fragment] = absl::ToDoubleSeconds(taken);
  double sum = 0;
  for (const auto& [part, seconds] : parts) sum += seconds;
  return sum;
}

bool AgentSession::HoldsAll() const {
  return !local.fragments.empty() &&
         std::all_of(local.fragments.begin(), local.fragments.end(),
                     [](const HeldFragment& fragment) {
                       return fragment.version.has_value();
                     });
}

void AgentSession::Report(const std::string& state) {
  progress.state = state;
  progress.others.clear();
  for (uint32_t i = 0; i < local.fragments.size(); ++i) {
    const HeldFragment& held = local.fragments[i];
    const Window& window = held.window;
    WindowReport own;
    own.fragment = i;
    own.round = window.round;
    own.leased_steps = window.steps_done;
    own.steps = held.delivered() ? 0 : window.steps;
    own.tokens = held.delivered() ? 0 : window.tokens;
    own.version = held.version.value_or(0);
    if (held.version.has_value()) own.digest = digests[i];
    if (i > 0) {
      progress.others.push_back(own);
      continue;
    }
    progress.round = own.round;
    progress.window_step = own.leased_steps;
    progress.unsent_steps = own.steps;
    progress.unsent_tokens = own.tokens;
    if (!held.version.has_value()) continue;
    progress.version = own.version;
    progress.digest = own.digest;
  }
  link->SetProgress(progress);
}

}  // namespace diloco
