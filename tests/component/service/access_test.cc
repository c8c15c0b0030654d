// Every RPC against every kind of caller, over real TLS.
#include <grpcpp/generic/generic_stub.h>

#include <filesystem>
#include <future>
#include <set>

#include "absl/strings/match.h"
#include "common/rpc/status_codec.h"
#include "common/rpc/tls.h"
#include "common/security/session_tag.h"
#include "coordinator/access/access_control.h"
#include "coordinator/access/registry_file.h"
#include "coordinator/access/rules.h"
#include "diloco/v1/access.grpc.pb.h"
#include "diloco/v1/admin.pb.h"
#include "diloco/v1/blob.pb.h"
#include "diloco/v1/control.pb.h"
#include "tests/component/service/service_fixture.h"
#include "tests/support/catch.h"
#include "tests/support/source_path.h"

namespace diloco {
namespace {

using RpcMethod = google::protobuf::MethodDescriptor;

std::vector<const RpcMethod*> EveryMethod() {
  std::vector<const RpcMethod*> methods;
  const auto files =
      FileSystem::Posix()->List(testing::SourcePath("proto/diloco/v1"));
  for (const std::string& name : files.value()) {
    const auto* file =
        google::protobuf::DescriptorPool::generated_pool()->FindFileByName(
            "diloco/v1/" + name);
    REQUIRE(file != nullptr);
    for (int s = 0; s < file->service_count(); ++s) {
      for (int m = 0; m < file->service(s)->method_count(); ++m) {
        methods.push_back(file->service(s)->method(m));
      }
    }
  }
  return methods;
}

class SecureServer {
 public:
  SecureServer() {
    config.tls = TlsMode::kAuto;
    access = Open().value();
    REQUIRE(access->SetListenAddress("127.0.0.1:1").ok());
    // The tests issue certificates that the registry does not know.
    REQUIRE(access->Confirm("").ok());
    ca = OpenAuthority(config, dir.File("state/security"), access->now())
             .value()
             .ca;
    server = GrpcServer::Start(&fake, "127.0.0.1:0", access.get()).value();
  }

  absl::StatusOr<std::unique_ptr<AccessControl>> Open() {
    return AccessControl::Open(config, dir.File("state"), Clock::Real(),
                               &metrics);
  }

  CertifiedKey Issue(const CertifiedKey* issuer, const std::string& name,
                     const std::string& role, int valid_hours = 1) const {
    return IssueKey(issuer,
                    {.name = name,
                     .role = role,
                     .not_before = access->now() - absl::Hours(2),
                     .not_after = access->now() + absl::Hours(valid_hours)})
        .value();
  }

  // Calls every method on behalf of worker "a", and returns those that are not
  // refused with `refusal`.
  std::set<std::string> Reached(const CertifiedKey& identity,
                                absl::string_view refusal) const {
    const Credentials credentials = {ca.chain, identity, ""};
    grpc::GenericStub stub(
        MakeChannelAs(&credentials, absl::StrCat("127.0.0.1:", server->port()),
                      ChannelKind::kControl));
    std::set<std::string> reached;
    for (const RpcMethod* method : EveryMethod()) {
      const absl::Status status = Call(stub, *method);
      CAPTURE(method->name(), status);
      REQUIRE_FALSE(absl::IsUnavailable(status));
      if (!absl::IsPermissionDenied(status) || !Has(status.message(), refusal))
        reached.emplace(method->name());
    }
    return reached;
  }

  std::string Invite(const std::string& name, uint64_t uses,
                     bool replace = false) const {
    return access
        ->Invite({.name = name,
                  .role = "worker",
                  .uses = uses,
                  .expires = absl::ToUnixSeconds(access->now()) + 600,
                  .replaces = replace},
                 "")
        .value()
        .secret;
  }

  absl::StatusOr<CertificateInfo> Enrol(
      const std::string& secret, const std::string& member = "",
      const std::string& key = NewPrivateKey()) const {
    const auto certificate =
        access->Enrol(secret, MakeSigningRequest(key).value(), member);
    if (!certificate.ok()) return certificate.status();
    return access->Identify(*certificate);
  }

