// Recipes, and the pieces that they cut a text into.
#include <nlohmann/json.hpp>
#include <random>

#include "absl/strings/str_replace.h"
#include "common/corpus/named_files.h"
#include "common/corpus/run_text.h"
#include "common/corpus/source_checks.h"
#include "common/corpus/source_reader.h"
#include "common/corpus/text_memo.h"
#include "common/data/split_names.h"
#include "common/text/text_inputs.h"
#include "common/text/tokenize.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"
#include "worker/data/private_text.h"

namespace diloco {
namespace {

std::vector<std::string> DocumentsInParts(
    const std::string& text, const TextOptions& options, uint64_t parts,
    std::vector<size_t>* sizes = nullptr) {
  NamedFiles fs;
  fs.AddContent("a.txt", text);
  std::vector<std::string> documents;
  for (uint64_t part = 0; part < parts; ++part) {
    auto reader = DocumentReader::Open(&fs, "a.txt", options);
    REQUIRE(reader.ok());
    if (parts > 1)
      REQUIRE(reader
                  ->Select(text.size() * part / parts,
                           text.size() * (part + 1) / parts, text.size())
                  .ok());
    const size_t before = documents.size();
    for (DocumentRecord record; reader->Next(&record).value();)
      documents.push_back(record.content);
    if (sizes != nullptr) sizes->push_back(documents.size() - before);
  }
  return documents;
}

TEST_CASE("camel case and suffixes name a split, but longer words do not") {
  for (const char* name : {"testData.jsonl", "testset.txt", "wikiTest.csv"})
    CHECK(SplitOfName(name) == "test");
  for (const char* name : {"testament", "developer", "valley", "DevOps"})
    CHECK(SplitOfName(name).empty());
}

TEST_CASE("a Windows folder is read without its system files and test set") {
  const TempDir dir;
  const std::vector<std::string> wanted = {dir.Write("trainData.txt", "a")};
  for (const char* name : {"testData.txt", "Thumbs.db", "desktop.ini"})
    dir.Write(name, "b");
  for (const std::string& path : {DirName(wanted[0]), dir.File("*")}) {
    CHECK(FindTextInputs(FileSystem::Posix(), path, {}, [](const std::string&) {
          }).value() == wanted);
  }
}

TEST_CASE("a JSON array is refused with its remedy") {
  const TempDir dir;
  const std::string path = dir.Write("a.json", "[\n {\n \"text\": \"a\"}]");
  RecipeSource source;
  source.files.emplace_back().name = "a.json";
  CHECK_THAT(std::string(CheckReadingOfSource(FileSystem::Posix(), source,
                                              DirName(path))
                             .message()),
             Catch::Contains("a JSON array") && Catch::Contains("jq -c"));
}

TEST_CASE("the run's text is refused as a private text") {
  const TempDir dir;
  FileSystem* const fs = FileSystem::Posix();
  NamedText text;
  text.path = dir.Write("a.txt", "one\n\ntwo\n");
  const auto listed =
      ListSource(fs, text, {.seq_len = 8}, [](const std::string&) {});
  REQUIRE(listed.ok());
  TextInputs inputs;
  inputs.recipe = TextRecipe();
  inputs.recipe->sources = {listed->training};
  CHECK_THAT(std::string(TokenizePrivateText(fs, text, inputs, dir.File("out"))
                             .status()
                             .message()),
             Catch::Contains("needs no --text"));
}

TEST_CASE("the parts of a text have each of its documents once") {
  for (unsigned seed = 0; seed < 600; ++seed) {
    CAPTURE(seed);
    std::mt19937 random(seed);
    const char* const ends[] = {"\n", "\r\n", "\r"};
    const char* const end = ends[random() % 3];
    std::string text = random() % 4 == 0 ? "\xEF\xBB\xBF" : "";
    for (int line = 0; line < 30; ++line) {
      if (random() % 3 != 0) absl::StrAppend(&text, "line ", line);
      absl::StrAppend(&text, random() % 5 == 0 ? " " : "",
                      random() % 9 == 0 ? "" : end);
    }
    const DocumentForm forms[] = {DocumentForm::kParagraphs,
                                  DocumentForm::kLines, DocumentForm::kFiles};
    const TextOptions options = {.form = forms[random() % 3],
                                 .encoding = random() % 8 == 0 ? "cp1252" : ""};
    REQUIRE(DocumentsInParts(text, options, 2 + random() % 60) ==
            DocumentsInParts(text, options, 1));
  }
}

// Returns a Zstandard frame of raw blocks.
std::string AsZstandard(const std::string& text) {
  constexpr size_t kBlock = 20'000;
  std::string frame("\x28\xb5\x2f\xfd\x00\x38", 6);
  for (size_t at = 0; at < text.size(); at += kBlock) {
    const size_t bytes = std::min(kBlock, text.size() - at);
    const size_t header = (bytes << 3) | (at + bytes == text.size() ? 1 : 0);
    for (const int shift : {0, 8, 16})
      frame += static_cast<char>(header >> shift);
    frame += text.substr(at, bytes);
  }
  return frame;
}

TEST_CASE("small reads cut a compressed file into even parts") {
  const std::string end = GENERATE("\n", "\r\n", "\r");
  TextOptions options = {.form = DocumentForm::kLines,
                         .encoding = GENERATE("", "cp1252")};
  std::string text;
  for (int line = 0; line < 60'000; ++line)
    absl::StrAppend(&text, "line ", 100'000 + line, end);
  const std::string file = AsZstandard(text);
  const auto whole = DocumentsInParts(file, options, 1);
  options.small_reads = true;
  std::vector<size_t> sizes;
  CHECK(DocumentsInParts(file, options, 6, &sizes) == whole);
  for (const size_t size : sizes) CHECK(size == Approx(10'000).epsilon(0.2));
}

struct Corpus {
  Corpus() {
    REQUIRE(fs->CreateDirs(dir.File("corpus")).ok());
    for (int file = 0; file < 30; ++file) {
      std::string text;
      for (int i = 0; i < (file == 7 ? 900 : 10); ++i)
        absl::StrAppend(&text, "document ", i, " of file ", file, "\n\n");
      Put(absl::StrCat("corpus/", 100 + file, ".txt"), text);
    }
    request.texts.emplace_back().path = dir.File("corpus");
    request.texts[0].spec.path = "corpus";
    request.vocab = 256;
    request.scale = {100'000, 1000, 16};
    request.validation_tokens = 500;
    request.saved = dir.File("saved");
    request.note = [](const std::string&) {};
  }
  void Put(const std::string& name, const std::string& text) const {
    REQUIRE(WriteFileAtomic(fs, dir.File(name), text).ok());
  }
  RunText Make() const { return MakeRunText(fs, request).value(); }

  FileSystem* fs = FileSystem::Posix();
  TempDir dir;
  RunTextRequest request;
};

TEST_CASE_METHOD(
    Corpus, "a saved recipe outlasts new files, other settings and a move") {
  const RunText first = Make();
  CHECK(!first.recipe.held_out.empty());
  REQUIRE(SaveRunText(fs, first, request.saved).ok());
  request.scale.interval_tokens *= 50;
  REQUIRE(fs->Rename(dir.File("corpus"), dir.File("moved")).ok());
  request.texts[0].path = request.texts[0].spec.path = dir.File("moved");
  CHECK(Make().json == first.json);
  Put("moved/new.txt", "more");
  CHECK(Make().json != first.json);
  request.texts[0].spec.path = "corpus";
  CHECK(Make().json == first.json);
  CHECK(Make().validation == first.validation);
}

TEST_CASE_METHOD(Corpus, "a recipe is written as the JSON library writes it") {
  TextRecipe recipe = Make().recipe;
  recipe.sources.push_back(recipe.sources[0]);
  recipe.sources[0].spec.path = R"("files":[)";
  RecipeFile& file = recipe.sources[1].files[0];
  file.name = "a \"quoted\" caf\xC3\xA9";
  file.streams = true;
  file.stored_as = FileStorage::kCompressed;
  const std::string json = RecipeToJson(recipe);
  CHECK(nlohmann::json::parse(json).dump() + "\n" == json);
  CHECK(RecipeToJson(ParseRecipe(json).value()) == json);
}

TEST_CASE_METHOD(Corpus, "with a memo, later drafts do not list a text again") {
  const std::string plain = Make().json;
  {
    TextMemo memo;
    request.scale.interval_tokens *= 50;
    Make();
    request.scale.interval_tokens /= 50;
    Put("corpus/new.txt", "more");
    CHECK(Make().json == plain);
  }
  CHECK(Make().json != plain);
}

TEST_CASE_METHOD(Corpus, "invalid bytes in any file stop a new run") {
  request.validation_tokens = 0;  // The sample then has only one piece.
  Put("corpus/200.txt", "fine\n\ncaf\xE9\n");
  CHECK_THAT(std::string(MakeRunText(fs, request).status().message()),
             Catch::Contains("200.txt:3: not UTF-8 at byte 3"));
  request.texts[0].spec.skip_bad = true;
  CHECK(ParseRecipe(Make().json)->sources[0].strict);
}

TEST_CASE_METHOD(Corpus, "a test split is no entry of a run by accident") {
  Put("test.txt", "one document that is longer than a sequence\n");
  NamedText& test = request.texts.emplace_back();
  test.spec.name = test.spec.path = test.path = dir.File("test.txt");
  request.validation_tokens = 0;
  CHECK_THAT(std::string(MakeRunText(fs, request).status().message()),
             Catch::Contains("test.txt: named like"));
  test.spec.split = "all";
  CHECK(Make().recipe.sources.size() == 2);
}

TEST_CASE_METHOD(Corpus, "a run of an earlier format keeps its reading") {
  RunText old = Make();
  old.recipe.format_version = 1;
  old.recipe.sources[0].strict = false;
  old.recipe.sources[0].files.push_back({.name = "tls.key", .bytes = 1});
  old.json = RecipeToJson(old.recipe);
  REQUIRE(SaveRunText(fs, old, request.saved).ok());
  CHECK(Make().json == old.json);
  const TextOptions options = ReadingOf(Make().recipe.sources[0]);
  CHECK(DocumentsInParts("caf\xE9\n", options, 1) ==
        std::vector<std::string>{"caf\uFFFD"});
  // It does not start while a secret that it lists could be served.
  Put("corpus/tls.key", "k");
  CHECK_THAT(std::string(MakeRunText(fs, request).status().message()),
             Catch::Contains("tls.key") && Catch::Contains("may have fetched"));
}

TEST_CASE_METHOD(Corpus, "a new text leaves out the documents of eval.text") {
  RunTextRequest of_eval = request;
  of_eval.only_validation = true;
  of_eval.texts[0].path = of_eval.texts[0].spec.path =
      dir.File("corpus/107.txt");
  request.held_out = MakeRunText(fs, of_eval)->recipe.held_out;
  CHECK(request.held_out.size() == 900);
  request.validation_tokens = 0;
  CHECK(ParseRecipe(Make().json)->sources[0].held_out == request.held_out);
}

TEST_CASE_METHOD(Corpus, "a later eval.text has the run's separator") {
  RunText training = Make();
  training.recipe.sources[0].spec.separator = "<end>";
  training.json = RecipeToJson(training.recipe);
  REQUIRE(SaveRunText(fs, training, request.saved).ok());
  request.saved_training = std::exchange(request.saved, dir.File("eval"));
  request.only_validation = true;
  // Bytes have no such token, so the error shows which one was chosen.
  CHECK_THAT(std::string(MakeRunText(fs, request).status().message()),
             Catch::Contains("--separator <end>"));
}

TEST_CASE_METHOD(Corpus, "a text is sized by its content, not by its name") {
  std::string content;
  for (int i = 0; i < 400'000; ++i)
    absl::StrAppend(&content, "document ", i, "\n\n");
  const bool compressed = GENERATE(false, true);
  if (compressed) content = AsZstandard(content);
  const auto recipe_of = [&](const std::string& name) {
    Put(name, content);
    request.texts[0].path = request.texts[0].spec.path = dir.File(name);
    return ParseRecipe(Make().sent_json).value();
  };
  const TextRecipe named = recipe_of(compressed ? "a.zst" : "a.txt");
  const TextRecipe misnamed = recipe_of(compressed ? "a.txt" : "a.zst");
  CHECK(!absl::StrContains(RecipeToJson(named), "stored_as"));
  CHECK(absl::StrContains(RecipeToJson(misnamed), "stored_as"));
  const RecipeFile& expected = named.sources[0].files[0];
  const RecipeFile& found = misnamed.sources[0].files[0];
  CHECK(found.streams == compressed);
  CHECK(found.parts == expected.parts);
  CHECK(TextBytesOf(misnamed.sources[0], found) ==
        TextBytesOf(named.sources[0], expected));
}

TEST_CASE("the first bytes of a file tell how it stores its text") {
  CHECK(StorageOfContent("\x1f\x8b\x08") == FileStorage::kCompressed);
  CHECK(StorageOfContent("PAR1\x15") == FileStorage::kParquet);
  CHECK(StorageOfContent("\xFF\xFF\xFF\xFF") == FileStorage::kArrow);
  CHECK(StorageOfContent("PAR1 is") == FileStorage::kPlain);
}

TEST_CASE_METHOD(Corpus, "only the unchanged files of a recipe are served") {
  const RunText text = Make();
  const RecipeSource& source = text.recipe.sources[0];
  const auto open = [&](uint32_t file) {
    return OpenLocalFile(fs, source, text.roots[0], file);
  };
  std::string start(10, '\0');
  CHECK(open(3).value()->ReadAt(0, absl::MakeSpan(start)).ok());
  CHECK(start == "document 0");
  CHECK(absl::IsOutOfRange(open(30).status()));
  Put("corpus/103.txt", std::string(source.files[3].bytes, 'x'));
  CHECK(absl::StrContains(open(3).status().message(), "103.txt has changed"));
}

TEST_CASE_METHOD(
    Corpus,
    "a recipe cannot name a path outside its dataset, or another host") {
  const std::string json = Make().json;
  for (const char* name : {"/etc/passwd", "../key.pem", "a/../../b", "-", "",
                           "hf://datasets/a/b/c"})
    CHECK(!ParseRecipe(absl::StrReplaceAll(json, {{"100.txt", name}})).ok());
  for (const char* hub : {"a/b", "a/b@main", "../..@x", "@example.org/b"})
    CHECK(!ParseRecipe(
               absl::StrReplaceAll(
                   json, {{R"("hub":")", absl::StrCat(R"("hub":")", hub)}}))
               .ok());
  for (unsigned seed = 0; seed < 300; ++seed) {
    std::mt19937 random(seed);
    std::string damaged = json;
    damaged[random() % damaged.size()] = static_cast<char>('+' + random() % 16);
    if (const auto recipe = ParseRecipe(damaged); recipe.ok())
      CHECK(!PiecesAsFiles(*recipe, 16).empty());
  }
}

TEST_CASE_METHOD(
    Corpus,
    "tokenize keeps files whole, and stops at a limit with any threads") {
  const auto tokenizer = OpenTokenizer(fs, kBytesTokenizer).value();
  TokenizeOptions options;
  for (int file = 100; file < 107; ++file)
    options.in.push_back(dir.File(absl::StrCat("corpus/", file, ".txt")));
  options.out = dir.File("out");
  options.form = DocumentForm::kFiles;
  const DatasetManifest::Shard all =
      Tokenize(fs, *tokenizer, options).value().shards[0];
  CHECK(all.documents == 7);
  options.max_tokens = all.tokens / 2;
  for (const uint64_t threads : {1, 4}) {
    options.threads = threads;
    CHECK(Tokenize(fs, *tokenizer, options).value().shards[0].documents == 4);
  }
}

}  // namespace
}  // namespace diloco
