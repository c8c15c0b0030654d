#include "common/rpc/tcp_report.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <cstdint>
#include <cstdlib>
#include <filesystem>
#include <system_error>

namespace diloco {

TcpReport ReportBusiestConnection() {
  TcpReport report;
  uint32_t most = 0;
  std::error_code error;
  std::filesystem::directory_iterator entry("/proc/self/fd", error);
  for (; !error && entry != std::filesystem::directory_iterator();
       entry.increment(error)) {
    const int fd = std::atoi(entry->path().filename().c_str());
    tcp_info info = {};
    char name[32] = {};
    socklen_t info_size = sizeof(info), name_size = sizeof(name) - 1;
    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &info_size) != 0 ||
        getsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, name, &name_size) != 0 ||
        info.tcpi_data_segs_out <= most) {
      continue;
    }
    most = info.tcpi_data_segs_out;
    report = {name, static_cast<double>(info.tcpi_total_retrans) / most};
  }
  return report;
}

}  // namespace diloco
