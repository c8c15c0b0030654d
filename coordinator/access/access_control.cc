#include "coordinator/access/access_control.h"

#include <algorithm>
#include <utility>

#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/failing_jobs.h"
#include "common/base/host_port.h"
#include "common/base/ids.h"
#include "common/base/logging.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"
#include "common/config/values.h"
#include "common/security/credentials.h"
#include "common/security/token.h"
#include "coordinator/access/registry_file.h"
#include "coordinator/access/rules.h"

namespace diloco {
namespace {

constexpr char kRegistryName[] = "registry.json";
constexpr char kFencingKeyName[] = "fencing.key";
constexpr size_t kMostCachedCertificates = 8192;
constexpr size_t kFencingKeyBytes = 32;
constexpr absl::Duration kCountsAsConnected = absl::Seconds(30);

std::string HashOf(const std::string& text) { return Sha256(text).ToHex(); }

Identity IdentityOf(const CertificateInfo& certificate) {
  return {certificate.role, HashOf(certificate.public_key), "",
          absl::ToUnixSeconds(certificate.not_after)};
}

absl::StatusOr<std::string> ReadFencingKey(const std::string& path) {
  ASSIGN_OR_RETURN(std::string key, ReadFile(FileSystem::Posix(), path));
  if (key.size() == kFencingKeyBytes) return key;
  return absl::DataLossError(
      path + " is damaged; restore it from a backup, or delete it");
}

}  // namespace

AccessControl::AccessControl(SecurityConfig config,
                             const std::string& state_dir, Clock* clock,
                             MetricsRegistry* metrics)
    : config_(std::move(config)),
      dir_(JoinPath(state_dir, "security")),
      operator_dir_(JoinPath(state_dir, kLocalOperator)),
      clock_(clock),
      audit_(dir_, clock, metrics),
      connections_(clock, metrics) {}

absl::StatusOr<std::optional<Authority>> AccessControl::Preview(
    const SecurityConfig& config, const std::string& state_dir,
    absl::Time now) {
  FileSystem* const fs = FileSystem::Posix();
  const std::string dir = JoinPath(state_dir, "security");
  const auto has = [&](const char* name) {
    return fs->Exists(JoinPath(dir, name));
  };
  const auto lost = [&](const char* name) {
    return absl::DataLossError(
        absl::StrCat(JoinPath(dir, name),
                     " is missing; restore it from a backup, or delete ", dir,
                     " and invite everyone again"));
  };
  Registry registry;
  if (has(kRegistryName)) {
    ASSIGN_OR_RETURN(registry, ReadRegistry(JoinPath(dir, kRegistryName)));
  } else if (has("ca.crt")) {
    // An empty registry would forget the revocations.
    return lost(kRegistryName);
  }
  if (has(kFencingKeyName))
    RETURN_IF_ERROR(ReadFencingKey(JoinPath(dir, kFencingKeyName)).status());
  if (config.tls == TlsMode::kFiles || has("ca.crt"))
    return OpenAuthority(config, dir, now);
  if (!registry.identities.empty()) return lost("ca.crt");
  return std::nullopt;
}

absl::StatusOr<std::unique_ptr<AccessControl>> AccessControl::Open(
    const SecurityConfig& config, const std::string& state_dir, Clock* clock,
    MetricsRegistry* metrics) {
  std::unique_ptr<AccessControl> access(
      new AccessControl(config, state_dir, clock, metrics));
  FileSystem* const fs = FileSystem::Posix();
  const std::string& dir = access->dir_;
  RETURN_IF_ERROR(fs->CreateDirs(dir));
  ASSIGN_OR_RETURN(access->lock_, fs->Lock(JoinPath(dir, ".lock")));
  RETURN_IF_ERROR(Preview(config, state_dir, access->now()).status());
  const std::string path = JoinPath(dir, kRegistryName);
  if (!fs->Exists(path)) RETURN_IF_ERROR(WriteRegistry(path, {}));
  ASSIGN_OR_RETURN(Registry registry, ReadRegistry(path));
  ASSIGN_OR_RETURN(access->authority_,
                   OpenAuthority(config, dir, access->now()));
  const std::string key = JoinPath(dir, kFencingKeyName);
  if (!fs->Exists(key))
    RETURN_IF_ERROR(WritePrivateFile(key, RandomBytes(kFencingKeyBytes)));
  ASSIGN_OR_RETURN(access->fencing_key_, ReadFencingKey(key));
  access->expiry_metric_ = metrics->AddGauge(kExpiryMetric, kExpiryMetricHelp);
  access->UseServer(access->authority_);
  MutexLock lock(&access->mu_);
  access->registry_ = std::make_shared<const Registry>(std::move(registry));
  return access;
}

void AccessControl::UseServer(const Authority& authority) {
  MutexLock lock(&mu_);
  server_ = authority.server;
  expiry_ = std::min(authority.ca_expires, authority.server_expires);
  expiry_metric_->Set(static_cast<double>(absl::ToUnixSeconds(expiry_)));
}

CertifiedKey AccessControl::server() const {
  MutexLock lock(&mu_);
  return server_;
}

absl::Time AccessControl::expiry() const {
  MutexLock lock(&mu_);
  return expiry_;
}

absl::Status AccessControl::CheckRenewal(const Authority& renewed) const {
  if (renewed.ca.chain != authority_.ca.chain ||
      renewed.root != authority_.root) {
    return absl::FailedPreconditionError(
        "its CA has changed, which needs a restart of the coordinator");
  }
  RETURN_IF_ERROR(CheckIsValidYet(renewed, now()));
  for (const std::string& host : config_.hosts) {
    if (CertifiesHost(server().chain, host) &&
        !CertifiesHost(renewed.server.chain, host))
      return absl::FailedPreconditionError("it does not cover " + host);
  }
  return absl::OkStatus();
}

bool AccessControl::ReloadServer() {
  if (config_.tls != TlsMode::kFiles) return false;
  const std::string files = ReadPemFile(config_.certificate).value_or("?") +
                            ReadPemFile(config_.key).value_or("?");
  if (files == loaded_files_ && reload_problem_.ok()) return false;
  const absl::StatusOr<Authority> renewed = OpenAuthority(config_, dir_, now());
  const absl::Status usable =
      renewed.ok() ? CheckRenewal(*renewed) : renewed.status();
  if (std::exchange(reload_problem_, usable) != usable && !usable.ok()) {
    DILOCO_LOG(WARNING) << "cannot use " << config_.certificate
                        << ", so the previous certificate stays in use: "
                        << usable.message();
  }
  NoteJob("load its renewed certificate", usable);
  if (!usable.ok()) return false;
  loaded_files_ = files;
  if (renewed->server.chain == server().chain) return false;
  UseServer(*renewed);
  DILOCO_LOG(INFO) << "loaded the renewed certificate file="
                   << config_.certificate
                   << " expires=" << UtcText(renewed->server_expires);
  return true;
}

absl::Status AccessControl::SetListenAddress(const std::string& address) {
  std::string local = HostOfAddress(address);
  if (local == "0.0.0.0" || local == "::") local = "127.0.0.1";
  const std::string announced =
      config_.hosts.empty() ? local : config_.hosts[0];
  if (!CertifiesHost(server().chain, local)) local = announced;
  {
    MutexLock lock(&change_mu_);
    public_address_ = ReplaceHost(address, announced);
  }
  {
    // Everyone may be about to reconnect.
    MutexLock lock(&mu_);
    for (const auto& [name, identity] : registry_->identities)
      last_call_[name] = clock_->Now();
  }
  if (authority_.ca.key.empty()) return absl::OkStatus();
  ASSIGN_OR_RETURN(const CertifiedKey key, OperatorKey());
  return SaveCredentials(
      operator_dir_, {authority_.ca.chain, key, ReplaceHost(address, local)});
}

absl::StatusOr<CertifiedKey> AccessControl::OperatorKey() {
  if (const auto kept = LoadCredentials(operator_dir_); kept.ok()) {
    const absl::StatusOr<CertificateInfo> caller =
        Identify(kept->identity.chain);
    if (caller.ok() && Authorise(*caller, "Invite").ok()) return kept->identity;
  }
  ASSIGN_OR_RETURN(
      CertifiedKey key,
      IssueKey(&authority_.ca, {.name = kLocalOperator,
                                .role = "operator",
                                .not_before = now() - kBackdate,
                                .not_after = authority_.ca_expires}));
  ASSIGN_OR_RETURN(const CertificateInfo issued, InspectKey(key));
  MutexLock lock(&change_mu_);
  Registry changed = *registry();
  changed.identities[kLocalOperator] = IdentityOf(issued);
  RETURN_IF_ERROR(Commit(changed));
  return key;
}

absl::StatusOr<CertificateInfo> AccessControl::Identify(
    const std::string& certificate) {
  if (certificate.empty()) {
    return absl::PermissionDeniedError(
        "this call needs a client certificate; enrol with a token from "
        "`dilococtl invite`");
  }
  {
    MutexLock lock(&mu_);
    if (const auto found = verified_.find(certificate);
        found != verified_.end())
      return found->second;
  }
  const absl::Status trusted =
      VerifyChain(certificate, authority_.ca.chain, CertificateUse::kClient)
          .status();
  if (!trusted.ok()) {
    return absl::PermissionDeniedError(absl::StrCat(
        "the certificate is not a client certificate of this run's CA (",
        trusted.message(), ")"));
  }
  ASSIGN_OR_RETURN(CertificateInfo caller, InspectCertificate(certificate));
  if (!ValidateName("name", caller.name).ok() ||
      RoleNamed(caller.role) == kNoRole) {
    return absl::PermissionDeniedError(
        "the certificate's subject needs a lower-case name as CN, and worker, "
        "operator, viewer or aggregator as OU");
  }
  MutexLock lock(&mu_);
  if (verified_.size() >= kMostCachedCertificates) verified_.clear();
  verified_.emplace(certificate, caller);
  return caller;
}

absl::Status AccessControl::Authorise(const CertificateInfo& caller,
                                      absl::string_view method) {
  if (now() < caller.not_before) {
    return absl::PermissionDeniedError(absl::StrCat(
        "the certificate is valid from ", UtcText(caller.not_before),
        ", but the coordinator's clock says ", UtcText(now())));
  }
  Identity presented = IdentityOf(caller);
  // Another CA dates its certificates by rules of its own.
  if (config_.tls == TlsMode::kAuto)
    presented.issued = absl::ToUnixSeconds(caller.not_before);
  const absl::Status admitted =
      registry()->Check(caller.name, presented, absl::ToUnixSeconds(now()));
  if (absl::IsUnavailable(admitted)) NoteWaiting(caller.name, presented);
  RETURN_IF_ERROR(admitted);
  if ((RuleOf(method).roles & RoleNamed(caller.role)) == 0) {
    return absl::PermissionDeniedError(
        absl::StrCat(caller.name, " has the role ", caller.role,
                     ", which may not call ", method));
  }
  MutexLock lock(&mu_);
  last_call_[caller.name] = clock_->Now();
  Identity& seen = callers_[caller.name];
  if (presented.expires > seen.expires) seen = std::move(presented);
  return absl::OkStatus();
}

void AccessControl::NoteWaiting(const std::string& name,
                                const Identity& presented) {
  // The coordinator replaces its own operator's key, and never confirms it.
  if (name == kLocalOperator && !authority_.ca.key.empty()) return;
  {
    MutexLock lock(&mu_);
    const auto [entry, first] = waiting_.try_emplace(name, presented);
    if (presented.issued > entry->second.issued) entry->second = presented;
    if (!first) return;
  }
  DILOCO_LOG(WARNING) << name << " waits for your confirmation. Unless you "
                      << "revoked or replaced it after a restored backup, or "
                      << "invited it only to a fork, run `dilococtl confirm "
                      << name << "`";
}

absl::Status AccessControl::CheckSecret(const std::string& secret) const {
  // The lookup's timing can reveal only hashes.
  if (registry()->invitations.contains(HashOf(secret))) return absl::OkStatus();
  return absl::PermissionDeniedError(
      "this coordinator does not know the token; ask the operator for a new "
      "one");
}

absl::StatusOr<Invitation> AccessControl::OpenInvitation(
    const std::string& secret) const {
  RETURN_IF_ERROR(CheckSecret(secret));
  Invitation invitation = registry()->invitations.at(HashOf(secret));
  RETURN_IF_ERROR(invitation.CheckOpen(absl::ToUnixSeconds(now())));
  return invitation;
}

absl::StatusOr<JoinToken> AccessControl::Invite(const Invitation& invitation,
                                                std::string address) {
  if (authority_.ca.key.empty()) {
    return absl::FailedPreconditionError(
        "invitations need security.ca_key; without it, issue certificates with "
        "your own CA");
  }
  RETURN_IF_ERROR(ValidateName("name", invitation.name));
  if (invitation.name == kLocalOperator) {
    return absl::InvalidArgumentError(
        "the name operator belongs to STATE/operator; choose another");
  }
  if (RoleNamed(invitation.role) == kNoRole)
    return absl::InvalidArgumentError(
        "--role: expected worker, operator, viewer or aggregator");
  if (invitation.uses < 1 || invitation.uses > kMostTokenUses) {
    return absl::InvalidArgumentError(
        absl::StrCat("--uses: expected 1 to ", kMostTokenUses));
  }
  MutexLock lock(&change_mu_);
  if (address.empty()) address = public_address_;
  if (!HostPortProblem(address).empty() ||
      !CertifiesHost(server().chain, HostOfAddress(address))) {
    return absl::InvalidArgumentError(absl::StrCat(
        "the server's certificate does not cover ", QuoteText(address),
        "; give --address HOST:PORT with one of security.hosts"));
  }
  JoinToken token = {authority_.root, RandomBytes(kTokenSecretBytes),
                     std::move(address)};
  const int64_t seconds = absl::ToUnixSeconds(now());
  if (!invitation.replaces)
    RETURN_IF_ERROR(
        RegistryWithCallers().CheckUnused(invitation.name, seconds));
  Registry changed = *registry();
  for (auto& [hash, earlier] : changed.invitations) {
    if (earlier.name == invitation.name && earlier.IsOpen(seconds))
      earlier.cancelled = true;
  }
  changed.invitations[HashOf(token.secret)] = invitation;
  RETURN_IF_ERROR(Commit(changed));
  return token;
}

absl::StatusOr<std::string> AccessControl::Enrol(
    const std::string& secret, const std::string& signing_request,
    const std::string& member, const std::string& expected) {
  RETURN_IF_ERROR(CheckSecret(secret));
  ASSIGN_OR_RETURN(const std::string public_key,
                   PublicKeyOfRequest(signing_request));
  const Identity wanted = {
      "",
      HashOf(public_key),
      HashOf(secret),
      absl::ToUnixSeconds(now() + config_.certificate_lifetime),
      false,
      absl::ToUnixSeconds(now() - kBackdate)};
  MutexLock lock(&change_mu_);
  const std::shared_ptr<const Registry> before = registry();
  Registry changed = *before;
  ASSIGN_OR_RETURN(const std::string name,
                   changed.Enrol(wanted, member, absl::ToUnixSeconds(now())));
  if (!expected.empty() && name != expected) {
    return absl::InvalidArgumentError(
        absl::StrCat("the token is for \"", name,
                     "\", but the scratch directory belongs to worker \"",
                     Printable(expected),
                     "\": give each worker a scratch directory of its own"));
  }
  // Two workers on one host would otherwise lock each other out. A restarted
  // one succeeds on a later attempt.
  if (changed != *before &&
      before->invitations.at(wanted.invitation).uses > 1 && IsConnected(name)) {
    return absl::UnavailableError(absl::StrCat(
        "the name ", name,
        " is in use; it is free 30 s after its holder has stopped. Workers "
        "that run at once each need their own --name"));
  }
  ASSIGN_OR_RETURN(std::string certificate,
                   Certify(name, changed.identities[name], public_key));
  RETURN_IF_ERROR(Commit(changed));
  if (const auto old = before->identities.find(name);
      old != before->identities.end() && !old->second.revoked &&
      old->second.key != wanted.key) {
    DILOCO_LOG(WARNING) << "a new enrolment has replaced the certificate of "
                        << name
                        << ", so its earlier holder can no longer connect";
  }
  MutexLock calls(&mu_);
  last_call_[name] = clock_->Now();
  return certificate;
}

absl::StatusOr<std::string> AccessControl::Renew(
    const CertificateInfo& caller) {
  MutexLock lock(&change_mu_);
  RETURN_IF_ERROR(Authorise(caller, "Renew"));
  Registry changed = *registry();
  const auto [entry, unknown] =
      changed.identities.try_emplace(caller.name, IdentityOf(caller));
  if (authority_.ca.key.empty() || (unknown && config_.tls == TlsMode::kFiles))
    return "";
  Identity& identity = entry->second;
  // The key differs if the caller has enrolled since the backup that was
  // restored.
  identity.key = HashOf(caller.public_key);
  identity.issued =
      std::max(identity.issued, absl::ToUnixSeconds(caller.not_before));
  // Frequent calls cost no write.
  if (absl::FromUnixSeconds(identity.expires) - now() <
      0.9 * config_.certificate_lifetime) {
    identity.expires =
        absl::ToUnixSeconds(now() + config_.certificate_lifetime);
  }
  std::string certificate;
  if (identity.expires > absl::ToUnixSeconds(caller.not_after)) {
    ASSIGN_OR_RETURN(certificate,
                     Certify(caller.name, identity, caller.public_key));
  }
  RETURN_IF_ERROR(Commit(changed));
  return certificate;
}

absl::StatusOr<std::vector<std::string>> AccessControl::Revoke(
    const std::string& name) {
  RETURN_IF_ERROR(ValidateName("name", name));
  MutexLock lock(&change_mu_);
  Registry all = RegistryWithCallers();
  std::vector<std::string> known =
      all.Revoke(name, absl::ToUnixSeconds(now() - kBackdate));
  // Only the revoked callers are stored. An entry would pin another caller's
  // key, which the operator's own CA may replace.
  Registry changed = *registry();
  changed.invitations = std::move(all.invitations);
  for (const auto& [member, identity] : all.identities) {
    if (identity.revoked) changed.identities[member] = identity;
  }
  // A revocation holds at once, even if a full disk cannot store it.
  const absl::Status stored = Store(changed);
  Publish(changed);
  if (on_revoked_) {
    // The registry may not know the name: see Registry::Check.
    if (std::ranges::count(known, name) == 0) on_revoked_(name);
    std::ranges::for_each(known, on_revoked_);
  }
  RETURN_IF_ERROR(WithContext(
      stored, name + " is barred only until the coordinator restarts, so "
                     "revoke it again once this is mended"));
  if (!known.empty()) return known;
  if (config_.tls == TlsMode::kFiles) return std::vector{name};
  return absl::NotFoundError(absl::StrCat(
      "nobody has enrolled or been invited as ", name,
      "; the name is now barred, but check it with `dilococtl identities`"));
}

absl::StatusOr<std::set<std::string>> AccessControl::Confirm(
    const std::string& name) {
  MutexLock lock(&change_mu_);
  Registry changed = *registry();
  Registry all = RegistryWithCallers();
  std::set<std::string> waited = all.Confirm(name);
  changed.invitations = all.invitations;
  changed.restored = all.restored;
  changed.confirmed_names = all.confirmed_names;
  for (const std::string& member : waited) {
    const auto identity = all.identities.find(member);
    if (identity == all.identities.end()) continue;
    // An entry would pin a key that the operator's own CA may replace.
    if (config_.tls != TlsMode::kFiles || changed.identities.contains(member)) {
      changed.identities[member] = identity->second;
    } else if (changed.restored) {
      changed.confirmed_names.insert(member);
    }
  }
  if (!name.empty() && waited.empty() && !all.identities.contains(name)) {
    return absl::NotFoundError(absl::StrCat(
        "nobody waits as ", name,
        "; whoever enrolled after the backup appears in `dilococtl identities` "
        "once it has called"));
  }
  RETURN_IF_ERROR(Commit(changed));
  return waited;
}

std::shared_ptr<const Registry> AccessControl::registry() const {
  MutexLock lock(&mu_);
  return registry_;
}

Registry AccessControl::RegistryWithCallers() const {
  Registry all = *registry();
  const int64_t seconds = absl::ToUnixSeconds(now());
  MutexLock lock(&mu_);
  for (const auto& [name, seen] : waiting_) {
    if (!absl::IsUnavailable(all.Check(name, seen, seconds))) continue;
    const auto [entry, unknown] = all.identities.try_emplace(name, seen);
    Identity& known = entry->second;
    const bool newer =
        !known.revoked && seen.key != known.key && seen.issued > known.issued;
    if (!unknown && !newer) continue;
    known.key = seen.key;
    known.issued = seen.issued;
    known.expires = seen.expires;
    known.unconfirmed = true;
  }
  for (const auto& [name, seen] : callers_) {
    Identity& known = all.identities.try_emplace(name, seen).first->second;
    // The caller may have renewed or enrolled again since the backup.
    if (seen.key == known.key || seen.issued > known.issued) {
      known.expires = std::max(known.expires, seen.expires);
    }
  }
  return all;
}

absl::Status AccessControl::Commit(const Registry& changed) {
  if (changed == *registry()) return absl::OkStatus();
  RETURN_IF_ERROR(Store(changed));
  Publish(changed);
  return absl::OkStatus();
}

absl::Status AccessControl::Store(const Registry& changed) {
  RETURN_IF_ERROR(WriteRegistry(JoinPath(dir_, kRegistryName), changed));
  const absl::Status copied = copy_ ? copy_() : absl::OkStatus();
  return copied.ok() ? copied : absl::UnavailableError(copied.message());
}

void AccessControl::Publish(const Registry& changed) {
  auto published = std::make_shared<const Registry>(changed);
  MutexLock lock(&mu_);
  registry_.swap(published);
}

absl::StatusOr<std::string> AccessControl::Certify(
    const std::string& name, Identity& identity,
    const std::string& public_key) const {
  if (identity.issued == 0)
    identity.issued = absl::ToUnixSeconds(now() - kBackdate);
  // A renewal keeps the start, so that it cannot outrank a later enrolment.
  return IssueCertificate(
      authority_.ca, public_key,
      {.name = name,
       .role = identity.role,
       .not_before = absl::FromUnixSeconds(identity.issued),
       .not_after = absl::FromUnixSeconds(identity.expires)});
}

bool AccessControl::IsConnected(const std::string& name) const {
  MutexLock lock(&mu_);
  const auto last = last_call_.find(name);
  return last != last_call_.end() &&
         clock_->Now() - last->second < kCountsAsConnected;
}

}  // namespace diloco
