// Plain text that is trained as it is written, and the excerpts that validate
// it.
#include <random>

#include "absl/strings/str_replace.h"
#include "common/corpus/run_text.h"
#include "common/corpus/source_reader.h"
#include "common/data/npy_shard.h"
#include "common/text/passages.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

std::string RandomWords(const std::vector<std::string>& words, size_t bytes,
                        unsigned seed) {
  std::mt19937 random(seed);
  std::string text;
  while (text.size() < bytes) text += words[random() % words.size()];
  return text;
}

std::vector<int32_t> EncodeInParts(const Tokenizer& tokenizer,
                                   const std::string& text, uint64_t parts,
                                   EncodeOptions options = {}) {
  options.form = DocumentForm::kContinuous;
  NamedFiles fs;
  fs.AddContent("a.txt", text);
  DocumentEncoder encoder(tokenizer, options);
  std::vector<int32_t> ids;
  const auto take =
      [&](const EncodedDocument& passage) -> absl::StatusOr<bool> {
    REQUIRE(passage.text_bytes <= kPassageBytes + kCutBytes);
    ids.insert(ids.end(), passage.ids.begin(), passage.ids.end());
    return true;
  };
  for (uint64_t part = 0, size = text.size(); part < parts; ++part) {
    DocumentReader reader = DocumentReader::Open(&fs, "a.txt", options).value();
    REQUIRE(reader.Select(size * part / parts, size * (part + 1) / parts, size)
                .ok());
    REQUIRE(encoder.EncodeAll(reader, take).ok());
  }
  return ids;
}

TEST_CASE("the parts of a continuous text have each byte and end marker once") {
  const auto bytes =
      OpenTokenizer(FileSystem::Posix(), kBytesTokenizer).value();
  for (unsigned seed = 0; seed < 300; ++seed) {
    CAPTURE(seed);
    std::mt19937 random(seed);
    std::vector<std::string> words = {"\xE4\xB8\xAD"};
    for (const char* word : {"a", " ", "\n", "\r\n", "<|endoftext|>"}) {
      if (random() % 2 == 0) words.emplace_back(word);
    }
    // Files end around the two places at which a passage is decided.
    const size_t size = kPassageBytes * (1 + random() % 3) +
                        kCutBytes * (random() % 2) - random() % 9;
    const std::string text = RandomWords(words, size, seed) + ".";
    EncodeOptions options;
    options.bos = '^';
    options.separator = '$';
    if (random() % 4 == 0) options.encoding = "UTF8";
    const std::string mark(random() % 4 == 0 ? kByteOrderMark : "");
    const auto ids =
        EncodeInParts(*bytes, mark + text, 1 + random() % 9, options);
    const std::string expected =
        absl::StrReplaceAll(text, {{"\r\n", "\n"}, {"<|endoftext|>", "$^"}});
    REQUIRE((bytes->Decode(ids).value() == "^" + expected + "$"));
  }
}

TEST_CASE("passages have the tokens of the whole file") {
  const std::string text = RandomWords(
      {"the", " and", "ing", " ", "\n", "\n\n", "    ", "12", ".", "'s"},
      6 * kPassageBytes, 1);
  for (const char* name :
       {"gpt2.json", "gpt2_prefix.json", "llama2.json", "llama3.json",
        "qwen.json", "prefix.model", "no_prefix.model"}) {
    CAPTURE(name);
    const auto tokenizer =
        OpenTokenizer(
            FileSystem::Posix(),
            testing::SourcePath(absl::StrCat("tests/golden/tokenizers/", name)))
            .value();
    EncodeOptions options;
    options.separator = 0;
    std::vector<int32_t> whole = tokenizer->Encode(text).value();
    whole.push_back(0);
    CHECK((EncodeInParts(*tokenizer, text, 4, options) == whole));
    CHECK((EncodeInParts(*tokenizer, text + "<|endoftext|>\n", 4, options) ==
           whole));
  }
}

