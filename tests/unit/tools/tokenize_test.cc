// tokenize and train-tokenizer: documents, splits, widths, bad records.
#include "common/text/tokenize.h"

#include <algorithm>
#include <fstream>
#include <map>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/base/logging.h"
#include "common/io/digest.h"
#include "tests/support/catch.h"
#include "tests/support/fault_file_system.h"
#include "tests/support/temp_dir.h"
#include "worker/data/token_dataset.h"
#include "worker/tools/tool.h"
#include "worker/tools/train_tokenizer.h"

namespace diloco {
namespace {

FileSystem* const kFs = FileSystem::Posix();

// As many ids as asked for; a byte is an id, the last id separates documents.
class WideTokenizer final : public Tokenizer {
 public:
  explicit WideTokenizer(int32_t size) : size_(size) {}
  absl::StatusOr<std::vector<int32_t>> Encode(
      absl::string_view text) const override {
    std::vector<int32_t> ids;
    for (const char c : text) ids.push_back(static_cast<uint8_t>(c));
    return ids;
  }
  absl::StatusOr<std::string> Decode(absl::Span<const int32_t>) const override {
    return absl::UnimplementedError("not needed");
  }
  int32_t size() const override { return size_; }
  std::optional<int32_t> eos_id() const override { return size_ - 1; }
  std::optional<int32_t> IdOf(absl::string_view) const override {
    return std::nullopt;
  }

