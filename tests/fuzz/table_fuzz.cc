// Fuzzes CSV and TSV, the fields and token ids of JSON Lines, and text in other
// encodings. The first byte chooses the file's name and encoding. The pieces
// are the field and the file.
#include "common/base/utf8.h"
#include "common/text/documents.h"
#include "tests/fuzz/pieces.h"

namespace diloco::fuzz {
namespace {

// A small compressed file may have a great many documents.
constexpr int kMostDocuments = 1000;

void FuzzTable(const Pieces& input) {
  constexpr std::pair<const char*, const char*> kFiles[] = {
      {"a.csv", ""}, {"a.jsonl", ""},     {"a.txt", ""},
      {"a", ""},     {"a.tsv", "latin1"}, {"a.jsonl", "utf-16le"}};
  const auto [name, encoding] = kFiles[input.Choice(std::size(kFiles))];
  const TextOptions options = {.field = input[0], .encoding = encoding};
  FaultFileSystem fs;
  Put(&fs, name, input[1]);
  auto reader = DocumentReader::Open(&fs, name, options);
  if (!reader.ok()) return;
  for (int i = 0; i < kMostDocuments; ++i) {
    DocumentRecord record;
    if (!reader->Next(&record).value_or(false)) return;
    const auto text = TextOf(record, reader->form(), options.field);
    DILOCO_CHECK(!text.ok() || !FindInvalidUtf8(text->text).has_value());
    IdsOf(std::move(record), reader->form(), options.field).IgnoreError();
  }
}

}  // namespace
}  // namespace diloco::fuzz

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  diloco::fuzz::FuzzTable({data, size});
  return 0;
}
