// Classifies the files of a corpus by their names and first bytes.
#ifndef COMMON_TEXT_FILE_KINDS_H_
#define COMMON_TEXT_FILE_KINDS_H_

#include <string>
#include <string_view>

namespace diloco {

// If a dataset has equally many files of two kinds, the `datasets` library
// prefers the kind that comes later here.
enum class FileKind {
  kUnknown,
  kArchive,
  kText,
  kCsv,
  kJson,
  kArrow,
  kParquet
};

// Returns the kind that the file's extension indicates, ignoring a compression
// suffix such as .gz.
FileKind KindOfFile(const std::string& path);

// How a file stores its text. kCompressed stands for gzip and Zstandard.
enum class FileStorage { kPlain, kCompressed, kArrow, kParquet };

FileStorage StorageOfName(const std::string& path);
// `head` is the start of the file; eight bytes are enough.
FileStorage StorageOfContent(std::string_view head);

// Returns whether files of this kind hold records with fields.
inline bool HasRecords(FileKind kind) { return kind >= FileKind::kCsv; }

// Returns whether a file or directory is never part of a corpus: hidden files,
// licences, the metadata of libraries, and what tokenize writes.
bool IsCorpusMetadata(const std::string& path);

// Returns whether a file is a script, a document or a checksum. Such files
// accompany datasets, but a corpus may also consist of them.
bool IsSupportFile(const std::string& path);

// Returns whether a JSON file has the name of a dataset's description.
bool DescribesDataset(const std::string& path);

// Returns whether a file is source code, or one of the files that go with it.
bool IsSourceFile(const std::string& path);

// Returns the file's name without its directory, in lower case, and without a
// compression suffix such as .gz.
std::string PlainNameOf(const std::string& path);

}  // namespace diloco

#endif  // COMMON_TEXT_FILE_KINDS_H_