 private:
  const int32_t size_;
};

// Documents of the file as the reader gives them, joined with '|'.
absl::StatusOr<std::string> ReadAll(const std::string& path,
                                    DocumentForm form) {
  absl::StatusOr<DocumentReader> reader =
      DocumentReader::Open(kFs, path, {.form = form});
  if (!reader.ok()) return reader.status();
  std::string all;
  while (true) {
    DocumentRecord record;
    const absl::StatusOr<bool> more = reader->Next(&record);
    if (!more.ok()) return more.status();
    if (!*more) return all;
    const absl::StatusOr<DocumentText> text =
        TextOf(std::move(record), form, "text");
    if (!text.ok()) return text.status();
    if (text->text.empty()) continue;
    all += (all.empty() ? "" : "|") + text->text;
  }
}

std::vector<int32_t> Ids(const std::string& path, TokenFormat format) {
  const auto file = TokenFile::Open(kFs, path, format);
  std::vector<int32_t> ids(file->tokens());
  REQUIRE(file->Read(0, absl::MakeSpan(ids)).ok());
  return ids;
}

TEST_CASE("blank lines separate documents, or every line is one") {
  const TempDir dir;
  const std::string path =
      dir.Write("a.txt", "\xEF\xBB\xBFone\r\ntwo\r\n\r\n  \n\nthree\nfour");
  REQUIRE(*ReadAll(path, DocumentForm::kParagraphs) == "one\ntwo|three\nfour");
  REQUIRE(*ReadAll(path, DocumentForm::kLines) == "one|two|three|four");
  REQUIRE(*ReadAll(dir.Write("empty", ""), DocumentForm::kLines) == "");
}

TEST_CASE("C2.1 good JSON lines are read, blank ones are nothing") {
  const TempDir dir;
  const std::string path = dir.Write(
      "a.jsonl",
      "\xEF\xBB\xBF{\"text\":\"a\\u00e9\"}\r\n\n   \n{\"text\":\"\"}\n"
      "{\"id\":1,\"text\":\"b\"}");
  REQUIRE(*ReadAll(path, DocumentForm::kJsonLines) == "a\xC3\xA9|b");
}

TEST_CASE("C2.1 a bad record is named by file, physical line and reason") {
  struct Case {
    std::string line;
    const char* reason;
  };
  const std::vector<Case> cases = {
      {R"({"text":"secret"}{"text":"b"})", "not one JSON object"},
      {"[1]", "a JSON array, expected an object"},
      {R"({"txt":"secret"})", "missing key text"},
      {R"({"text": 5})", "text: not a string"}};
  for (const Case& test : cases) {
    const TempDir dir;
    const std::string path =
        dir.Write("a.jsonl", "{\"text\":\"fine\"}\n\n" + test.line + "\n");
    TokenizeOptions options;
    options.in = {path};
    options.out = dir.File("out");
    const absl::Status status =
        Tokenize(kFs, WideTokenizer(300), options).status();
    REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
    const std::string message(status.message());
    REQUIRE_THAT(message, Catch::Contains(path + ":3: ") &&
                              Catch::Contains(test.reason));
    REQUIRE_THAT(message, !Catch::Contains("secret"));
    // Or it is left out, and said.
    std::vector<std::string> notes;
    options.skip_bad = true;
    options.on_note = [&](const std::string& note) { notes.push_back(note); };
    const auto manifest = Tokenize(kFs, WideTokenizer(300), options);
    REQUIRE(manifest.ok());
    CHECK(manifest->shards[0].documents == 1);
    REQUIRE(notes.size() == 1);
    CHECK(notes[0] == message + "; left out");
  }
}

TEST_CASE("C2.1 a record with invalid bytes is malformed") {
  struct Case {
    const char* name;
    std::string content;
    const char* encoding;
    const char* message;
  };
  // Each file has two good documents.
  const std::vector<Case> cases = {
      {"a.txt", "one\n\nx\ncaf\xE9\ny\n\ntwo", "",
       ":4: not UTF-8 at byte 3 of the line"},
      {"a.txt", "\xE9\n\nx\x81\n\ntwo", "cp1252", ":3: not cp1252 at byte 1"},
      {"a.txt", "\x82\xA0\n\n\x82\n\n\x82\xA2", "shift_jis",
       ":3: not shift_jis"},
      {"a.txt", std::string("\xFF\xFEx\0\n\0\n\0\0\xD8\n\0\n\0y\0", 16), "",
       ":3: not UTF-16LE"},
      {"a.jsonl", "{\"text\":\"a\"}\n{\"text\":\"x\xFF\"}\n{\"text\":\"b\"}",
       "", ":2: not UTF-8 at byte 10"},
      {"a.jsonl",
       R"({"text":"\ud83d\ude00 \\ud800"})"
       "\n"
       R"({"text":"\ud800z"})"
       "\n"
       R"({"text":"b","title":"\uDC00"})",
       "", ":2: text: half a surrogate pair"}};
  for (const Case& test : cases) {
    CAPTURE(test.message);
    const TempDir dir;
    TokenizeOptions options;
    options.in = {dir.Write(test.name, test.content)};
    options.out = dir.File("out");
    options.encoding = test.encoding;
    CHECK_THAT(
        std::string(
            Tokenize(kFs, WideTokenizer(300), options).status().message()),
        Catch::Contains(options.in[0] + test.message) &&
            Catch::Contains("--skip-bad"));
    options.skip_bad = true;
    const auto manifest = Tokenize(kFs, WideTokenizer(300), options);
    REQUIRE(manifest.ok());
    CHECK(manifest->shards[0].documents == 2);
  }
}

TEST_CASE("a letter that could take a combining mark may end a file") {
  const TempDir dir;
  auto reader = DocumentReader::Open(kFs, dir.Write("a.txt", "Nam"),
                                     {.encoding = "cp1258"});
  REQUIRE(reader.ok());
  DocumentRecord record;
  REQUIRE(reader->Next(&record).value());
  CHECK(record.content == "Nam");
}

TEST_CASE("who was interrupted anywhere ends with the same bytes") {
  std::string text;
  for (int i = 0; i < 40; ++i) text += "document " + std::to_string(i) + "\n";
  const auto put = [&](FaultFileSystem* fs) {
    REQUIRE(fs->CreateDirs("in").ok());
    REQUIRE(WriteFileAtomic(fs, "in/a.txt", text).ok());
    REQUIRE(WriteFileAtomic(fs, "in/b.txt", "\xEF\xBB\xBFlast\r\none").ok());
  };
  TokenizeOptions options;
  options.in = {"in/a.txt", "in/b.txt"};
  options.out = "out";
  options.form = DocumentForm::kLines;
  options.parts = 2;
  options.valid_every = 5;
  options.chunk_bytes = 60;
  options.save_every = absl::ZeroDuration();
  const WideTokenizer tokenizer(300);
  const auto content = [](FaultFileSystem* fs) {
    std::map<std::string, std::string> all;
    const std::vector<std::string> names = *fs->List("out");
    for (const std::string& name : names) {
      all[name] = *ReadFile(fs, "out/" + name);
    }
    return all;
  };
  FaultFileSystem clean;
  put(&clean);
  REQUIRE(Tokenize(&clean, tokenizer, options).ok());
  const auto want = content(&clean);
  REQUIRE(want.size() == 4);
  int went_on = 0;
  options.on_note = [&](const std::string&) { ++went_on; };
  int steps = 0;
  for (bool ended = false; !ended; ++steps) {
    FaultFileSystem fs;
    put(&fs);
    options.threads = 1 + steps % 3;
    fs.StopAfter(steps + 1);
    ended = Tokenize(&fs, tokenizer, options).ok();
    // A power cut in one case, a killed process in the other.
    if (steps % 2 == 0) {
      fs.Crash();
    } else {
      fs.KillProcess();
    }
    INFO("stopped at change " << steps + 1);
    const auto again = Tokenize(&fs, tokenizer, options);
    INFO(again.status().ToString());
    REQUIRE(again.ok());
    REQUIRE(content(&fs) == want);
  }
  CHECK(steps > 30);
  CHECK(went_on > steps / 2);
}

TEST_CASE("unfinished work of other options is not thrown away") {
  FaultFileSystem fs;
  REQUIRE(fs.CreateDirs("in").ok());
  REQUIRE(WriteFileAtomic(&fs, "in/a.jsonl",
                          "{\"text\":\"one\"}\n{\"text\":\"two\"}\n{}\n")
              .ok());
  TokenizeOptions options;
  options.in = {"in/a.jsonl"};
  options.out = "out";
  options.chunk_bytes = 1;
  options.save_every = absl::ZeroDuration();
  const absl::Status bad = Tokenize(&fs, WideTokenizer(300), options).status();
  CHECK_THAT(std::string(bad.message()),
             Catch::Contains("in/a.jsonl:3: missing key text") &&
                 Catch::Contains("repeat the command to resume"));
  options.parts = 2;
  const absl::Status other =
      Tokenize(&fs, WideTokenizer(300), options).status();
  CHECK(other.code() == absl::StatusCode::kAlreadyExists);
  CHECK_THAT(std::string(other.message()),
             Catch::Contains("out/unfinished.json"));
  options.parts = 1;
  options.skip_bad = true;
  const auto manifest = Tokenize(&fs, WideTokenizer(300), options);
  REQUIRE(manifest.ok());
  CHECK(manifest->shards[0].documents == 2);
  CHECK_FALSE(fs.Exists("out/unfinished.json"));
}

TEST_CASE("C2.1 a line of 50 MiB is read") {
  const TempDir dir;
  const std::string path =
      dir.Write("a.txt", "a\n" + std::string(50 << 20, 'x') + "\nb\n");
  REQUIRE(ReadAll(path, DocumentForm::kLines)->size() == (50 << 20) + 4);
}

TEST_CASE("documents are split, separated and counted") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "ab\nc\nd\nef\ng\n")};
  options.out = dir.File("out");
  options.form = DocumentForm::kLines;
  options.valid_every = 3;
  options.parts = 2;
  const auto manifest = Tokenize(kFs, WideTokenizer(300), options);
  REQUIRE(manifest.ok());
  const TokenFormat format = TokenFormat::kUint16;
  REQUIRE(Ids(dir.File("out/train-0.bin"), format) ==
          std::vector<int32_t>{'a', 'b', 299, 'e', 'f', 299});
  REQUIRE(Ids(dir.File("out/train-1.bin"), format) ==
          std::vector<int32_t>{'c', 299, 'g', 299});
  REQUIRE(Ids(dir.File("out/valid.bin"), format) ==
          std::vector<int32_t>{'d', 299});
  REQUIRE(manifest->vocab == 300);
  REQUIRE(manifest->eos_id == 299);
  const DatasetManifest::Shard* first = manifest->Find("train-0.bin");
  REQUIRE(first->tokens == 6);
  REQUIRE(first->documents == 2);
  REQUIRE(first->text_bytes == 4);
  REQUIRE(first->file_bytes == 12);
  REQUIRE(first->max_id == 299);
  const auto read = ReadManifest(kFs, dir.File("out/dataset.json"));
  REQUIRE(read.ok());
  REQUIRE(ManifestToJson(*read) == ManifestToJson(*manifest));
  const auto file = kFs->OpenForRead(dir.File("out/train-0.bin"));
  REQUIRE(BlockDigestOfFile(**file)->ToHex() == first->digest);
}

