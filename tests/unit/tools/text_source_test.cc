// Packed text, several files and several threads give the documents of the
// plain file.
#include "common/text/text_source.h"

#include <sys/socket.h>
#include <unistd.h>
#include <zlib.h>
#include <zstd.h>

#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/text/tokenize.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

std::string Gzip(const std::string& text) {
  z_stream stream = {};
  REQUIRE(deflateInit2(&stream, 6, Z_DEFLATED, 16 + MAX_WBITS, 8,
                       Z_DEFAULT_STRATEGY) == Z_OK);
  std::string packed(deflateBound(&stream, text.size()) + 64, '\0');
  stream.next_in = reinterpret_cast<Bytef*>(const_cast<char*>(text.data()));
  stream.avail_in = static_cast<uInt>(text.size());
  stream.next_out = reinterpret_cast<Bytef*>(packed.data());
  stream.avail_out = static_cast<uInt>(packed.size());
  REQUIRE(deflate(&stream, Z_FINISH) == Z_STREAM_END);
  packed.resize(stream.total_out);
  deflateEnd(&stream);
  return packed;
}

// With a checksum, as the command line's.
std::string Zstd(const std::string& text) {
  ZSTD_CCtx* const context = ZSTD_createCCtx();
  ZSTD_CCtx_setParameter(context, ZSTD_c_checksumFlag, 1);
  std::string packed(ZSTD_compressBound(text.size()) + 64, '\0');
  const size_t size = ZSTD_compress2(context, packed.data(), packed.size(),
                                     text.data(), text.size());
  ZSTD_freeCCtx(context);
  REQUIRE(ZSTD_isError(size) == 0);
  packed.resize(size);
  return packed;
}

absl::StatusOr<std::string> Unpacked(const std::string& path) {
  ASSIGN_OR_RETURN(const auto source,
                   TextSource::Open(FileSystem::Posix(), path));
  return ReadText(source.get(), path);
}

// More than one buffer of output from little input, and the other way round.
std::string LongText() {
  std::string text(3'000'000, 'a');
  uint32_t state = 1;
  for (size_t i = 0; i < 1'500'000; ++i) {
    state = state * 1664525 + 1013904223;
    text += static_cast<char>(' ' + (state >> 24) % 90);
  }
  return text;
}

TEST_CASE("packed files are read as what is in them, in several parts too") {
  const TempDir dir;
  const std::string text = LongText();
  const std::string head = text.substr(0, 1'000'000);
  const std::string tail = text.substr(1'000'000);
  CHECK(*Unpacked(dir.Write("plain", text)) == text);
  CHECK(*Unpacked(dir.Write("a.gz", Gzip(text))) == text);
  CHECK(*Unpacked(dir.Write("b", Gzip(head) + Gzip(tail))) == text);
  CHECK(*Unpacked(dir.Write("c.zst", Zstd(text))) == text);
  CHECK(*Unpacked(dir.Write("d", Zstd(head) + Zstd(tail))) == text);
  CHECK(*Unpacked(dir.Write("e", "")) == "");
  CHECK(*Unpacked(dir.Write("f", Gzip(""))) == "");
  CHECK(*Unpacked(dir.Write("h", Gzip(text) + std::string(5000, '\0'))) ==
        text);
  CHECK(*Unpacked(dir.Write("g", Zstd(""))) == "");
  const auto limited = TextSource::Open(FileSystem::Posix(), dir.File("a.gz"));
  REQUIRE(limited.ok());
  CHECK_THAT(
      std::string(ReadText(limited->get(), dir.File("a.gz"), text.size() - 1)
                      .status()
                      .message()),
      Catch::Contains("a.gz has more than 4499999 bytes"));
}

// As standard input, whose first read gives only the first byte.
absl::StatusOr<std::string> UnpackedFromPipe(const std::string& bytes) {
  int ends[2];
  REQUIRE(socketpair(AF_UNIX, SOCK_SEQPACKET, 0, ends) == 0);
  REQUIRE(dup2(ends[0], STDIN_FILENO) == STDIN_FILENO);
  for (const auto& part : {bytes.substr(0, 1), bytes.substr(1)}) {
    REQUIRE(send(ends[1], part.data(), part.size(), 0) ==
            static_cast<ssize_t>(part.size()));
  }
  close(ends[0]);
  close(ends[1]);
  return Unpacked(kStandardInput);
}

