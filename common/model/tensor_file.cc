#include "common/model/tensor_file.h"

#include <algorithm>
#include <limits>
#include <map>
#include <utility>
#include <vector>

#include "absl/strings/match.h"
#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "absl/strings/strip.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/model/hf_directory.h"
#include "common/model/named_tensors.h"
#include "common/model/safetensors.h"
#include "common/tensor/scan.h"

namespace diloco {
namespace {

constexpr absl::string_view kAttachmentPrefix = "diloco.file.";

bool IsTensorListFile(const std::string& path) {
  return absl::EndsWith(path, absl::StrCat("/", kTensorListFile));
}

std::string NaturalSortKey(const std::string& name) {
  std::string key;
  for (absl::string_view part : absl::StrSplit(name, '.')) {
    if (uint32_t number = 0; absl::SimpleAtoi(part, &number)) {
      absl::StrAppend(&key, absl::Dec(number, absl::kZeroPad10));
    }
    absl::StrAppend(&key, part, ".");
  }
  return key;
}

absl::StatusOr<ModelConfig> ModelOfHeader(const SafetensorsReader& file) {
  std::multimap<std::string, const SafetensorsEntry*> sorted;
  for (const SafetensorsEntry& entry : file.tensors()) {
    if (absl::StartsWith(entry.name, kAttachmentPrefix)) continue;
    sorted.emplace(NaturalSortKey(entry.name), &entry);
  }
  std::vector<TensorDecl> tensors;
  for (const auto& [key, entry] : sorted) {
    if (entry->dtype != "F32" && entry->dtype != "BF16" &&
        entry->dtype != "F16") {
      return absl::InvalidArgumentError(
          absl::StrCat("tensor ", Printable(entry->name), " is ", entry->dtype,
                       "; expected F32, BF16 or F16. Write the file with "
                       "diloco.save_initial"));
    }
    const auto kind = file.metadata().find("diloco.kind." + entry->name);
    ASSIGN_OR_RETURN(
        TensorDecl tensor,
        DeclareTensor(
            entry->name,
            std::vector<int64_t>(entry->shape.begin(), entry->shape.end()),
            kind == file.metadata().end() ? "parameter" : kind->second));
    tensors.push_back(std::move(tensor));
  }
  if (TensorListJson(tensors).size() > kMaxTensorListBytes) {
    return absl::InvalidArgumentError(absl::StrCat(
        "the names and shapes of its ", tensors.size(), " tensors exceed ",
        kMaxTensorListBytes,
        " bytes; stack similar tensors, such as experts, into one"));
  }
  return ModelOfTensors(std::move(tensors));
}

}  // namespace

bool IsTensorFile(FileSystem* fs, const std::string& path) {
  return (absl::EndsWith(path, ".safetensors") || IsTensorListFile(path)) &&
         !fs->Exists(JoinPath(path, "config.json"));
}

absl::StatusOr<ModelConfig> ReadTensorFileModel(FileSystem* fs,
                                                const std::string& path) {
  absl::StatusOr<ModelConfig> model;
  if (IsTensorListFile(path)) {
    ASSIGN_OR_RETURN(const std::string text,
                     ReadFile(fs, path, kMaxTensorListBytes));
    model = ParseTensorList(text);
  } else {
    ASSIGN_OR_RETURN(const auto file, SafetensorsReader::Open(fs, path));
    model = ModelOfHeader(file);
  }
  RETURN_IF_ERROR(WithContext(model.status(), path));
  return model;
}

absl::StatusOr<std::map<std::string, std::string>> ReadTensorFileAttachments(
    FileSystem* fs, const std::string& path) {
  std::map<std::string, std::string> files;
  if (IsTensorListFile(path)) {
    const std::string dir = JoinPath(DirName(path), kAttachmentDir);
    if (!fs->Exists(dir)) return files;
    ASSIGN_OR_RETURN(const std::vector<std::string> names, fs->List(dir));
    for (const std::string& name : names) {
      ASSIGN_OR_RETURN(files[name], ReadFile(fs, JoinPath(dir, name)));
    }
    return files;
  }
  ASSIGN_OR_RETURN(const auto file, SafetensorsReader::Open(fs, path));
  for (const auto& [key, content] : file.metadata()) {
    absl::string_view name = key;
    if (absl::ConsumePrefix(&name, kAttachmentPrefix) &&
        IsPlainFileName(name)) {
      files.emplace(name, content);
    }
  }
  // A binary attachment is the bytes of a tensor with such a name.
  for (const SafetensorsEntry& entry : file.tensors()) {
    absl::string_view name = entry.name;
    if (absl::ConsumePrefix(&name, kAttachmentPrefix) &&
        IsPlainFileName(name)) {
      std::string& content = files[std::string(name)];
      content.resize(entry.end - entry.begin);
      RETURN_IF_ERROR(file.ReadBytes(entry, absl::MakeSpan(content)));
    }
  }
  return files;
}

absl::Status ReadTensorFileValues(FileSystem* fs, const std::string& path,
                                  const Layout& layout, absl::Span<float> theta,
                                  int64_t first) {
  ASSIGN_OR_RETURN(const auto file, SafetensorsReader::Open(fs, path));
  const auto read = [&](const TensorSpec& tensor, int64_t offset,
                        absl::Span<float> out) {
    const SafetensorsEntry* entry = file.Find(tensor.decl.name);
    if (entry == nullptr ||
        std::cmp_not_equal(entry->elements, tensor.elements)) {
      return absl::InvalidArgumentError(
          absl::StrCat(path, " changed while it was being read; start again"));
    }
    RETURN_IF_ERROR(file.ReadFloatRange(*entry, offset, out));
    const int64_t bad = FindBeyond(out, std::numeric_limits<float>::max());
    if (bad < 0) return absl::OkStatus();
    return absl::InvalidArgumentError(absl::StrCat(
        path, ": ", Printable(layout.Describe(tensor.offset + offset + bad)),
        " is not finite"));
  };
  if (!theta.empty()) return layout.FillRange(first, theta, read);
  std::vector<float> discarded;
  for (const TensorSpec& tensor : layout.tensors) {
    discarded.resize(tensor.elements);
    RETURN_IF_ERROR(read(tensor, 0, absl::MakeSpan(discarded)));
  }
  return absl::OkStatus();
}

}  // namespace diloco