TEST_CASE("a stray byte costs a continuous text only its line") {
  const auto bytes =
      OpenTokenizer(FileSystem::Posix(), kBytesTokenizer).value();
  const std::string good =
      RandomWords({"word", " ", "\n"}, kPassageBytes * 3 / 2, 3) + "\n";
  EncodeOptions options;
  options.skip_bad = true;
  CHECK((EncodeInParts(*bytes, good + "caf\xE9 noir\n" + good, 2, options) ==
         EncodeInParts(*bytes, good + good, 2)));
}

TEST_CASE("a continuous text resumes at any passage") {
  const std::string text =
      RandomWords({"word", " ", "\r\n"}, 5 * kPassageBytes, 2);
  NamedFiles fs;
  fs.AddContent("a.txt", text);
  std::string read;
  for (TextPlace place;;) {
    DocumentReader reader =
        DocumentReader::Open(&fs, "a.txt", {.form = DocumentForm::kContinuous},
                             place)
            .value();
    DocumentRecord record;
    if (!reader.Next(&record).value()) break;
    read += record.content;
    place = reader.place();
  }
  CHECK((read == absl::StrReplaceAll(text, {{"\r\n", "\n"}})));
}

struct Library {
  static constexpr size_t kBook = 60'000;

  Library() {
    request.vocab = 256;
    request.scale = {1'000'000, 1000, 64};
    request.validation_tokens = 2560;
    request.saved = dir.File("saved");
    request.note = [](const std::string&) {};
  }
  // Adds a text with a book for each letter.
  void Add(const std::string& letters, const std::string& documents) {
    NamedText& text = request.texts.emplace_back();
    text.spec.name = text.spec.path = letters;
    text.spec.documents = documents;
    text.path = dir.File(letters);
    REQUIRE(fs->CreateDirs(text.path).ok());
    for (const char letter : letters) {
      const std::string word(1, letter);
      REQUIRE(WriteFileAtomic(fs, JoinPath(text.path, word + ".txt"),
                              RandomWords({word, " ", "\n"}, kBook, letter))
                  .ok());
    }
  }

  FileSystem* fs = FileSystem::Posix();
  TempDir dir;
  RunTextRequest request;
};

TEST_CASE_METHOD(Library, "validation withholds only excerpts of a few books") {
  Add("abcdef", GENERATE("continuous", "files"));
  const RunText text = MakeRunText(fs, request).value();
  const TextRecipe recipe = ParseRecipe(text.sent_json).value();
  CHECK(recipe.format_version == 4);
  const std::vector<int32_t> validation = IdsOfNpyShard(text.validation);
  CHECK(validation.size() == request.validation_tokens + 1);

  const auto bytes = OpenTokenizer(fs, kBytesTokenizer).value();
  EncodeOptions options;
  options.held_out = recipe.held_out;
  options.excerpt_tokens = recipe.sources[0].excerpt_tokens;
  DocumentEncoder encoder(*bytes, options);
  std::string trained;
  for (const RecipeFile& file : recipe.sources[0].files) {
    CHECK(std::ranges::count(validation, file.name[0]) > 0);
    DocumentReader reader =
        DocumentReader::Open(fs, JoinPath(text.roots[0], file.name),
                             TextOptionsOf(recipe.sources[0].spec))
            .value();
    REQUIRE(
        encoder
            .EncodeAll(
                reader,
                [&](const EncodedDocument& document) -> absl::StatusOr<bool> {
                  trained.append(document.ids.begin(), document.ids.end());
                  return true;
                })
            .ok());
  }
  CHECK(6 * (kBook + 1) - trained.size() == request.validation_tokens + 64);
  const std::string held = bytes->Decode(validation).value();
  for (size_t at = 0; at < request.validation_tokens; at += 64)
    CHECK(trained.find(held.substr(at, 64)) == std::string::npos);
}

TEST_CASE_METHOD(Library, "a copy of eval.text is found at any offset") {
  Add("a", "continuous");
  request.only_validation = true;
  EncodeOptions options;
  options.held_out = MakeRunText(fs, request).value().recipe.held_out;
  const std::string copy = ReadFile(fs, dir.File("a/a.txt")).value();
  const auto bytes = OpenTokenizer(fs, kBytesTokenizer).value();
  CHECK(EncodeInParts(*bytes, copy, 1, options).empty());
  const std::string own = RandomWords({"b", " ", "\n"}, 5001, 4);
  const auto ids = EncodeInParts(*bytes, own + copy + own, 3, options);
  CHECK(std::ranges::count(ids, 'a') == 0);
  CHECK(ids.size() > 2 * own.size() - 1500);
}

