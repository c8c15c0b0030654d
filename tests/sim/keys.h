// The product's access control in a simulated run, with real certificates in a
// temporary directory, and what must hold of it:
//
//   a revoked key is refused, unless the operator has confirmed it after
//     restoring a backup that does not know of the revocation
//   a worker's newest key is admitted, unless it or its name was revoked
//   a new invitation enrols its worker
//
// Either all workers are members of one pool, or each has its own invitation.
#ifndef TESTS_SIM_KEYS_H_
#define TESTS_SIM_KEYS_H_

#include <functional>
#include <map>
#include <memory>
#include <optional>
#include <set>
#include <string>
#include <vector>

#include "coordinator/access/access_control.h"
#include "tests/support/temp_dir.h"

namespace diloco::sim {

class Keys {
 public:
  struct Options {
    Clock* clock = nullptr;
    bool pool = false;
    std::function<void(const std::string& what)> broken;
    std::function<void(const std::string& name)> revoked;
  };
  explicit Keys(Options options);

  // Reads the registry again, as each start of the coordinator does.
  void Open();
  // What a worker does when it starts: it renews its certificate or, if that is
  // missing or refused, enrols. False means that it must try again later.
  bool Establish(int worker);
  // The check of each call.
  absl::Status Admit(int worker);

  void Lose(int worker) { held_.erase(worker); }
  // Revokes the worker's name or, with `whole_pool`, its pool if it has one.
  void Revoke(int worker, bool whole_pool);
  void BackUp(size_t backup);
  // Restores as the product does, and then confirms every key. Returns whether
  // that lets a revoked key back in.
  bool Restore(size_t backup);

  uint64_t enrolments() const { return keys_.size(); }

 private:
  // Certificates are backdated, and virtual time starts in 1970.
  class ShiftedClock final : public Clock {
   public:
    explicit ShiftedClock(Clock* clock) : clock_(clock) {}
    Instant Now() const override { return clock_->Now(); }
    absl::Time WallTime() const override {
      return clock_->WallTime() + absl::Hours(50 * 365 * 24);
    }

   private:
    Clock* const clock_;
  };
  struct Key {
    int worker = 0;
    CertificateInfo certificate;
  };
  // What the registry must know.
  struct Revoked {
    std::set<size_t> keys;
    std::set<int> names;  // The workers that have not enrolled since.
  };

  void Load();
  bool AdmitsRevokedKey();
  bool MayBeRefused(int worker) const;
  bool Enrol(int worker);
  std::string Invite(int worker);
  void CheckAll();

  const Options options_;
  ShiftedClock clock_;
  TempDir dir_;
  std::unique_ptr<MetricsRegistry> metrics_;
  std::unique_ptr<AccessControl> access_;
  std::vector<Key> keys_;       // Every key ever certified.
  std::map<int, size_t> held_;  // Each worker's index in `keys_`.
  std::string pool_secret_;
  Revoked revoked_;
  std::set<size_t> ever_revoked_;
  std::map<size_t, Revoked> backups_;
};

}  // namespace diloco::sim

#endif  // TESTS_SIM_KEYS_H_
