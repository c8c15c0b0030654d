// What the kernel knows about this process's busiest TCP connection.
#ifndef COMMON_RPC_TCP_REPORT_H_
#define COMMON_RPC_TCP_REPORT_H_

#include <string>

namespace diloco {

struct TcpReport {
  std::string congestion_control;  // Empty if the kernel reports nothing.
  double retransmitted = 0;        // The share of the segments that were sent.
};

// Describes the open connection that has sent the most segments of data.
TcpReport ReportBusiestConnection();

}  // namespace diloco

#endif  // COMMON_RPC_TCP_REPORT_H_
