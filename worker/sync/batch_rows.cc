#include "worker/sync/batch_rows.h"

#include <algorithm>

#include "absl/strings/str_cat.h"

namespace diloco {

absl::Status CheckBatch(const ModelConfig& model, const Batch& batch) {
  const int64_t width = batch.ids_per_window;
  if (batch.windows < 1 || width < 2 ||
      static_cast<int64_t>(batch.ids.size()) != batch.windows * width) {
    return absl::InvalidArgumentError(absl::StrCat(
        "batch of ", batch.windows, " sequences of ", width, " ids with ",
        batch.ids.size(), " ids; at least 1 sequence of 2 ids is needed"));
  }
  if (width - 1 > model.max_positions) {
    return absl::InvalidArgumentError(
        absl::StrCat("sequences of ", width - 1,
                     " positions, but the model has ", model.max_positions));
  }
  if (!batch.counted.empty() && static_cast<int64_t>(batch.counted.size()) !=
                                    batch.windows * (width - 1)) {
    return absl::InvalidArgumentError(
        absl::StrCat("batch with ", batch.counted.size(), " flags for ",
                     batch.windows * (width - 1), " predictions"));
  }
  if (!batch.ends.empty() && batch.ends.size() != batch.ids.size()) {
    return absl::InvalidArgumentError(absl::StrCat(
        "batch with ", batch.ends.size(), " flags for ends of documents and ",
        batch.ids.size(), " ids"));
  }
  for (size_t i = 0; i < batch.ids.size(); ++i) {
    if (batch.ids[i] < 0 || batch.ids[i] >= model.vocab) {
      return absl::InvalidArgumentError(
          absl::StrCat("token id ", batch.ids[i], " at position ", i % width,
                       " of sequence ", i / width,
                       " of the batch; the vocabulary has ", model.vocab));
    }
  }
  return absl::OkStatus();
}

namespace {

// Whether the id at position `time` is the last of its document.
bool Ends(const Batch& batch, int64_t window, int64_t time) {
  const int64_t at = window * batch.ids_per_window + time;
  return batch.document_end >= 0 && (batch.ids[at] == batch.document_end ||
                                     (!batch.ends.empty() && batch.ends[at]));
}

// Whether the id behind position `time` is to be predicted from it.
bool Counts(const Batch& batch, int64_t window, int64_t time) {
  const int64_t width = batch.ids_per_window;
  if (!batch.counted.empty() &&
      batch.counted[window * (width - 1) + time] == 0) {
    return false;
  }
  return !Ends(batch, window, time);
}

}  // namespace

uint64_t CountedPredictions(const Batch& batch, int64_t first,
                            int64_t windows) {
  const int64_t time = batch.ids_per_window - 1;
  if (batch.counted.empty() && batch.document_end < 0) {
    return static_cast<uint64_t>(windows * time);
  }
  uint64_t counted = 0;
  for (int64_t window = first; window < first + windows; ++window) {
    for (int64_t t = 0; t < time; ++t) counted += Counts(batch, window, t);
  }
  return counted;
}

BatchDocuments FillRows(const Batch& batch, int64_t first, int64_t windows,
                        int32_t* out) {
  const int64_t length = batch.ids_per_window - 1;
  const int64_t tokens = windows * length;
  int32_t* const ids = out;
  int32_t* const targets = ids + tokens;
  int32_t* const positions = targets + tokens;
  int32_t* const boundaries = positions + tokens;
  boundaries[0] = 0;
  int64_t documents = 0;
  int32_t longest = 0;
  for (int32_t i = 0; i < tokens; ++i) {
    const int64_t window = first + i / length;
    const int64_t time = i % length;
    const int32_t* id = &batch.ids[window * batch.ids_per_window + time];
    ids[i] = id[0];
    targets[i] = Counts(batch, window, time) ? id[1] : -1;
    positions[i] = i - boundaries[documents];
    longest = std::max(longest, positions[i] + 1);
    // A document of one token predicts nothing, so it can join the one before.
    // Padding with the end token then adds no documents.
    if (time + 1 == length ||
        (Ends(batch, window, time) && !Ends(batch, window, time + 1))) {
      boundaries[++documents] = i + 1;
    }
  }
  return {documents, longest};
}

}  // namespace diloco
