#include "coordinator/export/export_model.h"

#include <algorithm>
#include <utility>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/base/status_macros.h"
#include "common/io/remove_tree.h"
#include "common/model/fragments.h"
#include "common/model/named_tensors.h"
#include "common/tensor/part_file.h"
#include "common/wire/message_codec.h"

namespace diloco {
namespace {

// Frames that are hashed and written at once.
constexpr int64_t kRunFrames = kDigestRunBytes / (kFrameElements * 4);

std::string FileText(uint32_t fragment, const v1::FileRef& file) {
  return absl::StrCat(
      file.kind() == v1::FILE_KIND_IMAGE ? "snapshot" : "change",
      " of fragment ", fragment, " version ", file.version());
}

struct MappedPart {
  PartReader reader;
  ReadableFile* file;  // The reader owns it.
};

absl::StatusOr<MappedPart> OpenPart(FileSystem* fs, uint32_t fragment,
                                    const v1::FileRef& file, int64_t elements,
                                    const FetchFile& fetch) {
  ASSIGN_OR_RETURN(const Digest digest, DecodeDigest("digest", file.digest()));
  ASSIGN_OR_RETURN(const std::string path,
                   fetch(digest.ToHex(), digest, file.bytes()));
  ASSIGN_OR_RETURN(std::unique_ptr<ReadableFile> content,
                   fs->OpenForRead(path));
  ReadableFile* const mapped = content.get();
  ASSIGN_OR_RETURN(PartReader part,
                   PartReader::Open(std::move(content), digest.Short()));
  const PartHeader& header = part.header();
  if (header.fragment != fragment || header.first_element != 0 ||
      header.elements != elements) {
    return absl::InvalidArgumentError(absl::StrCat(
        "holds elements ", header.first_element, " to ",
        header.first_element + header.elements, " of fragment ",
        header.fragment, "; expected 0 to ", elements, " of ", fragment));
  }
  return MappedPart{std::move(part), mapped};
}

// Opened all at once: what is open stays readable when retention takes it.
absl::StatusOr<std::vector<MappedPart>> OpenParts(
    FileSystem* fs, const v1::FragmentFiles& fragment, int64_t elements,
    const FetchFile& fetch) {
  std::vector<MappedPart> parts;
  for (const v1::FileRef& file : fragment.files()) {
    absl::StatusOr<MappedPart> part =
        OpenPart(fs, fragment.fragment(), file, elements, fetch);
    if (!part.ok()) {
      return WithContext(part.status(), FileText(fragment.fragment(), file));
    }
    parts.push_back(*std::move(part));
  }
  return parts;
}

// The sum of the parts, from byte `offset` of `out` on; its digest.
absl::StatusOr<Digest> WriteSum(const std::vector<MappedPart>& parts,
                                uint64_t offset, WritableFile* out,
                                const std::atomic<bool>& cancel) {
  BlockDigester digester;
  std::vector<float> sum(kRunFrames * kFrameElements), change(kFrameElements);
  const int64_t frames = parts[0].reader.frames();
  for (int64_t begin = 0; begin < frames; begin += kRunFrames) {
    if (cancel) return absl::CancelledError("the export was stopped");
    size_t filled = 0;
    // Only this run of one part is in memory, however many changes there are.
    for (size_t p = 0; p < parts.size(); ++p) {
      const PartReader& part = parts[p].reader;
      filled = 0;
      for (int64_t i = begin; i < std::min(frames, begin + kRunFrames); ++i) {
        const size_t elements = part.FrameElements(i);
        const absl::Span<float> frame =
            absl::MakeSpan(sum).subspan(filled, elements);
        filled += elements;
        const absl::Span<float> added = absl::MakeSpan(change).first(elements);
        RETURN_IF_ERROR(part.ReadFrame(i, p == 0 ? frame : added));
        if (p == 0) continue;
        for (size_t e = 0; e < elements; ++e) frame[e] += added[e];
      }
      parts[p].file->ReleaseMapped();
    }
    const absl::string_view bytes(reinterpret_cast<const char*>(sum.data()),
                                  filled * sizeof(float));
    digester.Update(bytes);
    RETURN_IF_ERROR(out->WriteAt(offset, bytes));
    out->StartWriteBack();
    offset += bytes.size();
  }
  return digester.Finish();
}

// What does not go together gives another layout digest.
Fragmentation FragmentsOf(const v1::ExportDescription& description) {
  Fragmentation fragments;
  fragments.count =
      static_cast<uint32_t>(std::max(1, description.fragments_size()));
  fragments.names.assign(description.fragment_names().begin(),
                         description.fragment_names().end());
  for (const FragmentPattern pattern :
       {FragmentPattern::kSequential, FragmentPattern::kStrided,
        FragmentPattern::kBalanced, FragmentPattern::kNames,
        FragmentPattern::kBuffersApart, FragmentPattern::kAscending}) {
    if (description.pattern() == FragmentPatternName(pattern)) {
      fragments.pattern = pattern;
    }
  }
  return fragments;
}

absl::Status WriteValues(FileSystem* fs,
                         const v1::ExportDescription& description,
                         const Layout& layout, const FetchFile& fetch,
                         const std::string& scratch,
                         const std::atomic<bool>& cancel) {
  std::vector<std::vector<MappedPart>> parts;
  for (uint32_t i = 0; i < layout.fragments.size(); ++i) {
    const v1::FragmentFiles& fragment =
        description.fragments(static_cast<int>(i));
    if (fragment.fragment() != i || fragment.files_size() == 0) {
      return absl::InvalidArgumentError(
          absl::StrCat("the coordinator describes fragment ",
                       fragment.fragment(), " by ", fragment.files_size(),
                       " files; expected fragment ", i, " by at least one"));
    }
    ASSIGN_OR_RETURN(
        std::vector<MappedPart> opened,
        OpenParts(fs, fragment, layout.fragments[i].elements, fetch));
    parts.push_back(std::move(opened));
  }
  ASSIGN_OR_RETURN(const std::unique_ptr<WritableFile> out,
                   fs->OpenForWrite(scratch));
  // Between fragments there may be padding, which is 0.
  const uint64_t bytes = static_cast<uint64_t>(layout.elements) * sizeof(float);
  RETURN_IF_ERROR(out->Reserve(bytes));
  RETURN_IF_ERROR(out->Truncate(bytes));
  for (uint32_t i = 0; i < parts.size(); ++i) {
    const v1::FragmentFiles& fragment =
        description.fragments(static_cast<int>(i));
    const v1::FileRef& last = fragment.files(fragment.files_size() - 1);
    ASSIGN_OR_RETURN(const Digest expected,
                     DecodeDigest("result_digest", last.result_digest()));
    ASSIGN_OR_RETURN(
        const Digest reached,
        WriteSum(parts[i], layout.fragments[i].first * sizeof(float), out.get(),
                 cancel));
    if (reached == expected) continue;
    return absl::DataLossError(absl::StrCat(
        FileText(i, last), ": gives digest ", reached.Short(), ", but ",
        expected.Short(),
        " was published; export again, and check memory and disk of this "
        "machine if it happens twice"));
  }
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<ExportedModel> BuildModel(
    FileSystem* fs, const v1::ExportDescription& description,
    const FetchFile& fetch, const std::string& scratch,
    const std::atomic<bool>& cancel) {
  ExportedModel model;
  ASSIGN_OR_RETURN(model.config, ParseModelJson("the coordinator's config.json",
                                                description.model_json()));
  ASSIGN_OR_RETURN(model.layout,
                   ModelLayout(model.config, FragmentsOf(description)));
  ASSIGN_OR_RETURN(const Digest layout_digest,
                   DecodeDigest("layout_digest", description.layout_digest()));
  if (model.layout.ComputeDigest() != layout_digest ||
      description.fragments_size() == 0) {
    return absl::InvalidArgumentError(
        "the coordinator and this dilococtl lay the model out differently; use "
        "the dilococtl of its build (dilococtl version)");
  }
  const auto map = [&]() -> absl::Status {
    RETURN_IF_ERROR(
        WriteValues(fs, description, model.layout, fetch, scratch, cancel));
    ASSIGN_OR_RETURN(model.file, fs->OpenForRead(scratch));
    ASSIGN_OR_RETURN(const absl::Span<const char> bytes, model.file->Map());
    model.theta = absl::MakeConstSpan(
        reinterpret_cast<const float*>(bytes.data()), bytes.size() / 4);
    return absl::OkStatus();
  };
  const absl::Status mapped = map();
  RemoveTree(fs, scratch);
  RETURN_IF_ERROR(mapped);
  return model;
}

}  // namespace diloco
