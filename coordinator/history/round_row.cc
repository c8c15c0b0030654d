#include "coordinator/history/round_row.h"

#include <algorithm>

namespace diloco {

RoundRow JoinRows(std::vector<RoundRow> parts) {
  std::ranges::stable_sort(parts, std::greater(), &RoundRow::version);
  RoundRow whole = parts.front();
  for (size_t i = 1; i < parts.size(); ++i) {
    const RoundRow& part = parts[i];
    whole.fragment = 0;
    whole.round = std::max(whole.round, part.round);
    whole.updates = std::min(whole.updates, part.updates);
    whole.missing = std::max(whole.missing, part.missing);
    whole.tokens += part.tokens;
    if (part.incomplete.size() > whole.incomplete.size())
      whole.incomplete = part.incomplete;
    whole.bytes_up += part.bytes_up;
    whole.bytes_down += part.bytes_down;
    whole.train_seconds += part.train_seconds;
    whole.transfer_seconds += part.transfer_seconds;
    whole.wait_seconds += part.wait_seconds;
    if (whole.eval_loss.has_value()) continue;
    whole.eval_loss = part.eval_loss;
    whole.bits_per_byte = part.bits_per_byte;
  }
  whole.tokens /= parts.size();
  return whole;
}

nlohmann::ordered_json RoundJson(const RoundRow& row) {
  nlohmann::ordered_json json;
  json["fragment"] = row.fragment;
  json["round"] = row.round;
  json["version"] = row.version;
  json["void_reason"] = row.void_reason;
  json["updates"] = row.updates;
  json["missing"] = row.missing;
  if (!row.incomplete.empty()) json["incomplete"] = row.incomplete;
  json["train_loss"] = row.train_loss;
  if (row.updates > 0 && row.train_loss == 0) json["train_loss"] = nullptr;
  json["eval_loss"] = nullptr;
  if (row.eval_loss) json["eval_loss"] = *row.eval_loss;
  json["bits_per_byte"] = row.bits_per_byte;
  json["folded_tokens"] = row.folded_tokens;
  json["train_tokens"] = row.train_tokens;
  json["seconds"] = row.seconds;
  json["tokens"] = row.tokens;
  for (const char* key : {"bytes_up", "bytes_down", "train_seconds",
                          "transfer_seconds", "wait_seconds"}) {
    json[key] = nullptr;
  }
  if (!row.measured) return json;
  json["bytes_up"] = row.bytes_up;
  json["bytes_down"] = row.bytes_down;
  json["train_seconds"] = row.train_seconds;
  json["transfer_seconds"] = row.transfer_seconds;
  json["wait_seconds"] = row.wait_seconds;
  return json;
}

}  // namespace diloco
