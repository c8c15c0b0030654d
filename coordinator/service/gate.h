// Applies the access rules to one call, and audits it.
#ifndef COORDINATOR_SERVICE_GATE_H_
#define COORDINATOR_SERVICE_GATE_H_

#include <grpcpp/server_context.h>

#include <string>

#include "coordinator/access/access_control.h"
#include "google/protobuf/message.h"

namespace diloco {

class Gate {
 public:
  // A null `access` admits everything: the run is in plain text.
  Gate(AccessControl* access, const grpc::CallbackServerContext& call,
       const char* method);

  // Checks the certificate and the role. Streams ask for every chunk, so that a
  // revocation ends them.
  absl::Status Admit() const;
  // Checks what Admit() does, and that the worker and session named in the
  // request are the caller's.
  absl::Status Admit(const google::protobuf::Message& request) const;

  // Records `status` if it is a refusal, and returns it.
  absl::Status Audited(absl::Status status) const;

  // Returns the caller's certificate. The call must have been admitted with
  // one.
  const CertificateInfo& caller() const { return *caller_; }
  const std::string& peer() const { return peer_; }

 private:
  AccessControl* const access_;
  const char* const method_;
  std::string peer_;
  TcpPeer connection_;
  absl::StatusOr<CertificateInfo> caller_;
};

// Refuses a call from a program with another protocol number. A join passes,
// because CheckJoin compares the number in its request.
absl::Status CheckCallerProtocol(const grpc::CallbackServerContext& call,
                                 const char* method,
                                 const google::protobuf::Message& request);

}  // namespace diloco

#endif  // COORDINATOR_SERVICE_GATE_H_