TEST_CASE("bytes documents end with a newline") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "a\nb\n\nc\n")};
  options.out = dir.File("out");
  const auto tokenizer = OpenTokenizer(kFs, kBytesTokenizer);
  const auto manifest = Tokenize(kFs, **tokenizer, options);
  REQUIRE(manifest.ok());
  REQUIRE(Ids(dir.File("out/train-0.bin"), TokenFormat::kUint16) ==
          std::vector<int32_t>{'a', '\n', 'b', '\n', 'c', '\n'});
  REQUIRE(manifest->shards[0].text_bytes == 6);
}

TEST_CASE("C1.3 the width follows the tokenizer's size, not the ids seen") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "ab\n")};
  options.out = dir.File("out");
  REQUIRE(Tokenize(kFs, WideTokenizer(65'536), options)->dtype ==
          TokenFormat::kUint16);
  const auto wide = Tokenize(kFs, WideTokenizer(70'000), options);
  REQUIRE(wide->dtype == TokenFormat::kUint32);
  REQUIRE(Ids(dir.File("out/train-0.bin"), TokenFormat::kUint32) ==
          std::vector<int32_t>{'a', 'b', 69'999});

  options.out = dir.File("forced");
  options.dtype = TokenFormat::kUint16;
  const absl::Status status =
      Tokenize(kFs, WideTokenizer(70'000), options).status();
  REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
  REQUIRE_THAT(std::string(status.message()),
               Catch::Contains("70000") && Catch::Contains("65536"));
  REQUIRE_FALSE(kFs->Exists(options.out));
}

TEST_CASE("C1.3 after a bad record no shard remains") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.jsonl", "{\"text\":\"a\"}\n{}\n")};
  options.out = dir.File("out");
  options.form = DocumentForm::kJsonLines;
  REQUIRE_FALSE(Tokenize(kFs, WideTokenizer(300), options).ok());
  REQUIRE(kFs->List(options.out)->empty());
}

TEST_CASE("shards of the dataset before do not stay, other files do") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "a\nb\nc\nd\n")};
  options.out = dir.File("out");
  options.form = DocumentForm::kLines;
  options.parts = 2;
  options.valid_every = 4;
  REQUIRE(Tokenize(kFs, WideTokenizer(300), options).ok());
  REQUIRE(WriteFileAtomic(kFs, dir.File("out/train-9.bin"), "mine").ok());
  options.parts = 1;
  options.valid_every = 0;
  REQUIRE(Tokenize(kFs, WideTokenizer(300), options).ok());
  std::vector<std::string> names = *kFs->List(options.out);
  names.erase(std::remove(names.begin(), names.end(), "tokenizer.model"),
              names.end());
  REQUIRE(names == std::vector<std::string>{"dataset.json", "train-0.bin",
                                            "train-9.bin"});
}

TEST_CASE("what others have in the directory is neither replaced nor removed") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "a\nb\nc\nd\n")};
  options.form = DocumentForm::kLines;
  const auto refusal = [&](const std::string& out) {
    options.out = dir.File(out);
    const absl::Status status =
        Tokenize(kFs, WideTokenizer(300), options).status();
    CHECK(status.code() == absl::StatusCode::kAlreadyExists);
    return std::string(status.message());
  };
  const auto write = [&](const std::string& name, const std::string& content) {
    REQUIRE(kFs->CreateDirs(DirName(dir.File(name))).ok());
    dir.Write(name, content);
  };
  write("shard/train-0.bin", "mine");
  CHECK_THAT(refusal("shard"),
             Catch::Contains("train-0.bin is not part of a dataset"));
  CHECK(*kFs->List(dir.File("shard")) ==
        std::vector<std::string>{"train-0.bin"});
  write("model/tokenizer.model", "mine");
  CHECK_THAT(refusal("model"),
             Catch::Contains("tokenizer.model belongs to another"));
  // As `dilococtl data index` writes it.
  DatasetManifest index;
  index.shards.emplace_back();
  index.shards[0].file = "fineweb_1.bin";
  index.shards[0].split = "train";
  write("index/dataset.json", ManifestToJson(index));
  write("index/fineweb_1.bin", "mine");
  CHECK_THAT(refusal("index"), Catch::Contains("dataset.json is not one that"));
  CHECK(kFs->List(dir.File("index"))->size() == 2);
}

