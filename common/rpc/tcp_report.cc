#include "common/rpc/tcp_report.h"

#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <cstdint>

#include "common/rpc/cut_connections.h"

namespace diloco {

TcpReport ReportBusiestConnection() {
  TcpReport report;
  uint32_t most = 0;
  ForEachDescriptor([&](int fd) {
    tcp_info info = {};
    char name[32] = {};
    socklen_t info_size = sizeof(info), name_size = sizeof(name) - 1;
    if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &info_size) != 0 ||
        getsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, name, &name_size) != 0 ||
        info.tcpi_data_segs_out <= most) {
      return;
    }
    most = info.tcpi_data_segs_out;
    report = {name, static_cast<double>(info.tcpi_total_retrans) / most};
  });
  return report;
}

}  // namespace diloco
