// Packed text and JSON lines: an error, or documents. The first byte chooses
// the form.
#include "common/base/utf8.h"
#include "common/text/documents.h"
#include "tests/fuzz/fuzz_input.h"

using namespace diloco;  // NOLINT

extern "C" int LLVMFuzzerTestOneInput(const uint8_t* data, size_t size) {
  if (size < 1) return 0;
  constexpr DocumentForm kForms[] = {DocumentForm::kParagraphs,
                                     DocumentForm::kLines,
                                     DocumentForm::kJsonLines};
  FaultFileSystem fs;
  fuzz::Put(&fs, "a", fuzz::Text(data + 1, size - 1));
  const DocumentForm form = kForms[data[0] % std::size(kForms)];
  auto reader =
      DocumentReader::Open(&fs, "a", {.form = form, .detect_json = true});
  if (!reader.ok()) return 0;  // A table or an archive, by its first bytes.
  // A small packed file may have a great many documents.
  for (int i = 0; i < 1000; ++i) {
    DocumentRecord record;
    const auto more = reader->Next(&record);
    if (!more.ok() || !*more) return 0;
    DILOCO_CHECK(!record.content.empty());
    const auto text = TextOf(std::move(record), form, "text");
    DILOCO_CHECK(!text.ok() || !FindInvalidUtf8(text->text).has_value());
  }
  return 0;
}