TEST_CASE("one at a time works in a directory") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "a\nb\n")};
  options.out = dir.File("out");
  options.form = DocumentForm::kLines;
  REQUIRE(kFs->CreateDirs(options.out).ok());
  auto lock = kFs->Lock(dir.File("out/.tokenize.lock"));
  REQUIRE(lock.ok());
  CHECK(Tokenize(kFs, WideTokenizer(300), options).status().code() ==
        absl::StatusCode::kFailedPrecondition);
  lock->reset();
  CHECK(Tokenize(kFs, WideTokenizer(300), options).ok());
  CHECK(kFs->List(options.out)->size() == 2);
}

TEST_CASE("what is no text is refused by name") {
  const TempDir dir;
  TokenizeOptions options;
  options.out = dir.File("out");
  const auto refusal = [&](const std::string& name, const std::string& bytes) {
    options.in = {dir.Write(name, bytes)};
    return std::string(
        Tokenize(kFs, WideTokenizer(300), options).status().message());
  };
  CHECK_THAT(refusal("a", "PAR1\x15\x04"), Catch::Contains("a Parquet table"));
  CHECK_THAT(refusal("b.PARQUET", "x"), Catch::Contains("a Parquet table"));
  CHECK_THAT(refusal("b.mds", "x"), Catch::Contains("a MosaicML shard"));
  CHECK_THAT(refusal("c", std::string("\xFD"
                                      "7zXZ\0",
                                      6)),
             Catch::Contains("compressed with xz"));
  CHECK_THAT(refusal("d.tar.gz", "x"), Catch::Contains("unpack it first"));
  CHECK_THAT(refusal("e", std::string("\xFF\xFE"
                                      "a\0b",
                                      5)),
             Catch::Contains("e:1: not UTF-16LE at byte 1"));
  CHECK_THAT(refusal("f.jsonl", std::string("{\"text\":\"a\"}\0{}\n", 16)),
             Catch::Contains("f.jsonl:1: not valid JSON: a NUL at byte 12"));
  CHECK_THAT(refusal("g", std::string("\x7f"
                                      "ELF\n\0",
                                      6)),
             Catch::Contains("g:2: a NUL character"));
  CHECK_FALSE(kFs->Exists(dir.File("out/dataset.json")));
}

