#include "coordinator/cli/admin_reply.h"

#include <cstdio>
#include <string>

#include "common/base/utf8.h"
#include "coordinator/cli/message_json.h"
#include "coordinator/cli/schedule_text.h"

namespace diloco {

absl::Status PrintReply(const Invocation& invocation,
                        const v1::AdminReply& reply) {
  if (!invocation.json && reply.has_schedule()) {
    PrintSchedule(reply.schedule().text(),
                  {reply.warnings().begin(), reply.warnings().end()});
  } else if (!invocation.json) {
    for (const std::string& warning : reply.warnings())
      std::printf("warning: %s\n", Printable(warning).c_str());
  }
  const std::string text = invocation.json ? JsonLine(MessageToJson(reply))
                           : reply.message().empty()
                               ? "done"
                               : Printable(reply.message());
  std::printf("%s\n", text.c_str());
  return absl::OkStatus();
}

}  // namespace diloco
