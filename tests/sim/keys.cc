#include "tests/sim/keys.h"

#include <algorithm>
#include <filesystem>
#include <utility>

#include "absl/strings/str_cat.h"
#include "coordinator/access/registry_file.h"
#include "tests/sim/plan.h"

namespace diloco::sim {
namespace {

// WorkerName gives names in this pool.
constexpr char kPool[] = "worker";

void ReplaceDirectory(const std::string& from, const std::string& to) {
  std::filesystem::remove_all(to);
  std::filesystem::copy(from, to, std::filesystem::copy_options::recursive);
}

}  // namespace

Keys::Keys(Options options)
    : options_(std::move(options)), clock_(options_.clock) {
  Open();
}

void Keys::Open() {
  Load();
  CheckAll();
}

void Keys::Load() {
  access_.reset();
  metrics_ = std::make_unique<MetricsRegistry>();
  SecurityConfig config;
  config.tls = TlsMode::kAuto;
  auto opened =
      AccessControl::Open(config, dir_.File("state"), &clock_, metrics_.get());
  DILOCO_CHECK(opened.ok()) << opened.status().message();
  access_ = *std::move(opened);
  access_->OnRevoked(options_.revoked);
  const absl::Status listens = access_->SetListenAddress("127.0.0.1:7600");
  DILOCO_CHECK(listens.ok()) << listens.message();
}

absl::Status Keys::Admit(int worker) {
  const auto held = held_.find(worker);
  // A late request may outlive its sender's machine.
  if (held == held_.end()) return absl::UnavailableError("no connection");
  return access_->Authorise(keys_[held->second].certificate, "Join");
}

bool Keys::MayBeRefused(int worker) const {
  const auto held = held_.find(worker);
  return revoked_.names.contains(worker) ||
         (held != held_.end() && ever_revoked_.contains(held->second));
}

void Keys::CheckAll() {
  for (const size_t key : revoked_.keys) {
    if (!access_->Authorise(keys_[key].certificate, "Join").ok()) continue;
    options_.broken(absl::StrCat("the revoked key ", key, " of ",
                                 WorkerName(keys_[key].worker),
                                 " is admitted"));
  }
  for (const auto& [worker, key] : held_) {
    const absl::Status admitted = Admit(worker);
    if (admitted.ok() || MayBeRefused(worker)) continue;
    options_.broken(absl::StrCat("the newest key of ", WorkerName(worker),
                                 " is refused: ", admitted.message()));
  }
}

bool Keys::Establish(int worker) {
  const auto held = held_.find(worker);
  const bool established =
      (held != held_.end() &&
       access_->Renew(keys_[held->second].certificate).ok()) ||
      Enrol(worker);
  CheckAll();
  return established;
}

std::string Keys::Invite(int worker) {
  if (options_.pool && access_->OpenInvitation(pool_secret_).ok())
    return pool_secret_;
  const absl::StatusOr<JoinToken> token = access_->Invite(
      {.name = options_.pool ? kPool : WorkerName(worker),
       .role = "worker",
       .uses = options_.pool ? kMostTokenUses : 1,
       .expires = absl::ToUnixSeconds(access_->now() + absl::Hours(24)),
       .replaces = true},
      "");
  DILOCO_CHECK(token.ok()) << token.status().message();
  if (options_.pool) pool_secret_ = token->secret;
  return token->secret;
}

bool Keys::Enrol(int worker) {
  held_.erase(worker);
  const absl::StatusOr<std::string> certificate = access_->Enrol(
      Invite(worker), *MakeSigningRequest(NewPrivateKey()), WorkerName(worker));
  // The name's previous holder called a moment ago.
  if (absl::IsUnavailable(certificate.status())) return false;
  if (!certificate.ok()) {
    options_.broken(absl::StrCat(
        WorkerName(worker), " cannot enrol: ", certificate.status().message()));
    return false;
  }
  held_[worker] = keys_.size();
  keys_.push_back({worker, *access_->Identify(*certificate)});
  revoked_.names.erase(worker);
  return true;
}

void Keys::Revoke(int worker, bool whole_pool) {
  whole_pool &= options_.pool;
  // NOT_FOUND bars the name too.
  access_->Revoke(whole_pool ? kPool : WorkerName(worker)).IgnoreError();
  revoked_.names.insert(worker);
  for (int i = 0; whole_pool && i < kMostWorkers; ++i) revoked_.names.insert(i);
  for (size_t key = 0; key < keys_.size(); ++key) {
    if (!whole_pool && keys_[key].worker != worker) continue;
    revoked_.keys.insert(key);
    ever_revoked_.insert(key);
  }
  CheckAll();
}

void Keys::BackUp(size_t backup) {
  ReplaceDirectory(dir_.File("state"), dir_.File(absl::StrCat(backup)));
  backups_[backup] = revoked_;
}

bool Keys::Restore(size_t backup) {
  const auto put_back = [&] {
    access_.reset();
    ReplaceDirectory(dir_.File(absl::StrCat(backup)), dir_.File("state"));
  };
  put_back();
  const std::string path = dir_.File("state/security/registry.json");
  Registry registry = *ReadRegistry(path);
  registry.AwaitConfirmation();
  const absl::Status written = WriteRegistry(path, registry);
  DILOCO_CHECK(written.ok()) << written.message();
  Load();
  if (AdmitsRevokedKey())
    options_.broken("a restore lets a revoked key back in");
  put_back();
  revoked_ = backups_.at(backup);
  Open();
  return AdmitsRevokedKey();
}

bool Keys::AdmitsRevokedKey() {
  return std::ranges::any_of(ever_revoked_, [this](size_t key) {
    return access_->Authorise(keys_[key].certificate, "Join").ok();
  });
}

}  // namespace diloco::sim