TEST_CASE("C1.2 what the caller gave ends a tool with 2, a full disk with 75") {
  CHECK(ExitCodeOfTool(absl::OkStatus()) == kExitOk);
  CHECK(ExitCodeOfTool(absl::InvalidArgumentError("id 70000")) == kExitUsage);
  CHECK(ExitCodeOfTool(absl::NotFoundError("no shard")) == kExitUsage);
  CHECK(ExitCodeOfTool(absl::OutOfRangeError("short")) == kExitUsage);
  CHECK(ExitCodeOfTool(absl::ResourceExhaustedError("disk")) == kExitTemporary);
  CHECK(ExitCodeOfTool(absl::DataLossError("read failed")) == kExitFailed);
}

TEST_CASE("too few documents for the parts are refused") {
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("a.txt", "a\nb\n")};
  options.out = dir.File("out");
  options.form = DocumentForm::kLines;
  options.parts = 3;
  REQUIRE_THAT(
      std::string(
          Tokenize(kFs, WideTokenizer(300), options).status().message()),
      Catch::Contains("too few for 3 parts"));
  // Nothing of it is in the way of what is asked for next.
  options.chunk_bytes = 1;
  options.save_every = absl::ZeroDuration();
  REQUIRE_FALSE(Tokenize(kFs, WideTokenizer(300), options).ok());
  options.parts = 2;
  REQUIRE(Tokenize(kFs, WideTokenizer(300), options).ok());
  options.parts = 100000;  // More files than a process may open.
  REQUIRE_THAT(
      std::string(
          Tokenize(kFs, WideTokenizer(300), options).status().message()),
      Catch::Contains("1 to 500"));
}

TEST_CASE("a trained tokenizer gives every text back, newlines included") {
  const TempDir dir;
  std::string text;
  for (int i = 0; i < 300; ++i) {
    text += "and the " + std::to_string(i) + " words of the book were read\n";
    if (i % 7 == 0) text += "\n";
  }
  TrainTokenizerOptions options;
  options.in = dir.Write("a.txt", text);
  options.out = dir.File("t.model");
  options.vocab = 320;
  REQUIRE(TrainTokenizer(kFs, options).ok());
  const auto tokenizer = OpenTokenizer(kFs, options.out);
  REQUIRE(tokenizer.ok());
  REQUIRE((*tokenizer)->size() == 320);
  for (const std::string& sample :
       {std::string("and the words"), std::string(" and  two  spaces "),
        std::string("a\nb\n\nc"), std::string("\xF0\x9F\xA6\x99 caf\xC3\xA9"),
        std::string("This is a test"), std::string("a<s>b")}) {
    const auto ids = (*tokenizer)->Encode(sample);
    REQUIRE(ids.ok());
    REQUIRE(*(*tokenizer)->Decode(*ids) == sample);
  }
  // The same text, the same model, also out of JSON.
  options.in = dir.Write(
      "a.jsonl",
      absl::StrCat(R"({"content":")",
                   absl::StrReplaceAll(text, {{"\n", "\\n"}}), "\"}"));
  options.field = "content";
  options.out = dir.File("again.model");
  REQUIRE(TrainTokenizer(kFs, options).ok());
  REQUIRE(*ReadFile(kFs, dir.File("t.model")) ==
          *ReadFile(kFs, dir.File("again.model")));

  options.vocab = 1'000'000;
  const absl::Status status = TrainTokenizer(kFs, options);
  REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
  REQUIRE_THAT(std::string(status.message()),
               Catch::Contains(options.in) && Catch::Contains("1000000"));
}