TEST_CASE_METHOD(Library, "a fork validates the text that it adds") {
  Add("a", "paragraphs");
  const RunText trunk = MakeRunText(fs, request).value();
  CHECK(trunk.recipe.format_version == 4);
  REQUIRE(SaveRunText(fs, trunk, request.saved).ok());
  Add("b", "continuous");
  const RunText fork = MakeRunText(fs, request).value();
  CHECK(fork.recipe.held_out == trunk.recipe.held_out);
  CHECK(std::ranges::count(PiecesOf(fork.recipe),
                           PiecesOf(trunk.recipe)[0].digest,
                           &TextPiece::digest) == 1);
  CHECK(!fork.recipe.sources[1].held_out.empty());
  const std::vector<int32_t> ids = IdsOfNpyShard(fork.validation);
  CHECK(ids.size() == request.validation_tokens + 1);
  for (const char letter : {'a', 'b'})
    CHECK(std::ranges::count(ids, letter) > 300);

  REQUIRE(SaveRunText(fs, fork, request.saved).ok());
  const RunText restarted = MakeRunText(fs, request).value();
  CHECK(restarted.json == fork.json);
  CHECK((restarted.validation == fork.validation));
}

// The tokenizer's end token closes a turn, and it has <|endoftext|> too.
struct Chats : Library {
  Chats() {
    const std::string json =
        ReadFile(fs, testing::SourcePath("tests/golden/tokenizers/gpt2.json"))
            .value();
    request.tokenizer["tokenizer.json"] =
        absl::StrReplaceAll(json, {{"<mark>", "<|endoftext|>"}});
    request.tokenizer["tokenizer_config.json"] = R"({"eos_token": "<|end|>"})";
    request.vocab = 1000;
    request.note = [this](const std::string& note) { notes += note; };
    Add("a", "continuous");
    REQUIRE(WriteFileAtomic(fs, dir.File("a/a.txt"),
                            RandomWords({"a", " ", "b", "<|end|>"}, kBook, 1))
                .ok());
  }
  RunText Make() const { return MakeRunText(fs, request).value(); }

  std::string notes;
};

TEST_CASE_METHOD(Chats, "a new text gets the options that suit it") {
  const RunText open = Make();
  CHECK(!notes.contains("--special-tokens"));
  NamedText& text = request.texts[0];
  text.spec.separator = "<|endoftext|>";
  text.spec.special_tokens = text.sets_special_tokens = true;
  const RunText stated = Make();
  CHECK(open.json == stated.json);
  CHECK((open.validation == stated.validation));

  text.spec.special_tokens = false;
  CHECK(Make().recipe.sources[0].spec == text.spec);
  CHECK(notes.contains("--special-tokens"));
  text.spec.separator = "<|end|>";
  CHECK(Make().recipe.sources[0].spec == text.spec);
}

TEST_CASE_METHOD(Chats, "a saved text keeps its options, also in a fork") {
  // Earlier releases chose nothing.
  request.is_chosen = GENERATE(false, true);
  const RunText trunk = Make();
  const TextSpec& saved = trunk.recipe.sources[0].spec;
  CHECK(saved.special_tokens != request.is_chosen);
  CHECK(saved.separator.empty() == request.is_chosen);
  REQUIRE(SaveRunText(fs, trunk, request.saved).ok());
  request.is_chosen = false;
  CHECK(Make().json == trunk.json);

  REQUIRE(fs->Rename(dir.File("a"), dir.File("moved")).ok());
  request.texts[0].spec.path = "moved";
  request.texts[0].path = dir.File("moved");
  CHECK(Make().json == trunk.json);

  Add("b", "continuous");
  const RunText fork = Make();
  CHECK(fork.recipe.sources[0].spec == saved);
  CHECK(fork.recipe.sources[1].spec.separator == saved.separator);
  CHECK(!fork.recipe.sources[1].spec.special_tokens);
}

}  // namespace
}  // namespace diloco
