#include "coordinator/process/private_run.h"

#include "common/io/make_private.h"

namespace diloco {

void MakeRunPrivate(const RunConfig& config) {
  MakePrivate(config.state.dir,
              {"LOCK",          "STORE*",           "SUPERSEDED*",
               "DELETED-v*",    "settings.txt*",    "run_file.txt*",
               "keep.txt*",     "reach.txt*",       "journal-[0-9]*",
               "journal.head*", "journal.summary*", "history.json*",
               "security",      "recovery.key",     "operator",
               "inputs",        "images",           "blobs",
               "spool",         "objects"});
  MakePrivate(config.exports.dir,
              {config.run + "-v[0-9]*", "." + config.run + ".*", "latest"});
}

}  // namespace diloco
