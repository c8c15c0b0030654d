// SHA-256 by OpenSSL, and runs of whole blocks by Sha256Lanes where the CPU
// can.
#include "common/io/digest.h"

#include <openssl/evp.h>

#include <algorithm>
#include <cstring>

#include "absl/strings/str_cat.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/parallel.h"
#include "common/base/status_macros.h"
#include "common/io/sha256_lanes.h"

namespace diloco {
namespace {

static_assert(kDigestRunBytes == kSha256Lanes * kDigestBlockBytes);
// With fewer blocks at hand the lanes are no faster than OpenSSL.
size_t FewestLanes() { return HasShaInstructions() ? 9 : 2; }

struct ContextDeleter {
  void operator()(EVP_MD_CTX* context) const { EVP_MD_CTX_free(context); }
};
using Context = std::unique_ptr<EVP_MD_CTX, ContextDeleter>;

// Fails only without memory or with a broken OpenSSL: nothing to report to.
void Start(EVP_MD_CTX* context) {
  static const EVP_MD* const kSha256 = EVP_sha256();
  DILOCO_CHECK(EVP_DigestInit_ex(context, kSha256, nullptr) == 1);
}

Context NewContext() {
  Context context(EVP_MD_CTX_new());
  DILOCO_CHECK(context != nullptr);
  Start(context.get());
  return context;
}

void Add(EVP_MD_CTX* context, absl::string_view bytes) {
  DILOCO_CHECK(EVP_DigestUpdate(context, bytes.data(), bytes.size()) == 1);
}

Digest End(EVP_MD_CTX* context) {
  Digest digest;
  DILOCO_CHECK(EVP_DigestFinal_ex(context, digest.bytes.data(), nullptr) == 1);
  return digest;
}

// Whole blocks, on all cores.
void HashBlocks(const char* bytes, absl::Span<Digest> digests) {
  // Lanes pay unless they leave most cores idle. Without SHA instructions, they
  // take about as long as the two blocks that each core would get.
  const bool lanes =
      HasSha256Lanes() &&
      (!HasShaInstructions() || digests.size() >= 4u * ParallelThreads());
  const size_t group = lanes ? kSha256Lanes : 2;
  ParallelFor((digests.size() + group - 1) / group, [&](int64_t i) {
    const char* first = bytes + i * group * kDigestBlockBytes;
    const absl::Span<Digest> out = digests.subspan(i * group, group);
    if (out.size() >= FewestLanes() && lanes) {
      std::copy_n(Sha256Lanes(first, kDigestBlockBytes, out.size()).begin(),
                  out.size(), out.begin());
      return;
    }
    for (size_t j = 0; j < out.size(); ++j) {
      const char* block = first + j * kDigestBlockBytes;
      const auto pair = j + 1 < out.size()
                            ? Sha256Pair(block, kDigestBlockBytes)
                            : std::nullopt;
      out[j] = pair ? pair->front() : Sha256({block, kDigestBlockBytes});
      if (pair) out[++j] = pair->back();
    }
  });
}

}  // namespace

std::string Digest::ToHex() const { return diloco::ToHex(ToBytes()); }

std::string Digest::Short() const { return ToHex().substr(0, 12); }

std::string Digest::ToBytes() const {
  return std::string(bytes.begin(), bytes.end());
}

absl::StatusOr<Digest> Digest::FromBytes(absl::string_view raw) {
  Digest digest;
  if (raw.size() != digest.bytes.size()) {
    return absl::InvalidArgumentError(absl::StrCat(
        "a digest has ", digest.bytes.size(), " bytes, not ", raw.size()));
  }
  std::memcpy(digest.bytes.data(), raw.data(), raw.size());
  return digest;
}

absl::StatusOr<Digest> Digest::FromHex(absl::string_view text) {
  // Checked first: the message must not carry a long foreign text.
  if (text.size() != 64) {
    return absl::InvalidArgumentError(
        absl::StrCat("a digest has 64 hexadecimal digits, not ", text.size()));
  }
  ASSIGN_OR_RETURN(const std::string raw, diloco::FromHex(text));
  return FromBytes(raw);
}

Digest Sha256(absl::string_view bytes) {
  const Context context = NewContext();
  Add(context.get(), bytes);
  return End(context.get());
}

struct BlockDigester::Impl {
  Context open = NewContext();  // Of the block that is not full yet.
  uint64_t bytes = 0;
  std::vector<Digest> full;
};

BlockDigester::BlockDigester() : impl_(std::make_unique<Impl>()) {}
BlockDigester::~BlockDigester() = default;
BlockDigester::BlockDigester(BlockDigester&&) noexcept = default;
BlockDigester& BlockDigester::operator=(BlockDigester&&) noexcept = default;

void BlockDigester::Update(absl::string_view bytes) {
  while (!bytes.empty()) {
    const size_t blocks = bytes.size() / kDigestBlockBytes;
    if (blocks > 1 && impl_->bytes % kDigestBlockBytes == 0) {
      impl_->full.resize(impl_->full.size() + blocks);
      HashBlocks(bytes.data(), absl::MakeSpan(impl_->full).last(blocks));
      impl_->bytes += blocks * kDigestBlockBytes;
      bytes.remove_prefix(blocks * kDigestBlockBytes);
      continue;
    }
    const uint64_t room = kDigestBlockBytes - impl_->bytes % kDigestBlockBytes;
    const absl::string_view piece = bytes.substr(0, room);
    Add(impl_->open.get(), piece);
    impl_->bytes += piece.size();
    bytes.remove_prefix(piece.size());
    if (impl_->bytes % kDigestBlockBytes == 0) {
      impl_->full.push_back(End(impl_->open.get()));
      Start(impl_->open.get());
    }
  }
}

uint64_t BlockDigester::bytes() const { return impl_->bytes; }

std::vector<Digest> BlockDigester::Blocks() const {
  std::vector<Digest> blocks = impl_->full;
  if (impl_->bytes % kDigestBlockBytes != 0) {
    const Context copy = NewContext();
    DILOCO_CHECK(EVP_MD_CTX_copy_ex(copy.get(), impl_->open.get()) == 1);
    blocks.push_back(End(copy.get()));
  }
  return blocks;
}

Digest BlockDigester::Finish() const { return DigestOfBlocks(Blocks()); }

Digest BlockDigest(absl::string_view bytes) {
  BlockDigester digester;
  digester.Update(bytes);
  return digester.Finish();
}

Digest DigestOfBlocks(absl::Span<const Digest> blocks) {
  const Context context = NewContext();
  for (const Digest& block : blocks) {
    Add(context.get(),
        absl::string_view(reinterpret_cast<const char*>(block.bytes.data()),
                          block.bytes.size()));
  }
  return End(context.get());
}

absl::StatusOr<Digest> BlockDigestOfFile(const ReadableFile& file,
                                         uint64_t limit) {
  ASSIGN_OR_RETURN(uint64_t size, file.Size());
  size = std::min(size, limit);
  BlockDigester digester;
  std::string buffer(std::min(size, kDigestRunBytes), '\0');
  while (digester.bytes() < size) {
    const size_t n = std::min(size - digester.bytes(), kDigestRunBytes);
    RETURN_IF_ERROR(
        file.ReadAt(digester.bytes(), absl::MakeSpan(&buffer[0], n)));
    digester.Update(absl::string_view(buffer.data(), n));
  }
  return digester.Finish();
}

}  // namespace diloco
