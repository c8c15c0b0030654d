// What a site receives of a local text, and the tokens that it makes of it.
#include "common/corpus/piece_server.h"

#include <zstd.h>

#include <random>
#include <string>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/corpus/source_reader.h"
#include "common/corpus/text_pages.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

constexpr char kUnusedMark[] = "private.example";

// Returns JSON Lines of `bytes` or more, whose text compresses poorly.
std::string MarkedLines(size_t bytes) {
  std::mt19937 random(1);
  std::string lines;
  while (lines.size() < bytes) {
    absl::StrAppend(&lines, R"({"email": "a@)", kUnusedMark, R"(", "text": ")");
    for (int i = 0; i < 40; ++i) absl::StrAppend(&lines, random(), " ");
    lines += "\"}\n";
  }
  return lines;
}

struct ServedSource {
  ServedSource() {
    recipe.sources.emplace_back();
    options.open = [this](uint32_t /*source*/, uint32_t file) {
      ++opened;
      return std::make_unique<MemoryFile>(contents.at(file));
    };
    options.note = [this](const std::string& note) { logged += note; };
  }

  RecipeSource& source() { return recipe.sources[0]; }
  void Add(const std::string& name, std::string content, uint32_t parts = 1) {
    const bool streams = name.ends_with(".zst");
    if (streams) content = CompressPage(content).value();
    source().files.push_back({name, content.size(), 0, parts, streams});
    contents.push_back(std::move(content));
  }

  // Reads a frame in two ranges, and adds its page to `received`.
  absl::StatusOr<std::string> Download(PieceServer& server, uint32_t piece,
                                       uint32_t page) {
    TextRange range = {.piece = piece, .page = page, .bytes = 5};
    ASSIGN_OR_RETURN(std::string frame, server.Read("a", range));
    waits += frame.empty() ? 1 : 0;
    if (frame.empty()) return frame;
    range.offset = 5;
    range.bytes = kMaxTextFrameBytes;
    frame += server.Read("a", range).value();
    std::string bytes(kTextPageBytes, '\0');
    bytes.resize(ZSTD_decompress(bytes.data(), bytes.size(), frame.data(),
                                 frame.size()));
    received += bytes;
    return frame;
  }

  // Returns the ids of the pieces with these numbers, as a worker gets them
  // from `server`. If that is null, the files are read directly.
  absl::StatusOr<std::vector<int32_t>> Tokens(
      PieceServer* server, const std::vector<uint32_t>& numbers) {
    LocalSource local;
    local.open = [this](uint32_t file) { return options.open(0, file); };
    if (server != nullptr) {
      local.open = nullptr;
      local.read_page = [this, server](uint32_t piece, uint32_t page) {
        return Download(*server, piece, page);
      };
    }
    const auto tokenizer = OpenTokenizerFiles({}, false).value();
    EncodeOptions encoding;
    encoding.token_ids = source().token_ids;
    RETURN_IF_ERROR(ApplyTextSpec(source().spec, {}, *tokenizer, encoding));
    DocumentEncoder encoder(*tokenizer, encoding);
    BlockCache cache;
    SourceReader reader(source(), &cache, local);
    std::vector<int32_t> ids;
    const auto take =
        [&ids](const EncodedDocument& document) -> absl::StatusOr<bool> {
      ids.insert(ids.end(), document.ids.begin(), document.ids.end());
      return true;
    };
    for (const uint32_t number : numbers) {
      RETURN_IF_ERROR(
          reader.Encode(PiecesOf(recipe).at(number), encoder, take));
      ids.push_back(-1);
    }
    return ids;
  }

  void CheckSameTokens(const std::vector<uint32_t>& numbers) {
    PieceServer server(recipe, options);
    const std::vector<int32_t> direct = Tokens(nullptr, numbers).value();
    CHECK(direct.size() > numbers.size());
    CHECK((Tokens(&server, numbers).value() == direct));
    CHECK(!absl::StrContains(received, kUnusedMark));
  }

  TextRecipe recipe;
  std::vector<std::string> contents;
  PieceServer::Options options;
  std::string received;
  std::string logged;
  int opened = 0;
  int waits = 0;
};