TEST_CASE("a tokenizer learns from all parts of a text that it samples") {
  const TempDir dir;
  std::string text;
  for (const char* word : {"opening", "middle", "finish"}) {
    for (int i = 0; i < 2000; ++i) absl::StrAppend(&text, word, " ", i, "\n");
  }
  TrainTokenizerOptions options;
  options.in = dir.Write("a.txt", text);
  options.out = dir.File("t.model");
  options.vocab = 330;
  options.sample_bytes = text.size() / 4;
  REQUIRE(TrainTokenizer(kFs, options).ok());
  const std::string model = *ReadFile(kFs, options.out);
  const auto tokenizer = OpenTokenizer(kFs, options.out);
  REQUIRE(tokenizer.ok());
  for (const char* word : {"opening", "middle", "finish"})
    CHECK((*tokenizer)->Encode(word)->size() == 1);
  REQUIRE(TrainTokenizer(kFs, options).ok());
  CHECK(*ReadFile(kFs, options.out) == model);
  options.sample_bytes = 10 * text.size();
  REQUIRE(TrainTokenizer(kFs, options).ok());
  CHECK(*ReadFile(kFs, options.out) != model);
}

TEST_CASE("rare characters are made of bytes and take no places of words") {
  const TempDir dir;
  std::string text;
  for (int i = 0; i < 2000; ++i) {
    text += "and the " + std::to_string(i) + " words of the book were read\n";
  }
  // Twenty letters of Georgian, once each.
  std::string rare;
  for (int i = 0; i < 20; ++i) {
    rare += {'\xE1', '\x83', static_cast<char>(0x90 + i)};
  }
  TrainTokenizerOptions options;
  options.in = dir.Write("a.txt", text + rare + "\n");
  options.out = dir.File("t.model");
  options.vocab = 320;
  REQUIRE(TrainTokenizer(kFs, options).ok());
  const auto tokenizer = OpenTokenizer(kFs, options.out);
  REQUIRE(tokenizer.ok());
  const auto ids = (*tokenizer)->Encode(rare);
  REQUIRE(ids.ok());
  CHECK(ids->size() == rare.size());
  CHECK(*(*tokenizer)->Decode(*ids) == rare);
}

TEST_CASE("a text that makes no tokenizer is refused with what to do") {
  const TempDir dir;
  TrainTokenizerOptions options;
  options.out = dir.File("t.model");
  std::vector<std::string> words;
  SECTION("empty") {
    options.in = dir.Write("a.txt", "");
    words = {"no text"};
  }
  SECTION("blank lines") {
    options.in = dir.Write("a.txt", "\n\n\n");
    words = {"no text"};
  }
  SECTION("little") {
    options.in = dir.Write("a.txt", "hi\n");
    words = {"2 bytes", "too little text", "--vocab 2048", "--vocab 263"};
  }
  SECTION("few pieces") {
    options.in = dir.Write("a.txt", "many words of some text\n");
    options.vocab = 100;
    words = {"--vocab 100 is too small", "at least"};
  }
  const absl::Status status = TrainTokenizer(kFs, options);
  REQUIRE(status.code() == absl::StatusCode::kInvalidArgument);
  for (const std::string& word : words) {
    REQUIRE_THAT(std::string(status.message()), Catch::Contains(word));
  }
  REQUIRE_FALSE(absl::StrContains(status.message(), ".cc("));
  REQUIRE_THAT(std::string(status.message()), Catch::Contains(options.in));
  REQUIRE_FALSE(kFs->Exists(options.out));
}

}  // namespace
}  // namespace diloco
