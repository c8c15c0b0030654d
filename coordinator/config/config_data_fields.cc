// The run file's section `data`.
#include "coordinator/config/config_fields.h"

namespace diloco {

void AddDataFields(FieldTable& table, RunConfig* config, RunFileExtras* extras,
                   const std::string& base) {
  table.Add(
      {.path = "data.text",
       .value = TextSpecs(&config->data.texts, base),
       .doc = "Text that workers fetch and tokenize: `hf://datasets/...`, or a "
              "file, directory or pattern on the coordinator. See [its "
              "options](../data.md#the-runs-text)."});
  table.Add(
      {.path = "data.plain_text",
       .value = Choice<bool>(&config->data.continuous,
                             {{"paragraphs", false}, {kContinuousText, true}}),
       .doc = "What ends a document in [plain text](../data.md#plain-text), "
              "also in a site's own: every blank line, or with `continuous` "
              "only a file's end or an end marker."});
  table.Add(
      {.path = "data.manifest",
       .value = OrNone(Path(&extras->manifest, base), &extras->manifest),
       .doc = "The training data's `dataset.json`, needed for data leasing and "
              "bits per byte. Local shards are not checked against it."});
  table.Add(
      {.path = "data.tokenizer",
       .value = OrNone(PathList(&extras->tokenizer, base), &extras->tokenizer),
       .doc = "Tokenizer files, their directory or a hub name, to copy into "
              "exports. Default: those of `model.from`."});
  table.Add({.path = "data.assignment",
             .value = Choice<bool>(&config->data.leased,
                                   {{"local", false}, {"leased", true}}),
             .doc = "With `local`, each worker uses its own shards. With "
                    "`leased`, the coordinator assigns each sequence in "
                    "`data.manifest` once per epoch."});
  table.Add(
      {.path = "data.mixture",
       .value = OrNone(WeightMap(&config->data.mixture, kMaxSources),
                       &config->data.mixture),
       .doc = "Sampling weights for leased data, by file pattern or by name in "
              "`data.text`; the first match wins, and 0 drops a source. With "
              "`none`, all files are consumed at the same rate.",
       .change = Change::kBoundary});
  table.Add({.path = "data.packing",
             .value = Choice<bool>(&config->data.masked,
                                   {{"concatenate", false}, {"masked", true}}),
             .doc = "`concatenate` lets attention cross document boundaries; "
                    "`masked` keeps it within each document."});
  table.Add(
      {.path = "data.eos_id",
       .value = OrWord(
           Count(&config->data.eos_id, int64_t{0}, (int64_t{1} << 31) - 1),
           "auto", [config] { return config->data.eos_id < 0; },
           [config] { config->data.eos_id = -1; }),
       .doc = "Token that ends a document, for `masked` packing. `auto` takes "
              "it from `data.manifest`."});
  table.Add({.path = "data.seq_len",
             .value = Count(&config->train.seq_len, 2, 1 << 20),
             .doc = "Tokens per training sequence. Required except for Python "
                    "workers."});
}

}  // namespace diloco