TEST_CASE_METHOD(ServedSource,
                 "served pieces have the same tokens and no other field") {
  SECTION("pieces of several pages, in any order") {
    source().small_reads = GENERATE(false, true);
    Add(GENERATE(as<std::string>(), "a.jsonl", "a.jsonl.zst"),
        MarkedLines(5 << 20), 3);
    CheckSameTokens({0, 2, 1, 1});
  }
  SECTION("a group of files, with blank, repaired and bad records") {
    source().least_bytes = 1 << 20;
    source().spec.skip_bad = true;
    Add("a.jsonl", MarkedLines(1000));
    Add("b.txt", "");
    Add("c.jsonl",
        absl::StrCat("{\"text\": null}\n{\"text\": \"a\\u0000\"}\n{\"",
                     kUnusedMark, "\": \"a\"}\n{\"", kUnusedMark,
                     "\n{\"text\": \"\\ud83d half\"}\n"));
    Add("d.txt", "one\n\ntwo\nlines\n");
    CheckSameTokens({0});
  }
  SECTION("a document of several pages, and continuous text") {
    source().spec.documents =
        GENERATE(as<std::string>(), "files", kContinuousText);
    std::string text;
    for (int i = 0; text.size() < (3 << 20); ++i)
      absl::StrAppend(&text, "line ", i, "\n");
    Add("a.txt", text);
    CheckSameTokens({0});
  }
  SECTION("continuous text with a bad line") {
    source().strict = source().spec.skip_bad = true;
    source().spec.documents = kContinuousText;
    Add("a.txt", "one\ncaf\xE9\ntwo\n");
    CheckSameTokens({0});
    CHECK(absl::StrContains(received, "one\ntwo\n"));
    CHECK(absl::StrContains(logged, "a.txt:2: not UTF-8 at byte 3"));
  }
  SECTION("a piece that fills its page exactly") {
    // The heading takes 14 bytes, and the document 13 beside its text.
    Add("a.txt", std::string(kTextPageBytes - 14 - 13, 'a'));
    CheckSameTokens({0});
    CHECK(received.size() == kTextPageBytes);
  }
  SECTION("token ids with a mask") {
    source().token_ids = true;
    source().spec.field = "input_ids";
    Add("a.jsonl",
        absl::StrCat(R"({"input_ids": [7, 8, 9], "attention_mask": [1, 1, 0],)",
                     R"( "email": ")", kUnusedMark, "\"}\n"));
    CheckSameTokens({0});
  }
}

TEST_CASE_METHOD(ServedSource, "a stream continues, and is skipped in steps") {
  source().small_reads = true;
  options.skip_bytes = 16 << 10;
  Add("a.jsonl.zst", MarkedLines(1 << 20), 8);
  SECTION("its pieces in order need no skipping") {
    CheckSameTokens({0, 1, 2, 3, 4, 5, 6, 7});
    CHECK(waits == 0);
  }
  SECTION("a new server takes several calls to reach a late piece") {
    CheckSameTokens({6, 7});
    CHECK(waits > 1);
  }
  SECTION("a download that was cut finds its page again") {
    PieceServer server(recipe, options);
    REQUIRE(Tokens(&server, {0, 1, 2}).ok());
    opened = 0;
    CHECK(!Download(server, 2, 0).value().empty());
    CHECK(opened == 0);
  }
  SECTION("the rest of a page is never mistaken for its end") {
    PieceServer server(recipe, options);
    CHECK(absl::IsUnavailable(
        server.Read("a", {.piece = 7, .offset = 5}).status()));
  }
}

TEST_CASE_METHOD(ServedSource,
                 "only the coordinator learns a bad record's keys") {
  Add("a.jsonl", absl::StrCat(MarkedLines(1), "{\"", kUnusedMark, "\": \"\"}"));
  PieceServer server(recipe, options);
  const absl::Status status = Tokens(&server, {0}).status();
  CHECK(absl::IsInvalidArgument(status));
  CHECK(absl::StrContains(status.message(), "a.jsonl:2"));
  CHECK(!absl::StrContains(received, kUnusedMark));
  CHECK(absl::StrContains(logged, kUnusedMark));
}

TEST_CASE_METHOD(ServedSource, "only the coordinator learns a reader's error") {
  Add("a.jsonl.zst", MarkedLines(1000));
  contents[0].pop_back();
  const absl::Status status =
      PieceServer(recipe, options).Read("a", {}).status();
  CHECK(absl::IsDataLoss(status));
  CHECK(!absl::StrContains(status.message(), "cut short"));
  CHECK(absl::StrContains(logged, "cut short"));
}

TEST_CASE_METHOD(ServedSource, "a range outside the pieces yields nothing") {
  Add("a.jsonl", MarkedLines(1000));
  PieceServer server(recipe, options);
  CHECK(absl::IsOutOfRange(server.Read("a", {.piece = 1}).status()));
  CHECK(absl::IsOutOfRange(server.Read("a", {.page = UINT32_MAX}).status()));
  CHECK(server.Read("a", {.offset = UINT64_MAX}).value().empty());
}

}  // namespace
}  // namespace diloco
