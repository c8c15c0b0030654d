#include "coordinator/config/eval_sets.h"

#include <map>
#include <utility>

#include "common/base/ids.h"
#include "coordinator/config/eval_shard.h"

namespace diloco {

Field EvalSetsField(RunConfig::Eval* eval, const std::string& base) {
  constexpr size_t kMostSets = 16;
  Value value;
  value.expected =
      absl::StrCat("a map of up to ", kMostSets,
                   " names to paths, such as {web: web/valid.bin}");
  value.read = [eval, base](const Node& node) -> std::string {
    if (node.kind != Node::Kind::kMap) return "it is not a map";
    if (node.entries.size() > kMostSets)
      return absl::StrCat("it has ", node.entries.size());
    std::map<std::string, RunConfig::Eval::Set> sets;
    for (const Node::Entry& entry : node.entries) {
      const absl::Status named = ValidateName("the name", entry.key);
      if (!named.ok()) return std::string(named.message());
      const std::string problem =
          entry.value.kind == Node::Kind::kNull
              ? "it has no path"
              : Path(&sets[entry.key].path, base).read(entry.value);
      if (!problem.empty()) return absl::StrCat(entry.key, ": ", problem);
    }
    eval->sets = std::move(sets);
    return "";
  };
  value.print = [eval] {
    const auto entry = [](std::string* out, const auto& set) {
      absl::StrAppend(out, QuoteText(set.first), ": ",
                      QuoteText(set.second.path));
    };
    return absl::StrCat("{", absl::StrJoin(eval->sets, ", ", entry), "}");
  };
  return {.path = "eval.sets",
          .value = OrNone(std::move(value), &eval->sets),
          .doc =
              "Named validation shards, such as one for each site. Each has a "
              "loss of its own. Without `eval.shard`, the run's loss is that "
              "of all together.",
          .change = Change::kLocal};
}

void CheckEvalSets(const RunFile& file) {
  RunConfig::Eval& eval = file.config.eval;
  std::string first = eval.shard.has_value() ? eval.shard->path : "";
  for (auto& [name, set] : eval.sets) {
    const absl::StatusOr<EvalShard> read =
        ReadEvalShard(file.fs, set.path, file.config);
    if (!read.ok()) {
      file.Error("eval.sets",
                 absl::StrCat(name, ": ", read.status().message()));
      continue;
    }
    if (read->file.bytes == 0) {
      file.Error("eval.sets", set.path +
                                  " is larger than 64 MiB; make a smaller one "
                                  "with tokenize --max-tokens");
    }
    if (!read->warning.empty()) file.Warn("eval.sets", read->warning);
    set.file = read->file;
    set.ids = read->eval.shard_ids;
    // Workers are told one format for all files that have no header.
    if (read->has_header) continue;
    if (first.empty()) {
      first = set.path;
      eval.format = read->eval.format;
    } else if (eval.format != read->eval.format) {
      file.Error(
          "eval.sets",
          absl::StrCat(
              set.path, " is read as ", TokenFormatName(read->eval.format),
              ", but ", first, " as ", TokenFormatName(eval.format),
              "; write them with one dtype, or save this one as .npy"));
    }
  }
}

}  // namespace diloco
