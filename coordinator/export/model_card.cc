#include "coordinator/export/model_card.h"

#include <algorithm>
#include <cmath>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_format.h"
#include "absl/strings/str_join.h"
#include "common/base/utf8.h"
#include "common/base/version.h"
#include "common/model/named_tensors.h"
#include "coordinator/export/loss_text.h"
#include "coordinator/export/mixture_text.h"

namespace diloco {
namespace {

constexpr int kShownWorkers = 16;

// 1,234,567
std::string Grouped(uint64_t number) {
  const std::string digits = absl::StrCat(number);
  std::string text;
  for (size_t i = 0; i < digits.size(); ++i) {
    if (i > 0 && (digits.size() - i) % 3 == 0) text += ',';
    text += digits[i];
  }
  return text;
}

bool HasSetting(const v1::ExportDescription& description, absl::string_view key,
                absl::string_view value) {
  return std::ranges::any_of(
      description.settings(), [&](const v1::SettingValue& setting) {
        return setting.key() == key && setting.value() == value;
      });
}

std::string WorkersText(const v1::ExportDescription& description) {
  double total = 0;
  for (const v1::ExportWorker& worker : description.workers()) {
    total += static_cast<double>(worker.tokens());
  }
  std::vector<std::string> names;
  for (const v1::ExportWorker& worker : description.workers()) {
    if (names.size() == kShownWorkers) {
      names.push_back("...");
      break;
    }
    names.push_back(absl::StrFormat(
        "%s %.0f %%", Printable(worker.name()),
        100 * static_cast<double>(worker.tokens()) / std::max(total, 1.0)));
  }
  // Sites that report their weight have batches of their own, but the run
  // counts the same tokens for each of their steps.
  const bool own_batches = HasSetting(description, "sync.weight", "reported");
  return absl::StrCat(description.workers_size(),
                      own_batches ? "; of the steps " : "; of the tokens ",
                      absl::StrJoin(names, ", "));
}

std::string EvalText(const v1::EvalStatus& eval) {
  std::string text = absl::StrFormat("%.4f nats per token, perplexity %.4g",
                                     eval.loss(), std::exp(eval.loss()));
  if (eval.bits_per_byte() > 0) {
    absl::StrAppend(
        &text, absl::StrFormat(", %.4f bits per byte", eval.bits_per_byte()));
  }
  return absl::StrCat(text, "; version ", eval.version(), " on ",
                      Grouped(eval.tokens()), " tokens");
}

void AppendCurve(const v1::ExportDescription& description, std::string* card) {
  if (description.curve_size() == 0) return;
  *card +=
      "\n## Loss\n\nNats per token: of the round's training windows, and on "
      "the validation data.\n\n";
  const bool by_round = description.round() > 0;
  absl::StrAppend(card, "| ", by_round ? "round" : "version",
                  " | tokens | training | validation |\n|---|---|---|---|\n");
  for (const v1::LossPoint& point : description.curve()) {
    if (by_round && point.round() == 0) continue;
    absl::StrAppendFormat(
        card, "| %d | %s | %s | %s |\n",
        by_round ? point.round() : point.version(),
        Grouped(point.folded_tokens()),
        point.loss() != 0 ? absl::StrFormat("%.4f", point.loss()) : "",
        point.has_eval_loss() ? absl::StrFormat("%.4f", point.eval_loss())
                              : "");
  }
}

void AppendSettings(const v1::ExportDescription& description,
                    std::string* card) {
  if (description.settings_size() == 0) return;
  *card += "\n## Settings\n\n```\n";
  for (const v1::SettingValue& setting : description.settings()) {
    absl::StrAppend(card, Printable(setting.key()), " = ",
                    Printable(setting.value()), "\n");
  }
  *card += "```\n";
}

}  // namespace

std::string ModelCard(const v1::ExportDescription& description,
                      int64_t parameters) {
  const bool names_trainer = std::ranges::any_of(
      description.settings(),
      [](const auto& setting) { return setting.key() == "model.trainer"; });
  std::string card = absl::StrCat(
      "---\n",
      IsTensorList(description.model_json()) && !names_trainer
          ? ""
          : "library_name: transformers\npipeline_tag: text-generation\n",
      "tags:\n- diloco\n---\n# ", description.run(),
      "\n\nTrained on several machines by DiLoCo (arXiv 2311.08105), exported "
      "with diloco ",
      BuildVersion(), ".\n\n| | |\n|---|---|\n");
  const auto row = [&card](const char* name, const std::string& text) {
    absl::StrAppend(&card, "| ", name, " | ", text, " |\n");
  };
  row("parameters", Grouped(static_cast<uint64_t>(parameters)));
  std::string version = absl::StrCat(description.version());
  if (description.fragments_size() > 1) {
    std::vector<uint64_t> versions;
    for (const v1::FragmentFiles& fragment : description.fragments()) {
      versions.push_back(fragment.version());
    }
    absl::StrAppend(&version, "; of its fragments ",
                    absl::StrJoin(versions, ", "));
  }
  if (description.round() > 0) {
    row("round", absl::StrCat(description.round(), " (version ",
                              description.version(), ")"));
  } else {
    row("version (outer steps)", version);
  }
  row("tokens", Grouped(description.folded_tokens()));
  if (!description.trunk().empty())
    row("forked from", Printable(description.trunk()));
  if (description.workers_size() > 0) {
    row("workers", WorkersText(description));
  }
  if (description.has_eval() && description.eval().tokens() > 0) {
    row("validation loss", EvalText(description.eval()));
  }
  if (description.has_losses())
    row("validation over the run", LossesText(description.losses()));
  if (const std::string worse = WorseThanBestText(description); !worse.empty())
    row("warning", worse + "; see `dilococtl export --version best`");
  if (description.sources_size() > 1) {
    // A code block keeps the sources' names from being read as Markdown.
    absl::StrAppend(&card, "\n## Mixture\n\n```\n",
                    MixtureText(description.sources()), "\n```\n");
  }
  AppendCurve(description, &card);
  AppendSettings(description, &card);
  return card;
}

}  // namespace diloco
