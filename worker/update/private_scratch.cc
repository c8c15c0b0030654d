#include "worker/update/private_scratch.h"

#include <vector>

#include "common/io/file_system.h"
#include "common/io/make_private.h"

namespace diloco {

void MakeScratchPrivate(const std::string& scratch) {
  std::vector<std::string> own = {"LOCK",
                                  "identity.json*",
                                  "credentials",
                                  "checkpoint.tmp",
                                  "checkpoint-*.ckpt*",
                                  "checkpoint-*.rank-*",
                                  "probe.rank-*",
                                  "update-[0-9]*",
                                  "theta-[0-9]*",
                                  "change-[0-9]*",
                                  "download.spare",
                                  "eval.bin*",
                                  "eval-[0-9]*.bin*",
                                  "text-downloads",
                                  "text-shards",
                                  "private-shards",
                                  "out-of-memory-*"};
  // Without a Python worker, a folder of that name would be the user's.
  if (FileSystem::Posix()->Exists(JoinPath(scratch, "python.run")))
    own.insert(own.end(), {"python", "python[.-]*"});
  MakePrivate(scratch, own);
}

}  // namespace diloco