TEST_CASE("standard input is unpacked, or refused, as a file is") {
  const std::string text = "a text, a text, a text";
  CHECK(*UnpackedFromPipe(text) == text);
  CHECK(*UnpackedFromPipe(Gzip(text)) == text);
  CHECK(*UnpackedFromPipe(Zstd(text)) == text);
  CHECK_THAT(std::string(UnpackedFromPipe("PAR1\x15\x04").status().message()),
             Catch::Contains("a Parquet table"));
  CHECK_THAT(std::string(UnpackedFromPipe("BZh91AY&SY").status().message()),
             Catch::Contains("compressed with bzip2"));
}

TEST_CASE("a packed file that is damaged or cut short is named") {
  const TempDir dir;
  const std::string text = LongText();
  for (const std::string& packed : {Gzip(text), Zstd(text)}) {
    for (const size_t size :
         {packed.size() - 1, packed.size() / 2, size_t{9}}) {
      const absl::Status cut =
          Unpacked(dir.Write("cut", packed.substr(0, size))).status();
      CAPTURE(size, cut.ToString());
      CHECK(cut.code() == absl::StatusCode::kDataLoss);
      CHECK_THAT(std::string(cut.message()),
                 Catch::Contains("cut") && Catch::Contains("cut short"));
    }
    std::string damaged = packed;
    for (size_t i = 5000; i < 5050; ++i) damaged[i] ^= 0x55;
    const absl::Status bad = Unpacked(dir.Write("bad", damaged)).status();
    CHECK(bad.code() == absl::StatusCode::kDataLoss);
    CHECK_THAT(std::string(bad.message()), Catch::Contains("bad, near byte"));
  }
}

std::string JsonDocuments(int first, int count) {
  std::string lines;
  for (int i = first; i < first + count; ++i) {
    absl::StrAppend(&lines, R"({"id": )", i, R"(, "content": "document )", i,
                    std::string(i % 50, 'x'), "\"}\n");
  }
  return lines;
}

TEST_CASE(
    "a field that is named means JSON lines, whatever the file is called") {
  const std::string lines = "{\"content\": \"abc\"}\n";
  const TempDir dir;
  TokenizeOptions options;
  options.in = {dir.Write("part-0001", lines)};
  options.out = dir.File("out");
  options.field = "content";
  const auto tokenizer = OpenTokenizer(FileSystem::Posix(), kBytesTokenizer);
  const auto manifest = Tokenize(FileSystem::Posix(), **tokenizer, options);
  CAPTURE(manifest.status().ToString());
  REQUIRE(manifest.ok());
  CHECK(manifest->shards.at(0).tokens == 4);  // And the document's end.
}

TEST_CASE("packing, files and threads change nothing of the shards") {
  const TempDir dir;
  TokenizeOptions options;
  options.field = "content";
  options.valid_every = 7;
  options.parts = 3;
  const auto tokenizer = OpenTokenizer(FileSystem::Posix(), kBytesTokenizer);
  REQUIRE(tokenizer.ok());
  uint64_t documents = 0;
  options.on_progress = [&](const TokenizeOptions::Progress& progress) {
    documents = progress.documents;
  };
  const auto shards = [&](std::vector<std::string> in, uint64_t threads) {
    static int run = 0;
    options.in = std::move(in);
    options.out = dir.File(absl::StrCat("out", ++run));
    options.threads = threads;
    documents = 0;
    const auto manifest = Tokenize(FileSystem::Posix(), **tokenizer, options);
    CAPTURE(manifest.status().ToString());
    REQUIRE(manifest.ok());
    CHECK(documents == 3000);
    std::string all;
    for (const char* name :
         {"train-0.bin", "train-1.bin", "train-2.bin", "valid.bin"}) {
      all += *ReadFile(FileSystem::Posix(), JoinPath(options.out, name)) + "|";
    }
    return all;
  };
  const std::string plain = dir.Write("a.jsonl", JsonDocuments(0, 3000));
  const std::string expected = shards({plain}, 1);
  CHECK(shards({plain}, 4) == expected);
  CHECK(shards({dir.Write("a.json.gz", Gzip(JsonDocuments(0, 3000)))}, 2) ==
        expected);
  CHECK(shards({dir.Write("1.jsonl", JsonDocuments(0, 1000)),
                dir.Write("2.ndjson.zst", Zstd(JsonDocuments(1000, 1500))),
                dir.Write("3.jsonl.gz", Gzip(JsonDocuments(2500, 500)))},
               3) == expected);
  // What is wrong in the second is said of the second.
  options.in = {plain, dir.Write("bad.jsonl", "{\"text\": \"x\"}\n")};
  const absl::Status bad =
      Tokenize(FileSystem::Posix(), **tokenizer, options).status();
  CHECK_THAT(std::string(bad.message()),
             Catch::Contains("bad.jsonl:1: missing key content"));
}

}  // namespace
}  // namespace diloco
