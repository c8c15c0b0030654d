#include "tests/sim/sim_text.h"

#include <cmath>

#include "common/corpus/piece_server.h"
#include "common/corpus/run_tokenizer.h"
#include "common/io/memory_file.h"
#include "tests/sim/plan.h"
#include "worker/simulate/stream.h"

namespace diloco::sim {
namespace {

// The bytes are tokens of the simulated model's small vocabulary.
std::string DrawLines(Stream& stream, uint64_t lines) {
  std::string text = "\n";
  for (; lines > 0; --lines)
    text += std::string(3 + stream.Below(9),
                        static_cast<char>('%' + stream.Below(10))) +
            "\n";
  return text;
}

}  // namespace

SimText::SimText(uint64_t seed, bool mixed, absl::Duration span,
                 Policy& policy) {
  Stream stream(seed, "sources");
  recipe_.seed = seed;
  recipe_.even_draws = Stream(seed, "draws").Chance(0.75);
  recipe_.tokenizer = FingerprintOf(TokenizerFiles());
  contents_.resize(mixed ? 2 + stream.Below(2) : 1);
  auto mixture = std::make_shared<std::vector<DataSource>>();
  double weights = 0;
  for (std::vector<std::string>& files : contents_) {
    RecipeSource& source = recipe_.sources.emplace_back();
    source.spec.name = source.spec.path = absl::StrCat("text", mixture->size());
    source.spec.documents = "lines";
    source.tokens_per_byte = 0.5 + stream.Uniform();  // A wrong estimate.
    files.resize(stream.Chance(0.25) ? 1 : 1 + stream.Below(20));
    for (size_t i = 0; i < files.size(); ++i) {
      const auto parts = static_cast<uint32_t>(1 + stream.Below(3));
      files[i] = DrawLines(stream, i > 0 && stream.Chance(0.1)
                                       ? 0
                                       : parts * (4 + stream.Below(20)));
      source.files.push_back({absl::StrCat(i, ".txt"), files[i].size(), 0,
                              i > 0 && files[i].size() == 1 ? 1 : parts,
                              stream.Chance(0.4)});
    }
    mixture->push_back({stream.Chance(0.5) ? 1.0 : 9.0, {}, source.spec.name});
    weights += mixture->back().weight;
  }
  for (DataSource& source : *mixture) source.weight /= weights;
  const std::vector<TextPiece> pieces = PiecesOf(recipe_);
  for (uint32_t i = 0; i < pieces.size(); ++i)
    (*mixture)[pieces[i].source].files.push_back(i);
  policy.text = true;
  policy.files =
      std::make_shared<std::vector<DataFile>>(PiecesAsFiles(recipe_, kSeqLen));
  if (mixed) policy.mixture = mixture;

  const absl::Status outcomes[] = {absl::OkStatus(),
                                   absl::UnavailableError("HTTP 429"),
                                   absl::DataLossError("the file has changed")};
  troubles_.resize(span > absl::ZeroDuration() ? 1 + stream.Below(4) : 0);
  for (Trouble& trouble : troubles_) {
    trouble.source = static_cast<uint32_t>(stream.Below(contents_.size()));
    trouble.worker =
        stream.Chance(0.6) ? -1 : static_cast<int>(stream.Below(2));
    trouble.from = stream.Chance(0.3) ? Instant() : stream.Uniform() * span;
    trouble.until = trouble.from + stream.Uniform() * span;
    trouble.status = outcomes[stream.Below(3)];
    trouble.delay =
        stream.Uniform() * absl::Seconds(trouble.status.ok() ? 120 : 1);
  }
}

absl::StatusOr<std::string> SimText::Read(FiberWorld& world, int worker,
                                          const TextRange& range) const {
  if (range.name == kRecipeName) return RecipeToJson(recipe_);
  if (!range.name.empty()) return absl::NotFoundError(range.name);
  const uint32_t text = PiecesOf(recipe_).at(range.piece).source;
  for (const Trouble& trouble : troubles_) {
    if (trouble.source != text ||
        (trouble.worker >= 0 && trouble.worker != worker) ||
        world.Now() < trouble.from || world.Now() >= trouble.until)
      continue;
    world.Sleep(trouble.delay);
    if (!trouble.status.ok()) return trouble.status;
  }
  PieceServer::Options options;
  options.open = [this](uint32_t source, uint32_t file) {
    return std::make_unique<MemoryFile>(contents_[source][file]);
  };
  return PieceServer(recipe_, options).Read("", range);
}

std::string MissedShare(const Policy& policy, const State& state) {
  SourceTokens trained = state.data.sources;
  double all = 0;
  for (const auto& [name, tokens] : trained) all += static_cast<double>(tokens);
  for (const DataSource& source : *policy.mixture) {
    const double share = static_cast<double>(trained[source.name]) / all;
    if (std::abs(share - source.weight) <= 0.02) continue;
    return absl::StrCat(source.name, " has a share of ", share, " instead of ",
                        source.weight);
  }
  return "";
}

}  // namespace diloco::sim
