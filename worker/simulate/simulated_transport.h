// The Transport over a Wire. The transport serialises each message, and hands
// it to the handlers that the gRPC services use (coordinator/api). Each chunk
// of a stream is a call of its own, so that a network can lose, repeat or
// damage it.
#ifndef WORKER_SIMULATE_SIMULATED_TRANSPORT_H_
#define WORKER_SIMULATE_SIMULATED_TRANSPORT_H_

#include <cstdint>
#include <functional>
#include <memory>

#include "common/transfer/transport.h"
#include "common/wire/limits.h"
#include "worker/simulate/wire.h"

namespace diloco::sim {

// The pointers outlive the transport.
struct TransportOptions {
  Wire* wire = nullptr;
  int worker = 0;
  uint64_t download_chunk_bytes = kMaxChunkBytes;
  UrlClient* store = nullptr;  // Null unless the run is in a store.
  // If set, called when the coordinator answers that the slices of an
  // update await validation.
  std::function<void(uint32_t fragment, uint64_t round)> validating = nullptr;
};

std::unique_ptr<Transport> MakeSimulatedTransport(TransportOptions options);

}  // namespace diloco::sim

#endif  // WORKER_SIMULATE_SIMULATED_TRANSPORT_H_
