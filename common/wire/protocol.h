// The number of the protocol between the programs, which must be equal on both
// sides. A join carries it in its messages, every other call in its user agent,
// and a leader leaves it in the store for its standby.
#ifndef COMMON_WIRE_PROTOCOL_H_
#define COMMON_WIRE_PROTOCOL_H_

#include <cstdint>
#include <string>

#include "absl/status/status.h"
#include "absl/strings/string_view.h"
#include "diloco/v1/control.pb.h"

namespace diloco {

// Raise it whenever a peer would misread or ignore a message.
inline constexpr uint32_t kProtocol = 3;
// A peer that names no number has this one.
inline constexpr uint32_t kUnnamedProtocol = 2;

// Returns FAILED_PRECONDITION unless `theirs` is kProtocol. The message says
// which side to upgrade. It may be read on either side, so `peer` and `self`
// name them as a third party would, such as "worker a" and "the coordinator".
absl::Status CheckProtocol(uint32_t theirs, absl::string_view peer,
                           absl::string_view self);

// Sets both ends of the range to kProtocol.
void EncodeProtocol(v1::ProtocolRange* out);

// Returns the start of every channel's user agent, "diloco-protocol/3".
std::string ProtocolUserAgent();
uint32_t ProtocolOfUserAgent(absl::string_view user_agent);

}  // namespace diloco

#endif  // COMMON_WIRE_PROTOCOL_H_
