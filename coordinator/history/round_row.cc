#include "coordinator/history/round_row.h"

namespace diloco {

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
