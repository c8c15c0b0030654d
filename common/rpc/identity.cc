#include "common/rpc/identity.h"

#include <algorithm>
#include <functional>
#include <optional>
#include <utility>

#include "absl/strings/match.h"
#include "common/base/clock.h"
#include "common/base/host_name.h"
#include "common/base/logging.h"
#include "common/base/shutdown.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/rpc/enrolment.h"
#include "common/rpc/tls.h"

namespace diloco {
namespace {

bool MayPass(const absl::Status& status) {
  return absl::IsUnavailable(status) || absl::IsDeadlineExceeded(status) ||
         absl::IsResourceExhausted(status);
}

// Holds a hash of the token that the credentials came from.
std::string TokenMark(const IdentityOptions& options) {
  return JoinPath(options.dir, "token.sha256");
}

// `lock` is the result of locking the directory.
absl::StatusOr<Enrolled> SpendToken(const IdentityOptions& options,
                                    const JoinToken& token,
                                    const absl::Status& lock) {
  RETURN_IF_ERROR(lock);
  std::string member = options.name.empty() ? options.owner : options.name;
  if (member.empty()) member = ShortHostName();
  ASSIGN_OR_RETURN(Enrolled enrolled,
                   Enrol(token, member, options.dir, options.owner));
  RETURN_IF_ERROR(
      WritePrivateFile(TokenMark(options), Sha256(token.secret).ToHex()));
  return enrolled;
}

bool HasExpired(const Credentials& credentials) {
  const auto info = InspectCertificate(credentials.identity.chain);
  return info.ok() && info->not_after < Clock::Real()->WallTime();
}

absl::StatusOr<Enrolled> RenewOrEnrol(const IdentityOptions& options,
                                      const std::optional<JoinToken>& token,
                                      const absl::Status& lock) {
  if (!token.has_value())
    return RenewCredentials(options.dir, options.coordinator);
  RETURN_IF_ERROR(CheckSameAuthority(*token, options.dir));
  if (const auto stored = LoadCredentials(options.dir);
      stored.ok() && ReadPemFile(TokenMark(options)).value_or("") ==
                         Sha256(token->secret).ToHex()) {
    absl::StatusOr<Enrolled> renewed =
        RenewCredentials(options.dir, options.coordinator);
    if (renewed.ok() || MayPass(renewed.status()) || !HasExpired(*stored))
      return renewed;
    // A token for several uses may still be valid.
    absl::StatusOr<Enrolled> again = SpendToken(options, *token, lock);
    return again.ok() || MayPass(again.status()) ? again : renewed;
  }
  absl::StatusOr<Enrolled> enrolled = SpendToken(options, *token, lock);
  if (!absl::IsPermissionDenied(enrolled.status()) ||
      !HasCredentials(options.dir))
    return enrolled;
  DILOCO_LOG(WARNING) << "token refused, trying the stored credentials: "
                      << enrolled.status().message();
  return RenewCredentials(options.dir, token->address);
}

absl::StatusOr<Enrolled> KeepTrying(
    const IdentityOptions& options,
    const std::function<absl::Status()>& take_lock) {
  std::optional<JoinToken> token;
  if (!options.token.empty()) {
    const absl::StatusOr<JoinToken> parsed = ParseToken(options.token);
    RETURN_IF_ERROR(WithContext(parsed.status(), kTokenVariable));
    token = *parsed;
    if (!options.coordinator.empty()) token->address = options.coordinator;
  }
  Instant since = Clock::Real()->Now();
  for (absl::Status last;;) {
    absl::StatusOr<Enrolled> enrolled =
        RenewOrEnrol(options, token, take_lock());
    if (!MayPass(enrolled.status())) return enrolled;
    if (CauseOf(enrolled.status()) == Cause::kRecovering)
      since = Clock::Real()->Now();
    if (Clock::Real()->Now() - since >= options.connect_timeout)
      return enrolled;
    if (last != enrolled.status()) {
      DILOCO_LOG(WARNING) << "cannot connect yet, trying again: "
                          << enrolled.status().message();
    }
    last = enrolled.status();
    if (WaitForShutdown(absl::Seconds(1)))
      return absl::CancelledError("asked to stop");
  }
}

// Saves the accepted address, so that the next start finds a coordinator that
// has moved.
void RememberAddress(const std::string& dir, const Credentials& accepted) {
  const absl::StatusOr<Credentials> stored = LoadCredentials(dir);
  if (!stored.ok() || stored->coordinator.empty() ||
      stored->coordinator == accepted.coordinator)
    return;
  const absl::Status saved = WritePrivateFile(JoinPath(dir, "coordinator"),
                                              accepted.coordinator + "\n");
  if (!saved.ok()) {
    DILOCO_LOG(WARNING) << "the next start needs --coordinator again: "
                        << saved.message();
  }
}

}  // namespace

absl::StatusOr<std::unique_ptr<TlsIdentity>> TlsIdentity::Establish(
    const IdentityOptions& options) {
  // Finished credentials may be read-only, or shared among processes, so only
  // spending a token requires the lock.
  absl::StatusOr<std::unique_ptr<FileLock>> lock;
  const auto take_lock = [&] {
    if (!lock.ok() && (!options.token.empty() || HasCredentials(options.dir)))
      lock = LockCredentials(options.dir);
    return lock.status();
  };
  ASSIGN_OR_RETURN(const Enrolled enrolled, KeepTrying(options, take_lock));
  UseCredentials(enrolled.credentials);
  RememberAddress(options.dir, enrolled.credentials);
  std::unique_ptr<TlsIdentity> identity(new TlsIdentity);
  if (lock.ok()) identity->lock_ = *std::move(lock);
  identity->options_ = options;
  identity->name_ = enrolled.certificate.name;
  identity->coordinator_ = enrolled.credentials.coordinator;
  DILOCO_LOG(INFO) << "certificate accepted worker=" << identity->name_
                   << " expires=" << UtcText(enrolled.certificate.not_after);
  if (!identity->name_.ends_with(options.name)) {
    DILOCO_LOG(WARNING) << "the certificate's name " << identity->name_
                        << " replaces the configured name " << options.name;
  }
  if (absl::AbsDuration(enrolled.clock_ahead) > absl::Minutes(5)) {
    DILOCO_LOG(WARNING)
        << "this machine's clock differs from the coordinator's by "
        << absl::FormatDuration(
               absl::Trunc(enrolled.clock_ahead, absl::Seconds(1)));
  }
  identity->renewer_ = std::thread(&TlsIdentity::KeepRenewing, identity.get(),
                                   options.dir, enrolled.valid_for);
  return identity;
}

absl::Status TlsIdentity::AfterFailure(absl::Status failure) const {
  if (!absl::IsPermissionDenied(failure) || options_.token.empty() ||
      lock_ == nullptr)
    return failure;
  const absl::StatusOr<Credentials> stored = LoadCredentials(options_.dir);
  if (!stored.ok() || !HasExpired(*stored) ||
      !KeepTrying(options_, [] { return absl::OkStatus(); }).ok())
    return failure;
  return absl::UnavailableError(
      "the certificate had expired, and the token has given a new one; start "
      "again");
}

TlsIdentity::~TlsIdentity() {
  {
    MutexLock lock(&mu_);
    ending_ = true;
    changed_.SignalAll();
  }
  renewer_.join();
}

void TlsIdentity::KeepRenewing(const std::string& dir,
                               absl::Duration valid_for) {
  Instant expires = Clock::Real()->Now() + valid_for;
  // After a failure, the attempts come closer together as time runs out.
  while (Pause(std::clamp((expires - Clock::Real()->Now()) / 5,
                          absl::Seconds(1), absl::Hours(6)))) {
    const absl::StatusOr<Enrolled> renewed =
        RenewCredentials(dir, coordinator_);
    if (renewed.ok()) {
      UseCredentials(renewed->credentials);
      expires = Clock::Real()->Now() + renewed->valid_for;
    } else {
      DILOCO_LOG(WARNING) << "certificate not renewed: "
                          << renewed.status().message();
      if (Clock::Real()->Now() > expires) Pause(absl::Minutes(1));
    }
  }
}

bool TlsIdentity::Pause(absl::Duration time) {
  MutexLock lock(&mu_);
  if (!ending_) changed_.WaitFor(&mu_, time);
  return !ending_;
}

}  // namespace diloco
