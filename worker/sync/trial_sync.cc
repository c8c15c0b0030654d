#include "worker/sync/trial_sync.h"

#include <sys/mman.h>
#include <unistd.h>

#include <cerrno>
#include <string>
#include <utility>

#include "absl/cleanup/cleanup.h"
#include "absl/strings/str_cat.h"
#include "common/base/clock.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"

namespace diloco {
namespace {

absl::Status SyncThroughFile(const std::string& path, Anchors& anchors) {
  FileSystem* const fs = FileSystem::Posix();
  ASSIGN_OR_RETURN(const Anchors::Ticket ticket,
                   anchors.Take(0, {.flatten = true}));
  ASSIGN_OR_RETURN(const auto out, fs->OpenForWrite(path));
  RETURN_IF_ERROR(anchors.WriteUpdate(ticket, {Codec::kFp16}, *out).status());
  ASSIGN_OR_RETURN(auto in, fs->OpenForRead(path));
  ASSIGN_OR_RETURN(const PartReader change,
                   PartReader::Open(std::move(in), "the trial update"));
  RETURN_IF_ERROR(anchors.Merge(0, change, Anchors::MergeMode::kMix, 0));
  anchors.AnchorDigest(0);
  return absl::OkStatus();
}

}  // namespace

absl::StatusOr<absl::Duration> TimeTrialSync(Anchors& anchors) {
  const int file = memfd_create("diloco-trial", MFD_CLOEXEC);
  if (file < 0) return absl::ErrnoToStatus(errno, "a file in memory");
  const absl::Cleanup closer = [file] { close(file); };
  const std::string path = absl::StrCat("/proc/self/fd/", file);
  // The first sync also pins memory and loads kernels.
  RETURN_IF_ERROR(SyncThroughFile(path, anchors));
  const Instant begin = Clock::Real()->Now();
  RETURN_IF_ERROR(SyncThroughFile(path, anchors));
  return Clock::Real()->Now() - begin;
}

}  // namespace diloco