  TempDir dir;
  SecurityConfig config;
  MetricsRegistry metrics;
  FakeCoordinator fake;
  std::unique_ptr<AccessControl> access;
  CertifiedKey ca;
  std::unique_ptr<GrpcServer> server;

 private:
  // On the wire, a stream of one message is a unary call.
  static absl::Status Call(grpc::GenericStub& stub, const RpcMethod& method) {
    const std::unique_ptr<google::protobuf::Message> request(
        google::protobuf::MessageFactory::generated_factory()
            ->GetPrototype(method.input_type())
            ->New());
    const auto set = [&](const char* name, const std::string& value) {
      if (const auto* field = method.input_type()->FindFieldByName(name)) {
        request->GetReflection()->SetString(request.get(), field, value);
      }
    };
    set("worker", "a");
    set("session", TagSession("12345678", "a"));
    const grpc::Slice bytes(request->SerializeAsString());
    grpc::ByteBuffer in(&bytes, 1), out;
    grpc::ClientContext context;
    SetTimeout(&context, absl::Minutes(1));
    std::promise<grpc::Status> done;
    stub.UnaryCall(
        &context,
        absl::StrCat("/", method.service()->full_name(), "/", method.name()),
        {}, &in, &out,
        [&](const grpc::Status& status) { done.set_value(status); });
    return FromGrpcStatus(done.get_future().get());
  }
};

TEST_CASE("every RPC has exactly one access rule") {
  CHECK(EveryMethod().size() == std::size(kAccessRules));
  for (const RpcMethod* method : EveryMethod()) {
    CAPTURE(method->name());
    const AccessRule rule = RuleOf(method->name());
    CHECK((rule.roles != kNoRole || rule.anonymous));
  }
}

TEST_CASE_METHOD(SecureServer,
                 "a bad certificate reaches nothing but enrolment") {
  const std::set<std::string> open = {"Enrol", "ProbeWithToken"};
  CHECK(Reached({}, "needs a client certificate") == open);
  CHECK(Reached(access->server(), "not a client certificate") == open);
  CHECK(Reached(Issue(&ca, "a", "root"), "as OU") == open);
  const CertifiedKey foreign =
      OpenAuthority(config, dir.File("foreign"), access->now()).value().ca;
  const CertifiedKey leaf = Issue(&ca, "leaf", "worker");
  access->Revoke("gone").IgnoreError();
  for (const char* role : {"worker", "operator"}) {
    CHECK(Reached(Issue(&ca, "a", role, -1), "expired") == open);
    CHECK(Reached(Issue(&ca, "gone", role), "revoked") == open);
    CHECK(Reached(Issue(&foreign, "a", role), "this run's CA") == open);
    CertifiedKey forged = Issue(&leaf, "a", role);
    forged.chain += leaf.chain;
    CHECK(Reached(forged, "this run's CA") == open);
  }
}

TEST_CASE_METHOD(SecureServer, "each role reaches only its own calls") {
  using Names = std::set<std::string>;
  const Names of_workers = {"Enrol",      "Renew",          "Join",
                            "Watch",      "ReportProgress", "ResolveFragment",
                            "ReportEval", "Leave",          "BeginUpload",
                            "Write",      "FinishUpload",   "Read",
                            "Probe",      "ProbeWithToken", "SendSlices",
                            "LocateFile", "ReadText",       "DescribeExport"};
  const CertifiedKey worker = Issue(&ca, "a", "worker");
  CHECK(Reached(worker, "may not call") == of_workers);
  CHECK(Reached(worker, "another worker").size() == EveryMethod().size());
  CHECK(Reached(Issue(&ca, "v", "viewer"), "may not call") ==
        Names{"Enrol", "Renew", "GetStatus", "GetEvents", "GetSettings",
              "GetReport", "ProbeWithToken"});
  CHECK(Reached(Issue(&ca, "g", "aggregator"), "may not call") ==
        Names{"Enrol", "Renew", "TakeTask", "ProbeWithToken"});
  const Names by_operator =
      Reached(Issue(&ca, "o", "operator"), "may not call");
  const Names by_other = Reached(Issue(&ca, "b", "worker"), "another worker");
  for (const RpcMethod* method : EveryMethod()) {
    const std::string name(method->name());
    CAPTURE(name);
    const bool personal = of_workers.contains(name) &&
                          method->service()->name() != "Access" &&
                          name != "DescribeExport";
    CHECK(by_other.contains(name) == !personal);
    const bool downloads = name == "Read" || name == "LocateFile";
    CHECK(by_operator.contains(name) ==
          (downloads || (!personal && name != "TakeTask")));
  }
}

TEST_CASE_METHOD(SecureServer,
                 "a token is spent on one key, also after a restart") {
  const std::string secret = Invite("a", 1), key = NewPrivateKey();
  CHECK_FALSE(access->Enrol(secret, "no request", "").ok());
  const CertificateInfo first = Enrol(secret, "", key).value();
  server.reset();
  access.reset();
  access = Open().value();
  REQUIRE(access->SetListenAddress("127.0.0.1:1").ok());
  CHECK(Enrol(secret, "", key).ok());
  CHECK(Has(Enrol(secret).status().message(), "already been used"));
  REQUIRE(Enrol(Invite("a", 1, /*replace=*/true)).ok());
  CHECK(Has(access->Authorise(first, "Join").message(), "replaced"));
}

TEST_CASE_METHOD(SecureServer,
                 "a key that enrolled after a backup replaces the backup's") {
  const CertificateInfo old = Enrol(Invite("a", 1)).value();
  // This certificate starts later than `old`, which is backdated.
  const CertificateInfo later =
      access->Identify(Issue(&ca, "a", "worker").chain).value();
  REQUIRE(access->Renew(later).ok());
  CHECK(Has(access->Authorise(old, "Join").message(), "replaced"));
  // A date ahead of the clock does not save a key from the next enrolment.
  REQUIRE(Enrol(Invite("a", 1, /*replace=*/true)).ok());
  CHECK(Has(access->Authorise(later, "Join").message(), "replaced"));
  const CertificateInfo other = Enrol(Invite("b", 1)).value();
  CHECK_FALSE(
      access
          ->Authorise(
              access->Identify(Issue(&ca, "b", "operator").chain).value(),
              "Invite")
          .ok());
  REQUIRE(access->Revoke(other.name).ok());
  CHECK_FALSE(
      access
          ->Authorise(access->Identify(Issue(&ca, "b", "worker").chain).value(),
                      "Join")
          .ok());
}

TEST_CASE_METHOD(SecureServer, "only a replacing token takes a name in use") {
  const auto in_use = [&](const std::string& name) {
    return absl::IsAlreadyExists(
        access->Invite({.name = name, .role = "worker"}, "").status());
  };
  const std::string withdrawn = Invite("site-a", 1);
  CHECK(in_use("site-a"));
  Invite("site-a", 1, /*replace=*/true);
  CHECK(Has(Enrol(withdrawn).status().message(), "revoked"));

  // A pool's member takes the name of an open token.
  const std::string single = Invite("site-b", 1), pool = Invite("site", 2);
  const CertificateInfo member = Enrol(pool, "b").value();
  CHECK(Has(Enrol(single).status().message(), "is in use"));
  REQUIRE(Enrol(pool, "c").ok());
  CHECK(in_use("site"));
  CHECK(in_use("site-c"));
  Invite("site", 2, /*replace=*/true);
  CHECK(access->Authorise(member, "Join").ok());
  REQUIRE(access->Revoke("site-c").ok());
  CHECK_FALSE(in_use("site-c"));
}

TEST_CASE_METHOD(SecureServer, "a revocation holds before it can be stored") {
  const auto member = access->Identify(Issue(&ca, "a", "worker").chain).value();
  FileSystem* const fs = FileSystem::Posix();
  const std::string path = dir.File("state/security/registry.json");
  REQUIRE(Enrol(Invite("b", 1)).ok());
  const std::string before = ReadFile(fs, path).value();
  REQUIRE(fs->Remove(path).ok());
  REQUIRE(fs->CreateDirs(path).ok());
  CHECK(absl::StrContains(access->Revoke("a").status().message(), "barred"));
  CHECK_FALSE(access->Authorise(member, "Join").ok());
  std::filesystem::remove(path);
  access->Revoke("a").IgnoreError();
  CHECK(ReadFile(fs, path).value() != before);
}

TEST_CASE_METHOD(SecureServer, "a restored run admits only what is confirmed") {
  const CertificateInfo stolen = Enrol(Invite("a", 1)).value();
  const CertificateInfo kept = Enrol(Invite("b", 1)).value();
  const std::string token = Invite("c", 1);
  Registry restored = *access->registry();
  restored.AwaitConfirmation();
  server.reset();
  access.reset();
  REQUIRE(
      WriteRegistry(dir.File("state/security/registry.json"), restored).ok());
  access = Open().value();
  // These two enrolled after the backup.
  const CertificateInfo newer =
      access->Identify(Issue(&ca, "a", "worker").chain).value();
  const CertificateInfo late =
      access->Identify(Issue(&ca, "late", "operator").chain).value();
  const auto check = [&](const CertificateInfo& caller) {
    return access->Authorise(caller, "Renew");
  };
  for (const CertificateInfo& caller : {newer, stolen, kept, late})
    CHECK(absl::IsUnavailable(check(caller)));
  CHECK(absl::IsUnavailable(Enrol(token).status()));

  REQUIRE(access->Confirm("a").ok());
  CHECK(check(newer).ok());
  CHECK(absl::IsPermissionDenied(check(stolen)));
  CHECK(absl::IsUnavailable(check(kept)));
  CHECK(absl::IsNotFound(access->Confirm("typo").status()));

  REQUIRE(access->Revoke("late").ok());
  REQUIRE(access->Confirm("").ok());
  CHECK(check(kept).ok());
  CHECK(Enrol(token).ok());
  CHECK(absl::IsPermissionDenied(check(late)));
}

TEST_CASE_METHOD(SecureServer, "a person whom a fork has invited must wait") {
  server.reset();
  access.reset();
  REQUIRE(WriteRegistry(dir.File("state/security/registry.json"), {}).ok());
  access = Open().value();
  const auto check = [&](const CertifiedKey& key) {
    return access->Authorise(access->Identify(key.chain).value(), "Renew");
  };
  CHECK(check(Issue(&ca, "site", "worker")).ok());
  const CertifiedKey guest = Issue(&ca, "guest", "operator");
  const CertifiedKey viewer = Issue(&ca, "viewer", "viewer");
  CHECK(absl::IsUnavailable(check(guest)));
  CHECK(absl::IsUnavailable(check(viewer)));
  REQUIRE(access->Confirm("guest").ok());
  CHECK(check(guest).ok());
  CHECK(absl::IsUnavailable(check(viewer)));
}

TEST_CASE_METHOD(SecureServer, "a renewed certificate keeps its start") {
  const CertificateInfo old =
      access->Identify(Issue(&ca, "a", "worker").chain).value();
  const CertificateInfo renewed =
      access->Identify(access->Renew(old).value()).value();
  CHECK(renewed.not_after > old.not_after);
  CHECK(renewed.not_before == old.not_before);
}

TEST_CASE_METHOD(
    SecureServer,
    "revoking a member that enrolled after a backup closes its pool") {
  const std::string secret = Invite("site", 5);
  REQUIRE(access->Revoke("site-late").ok());
  CHECK(Has(Enrol(secret, "other").status().message(), "revoked"));
}

TEST_CASE_METHOD(SecureServer,
                 "a pool stays within its own names and is revoked whole") {
  const CertificateInfo outsider = Enrol(Invite("site-b", 1)).value();
  const std::string secret = Invite("site", 5);
  CHECK(Has(Enrol(secret, "b").status().message(), "is taken"));
  CHECK_FALSE(Enrol(secret, "../x").ok());
  const CertificateInfo one = Enrol(secret, "one").value();
  const CertificateInfo two = Enrol(secret, "site-two").value();
  CHECK(one.name == "site-one");
  CHECK(two.name == "site-two");
  CHECK(Has(Enrol(secret, "one").status().message(), "in use"));
  REQUIRE(access->Revoke("site-one").ok());
  CHECK(Has(Enrol(secret, "three").status().message(), "revoked"));
  CHECK(access->Authorise(two, "Join").ok());
  REQUIRE(access->Revoke("site").ok());
  CHECK_FALSE(access->Authorise(two, "Join").ok());
  CHECK(access->Authorise(outsider, "Join").ok());
  // site-late enrolled after the backup that the registry came from.
  CHECK(Reached(Issue(&ca, "site-late", "worker"), "revoked").size() == 2);
}

// The registry of a restored run knows nothing of site-late.
TEST_CASE("a pool's revocation covers just the members from before it") {
  Registry registry;
  const auto enrol = [&](const std::string& name, uint64_t uses, int64_t now) {
    const std::string token = absl::StrCat("token ", now);
    registry.invitations[token] = {name, "worker", uses, 0, 1000};
    REQUIRE(
        registry.Enrol({"", "key", token, 1000, false, now}, "a", now).ok());
  };
  const auto admits = [&](int64_t issued) {
    return registry
        .Check("site-late", {"worker", "k", "", 1000, false, issued}, 99)
        .ok();
  };
  registry.Revoke("site", 20);
  CHECK_FALSE(admits(10));
  CHECK_FALSE(admits(50));
  SECTION("when the pool is invited again") { enrol("site", 5, 30); }
  SECTION("when one worker takes its name") { enrol("site", 1, 30); }
  CHECK_FALSE(admits(10));
  CHECK(admits(50));
}

TEST_CASE_METHOD(SecureServer,
                 "refused tokens cost only their own connection") {
  const Credentials anonymous = {ca.chain, {}, ""};
  const auto connect = [&] {
    return MakeChannelAs(&anonymous, absl::StrCat("127.0.0.1:", server->port()),
                         ChannelKind::kBulk);
  };
  const auto probe = [](const std::shared_ptr<grpc::Channel>& channel,
                        const std::string& secret, uint32_t bytes = 0) {
    v1::ProbeRequest request;
    request.set_secret(secret);
    request.set_reply_bytes(bytes);
    grpc::ClientContext context;
    v1::ProbeReply reply;
    return FromGrpcStatus(
        v1::Access::Stub(channel).ProbeWithToken(&context, request, &reply));
  };
  const std::string secret = Invite("a", 1);
  const auto guesser = connect();
  for (int i = 0; i < kRefusedTokensPerConnection; ++i)
    CHECK(absl::IsPermissionDenied(probe(guesser, "wrong")));
  CHECK_FALSE(probe(guesser, secret).ok());
  CHECK(guesser->WaitForStateChange(GRPC_CHANNEL_READY,
                                    TimeSpan(absl::Minutes(1))));
  CHECK(probe(connect(), secret).ok());
  CHECK(absl::IsInvalidArgument(probe(connect(), secret, 1 << 30)));
}

TEST_CASE_METHOD(SecureServer, "a lost registry does not forget revocations") {
  server.reset();
  access.reset();
  const std::string path = dir.File("state/security/registry.json");
  REQUIRE(WritePrivateFile(path, "{\"format\": 1").ok());
  CHECK(absl::IsDataLoss(Open().status()));
  REQUIRE(FileSystem::Posix()->Remove(path).ok());
  CHECK(absl::IsDataLoss(Open().status()));
}

}  // namespace

}  // namespace diloco
