#include "coordinator/access/registry.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_cat.h"
#include "common/base/cause.h"
#include "common/base/ids.h"
#include "common/base/status_macros.h"
#include "common/protocol/worker_name.h"
#include "common/security/certificate.h"

namespace diloco {
namespace {

template <typename... Parts>
absl::Status NeedsInvitation(const Parts&... parts) {
  return absl::PermissionDeniedError(absl::StrCat(
      parts..., "; ask the operator for a new token (dilococtl invite)"));
}

// In `confirmed_names`, this says that the operator has confirmed everyone.
constexpr char kEveryName[] = "*";

absl::Status NeedsConfirmation(const std::string& name) {
  return WithCause(
      Cause::kRecovering,
      absl::UnavailableError(absl::StrCat(
          "the run was restored from a backup, or a fork issued this key, so ",
          name, " waits until the operator runs `dilococtl confirm ", name,
          "`")));
}

// The name or pool that `identity` was invited as. Null if the registry does
// not have its invitation, as after a restore; only its name can then tell the
// pool.
const std::string* InvitedAs(const Registry& registry,
                             const Identity& identity) {
  const auto origin = registry.invitations.find(identity.invitation);
  return origin == registry.invitations.end() ? nullptr : &origin->second.name;
}

// Whether a revocation of `pool` covers a member of unknown origin.
bool BarsMember(const Registry& registry, const std::string& pool,
                const Identity& presented) {
  const auto found = registry.identities.find(pool);
  if (found == registry.identities.end()) return false;
  const Identity& known = found->second;
  if (known.revoked_until == 0) return known.revoked;
  if (presented.issued <= known.revoked_until) return true;
  // A later date counts only if the pool is known to have been invited again.
  return known.revoked &&
         std::ranges::none_of(registry.identities, [&](const auto& entry) {
           const std::string* const origin = InvitedAs(registry, entry.second);
           return !entry.second.revoked && origin != nullptr && *origin == pool;
         });
}

}  // namespace

absl::Status Invitation::CheckOpen(int64_t now) const {
  if (cancelled) return NeedsInvitation("the token was revoked");
  if (used >= uses) {
    return NeedsInvitation("the token has already been used",
                           uses > 1 ? absl::StrCat(" ", uses, " times") : "");
  }
  if (now >= expires) {
    return NeedsInvitation("the token expired at ",
                           UtcText(absl::FromUnixSeconds(expires)));
  }
  return unconfirmed ? NeedsConfirmation(name) : absl::OkStatus();
}

absl::Status Registry::CheckUnused(const std::string& name, int64_t now) const {
  const auto in_use = [&name](const char* why, const char* effect) {
    return absl::AlreadyExistsError(absl::StrCat(
        name, why, "; choose another name, or pass --replace, ", effect));
  };
  for (const auto& [member, identity] : identities) {
    if (!identity.IsValid(now)) continue;
    if (member == name) {
      return in_use(" has enrolled already, and may be running",
                    "whose token ends the present holder when it is used");
    }
    const std::string* const origin = InvitedAs(*this, identity);
    if (origin != nullptr && *origin == name) {
      return in_use(" is a pool with members",
                    "which keeps them and withdraws the pool's earlier tokens");
    }
  }
  for (const auto& [hash, invitation] : invitations) {
    if (invitation.name == name && invitation.IsOpen(now))
      return in_use(" has an open invitation", "which withdraws that one");
  }
  return absl::OkStatus();
}

void Registry::AwaitConfirmation() {
  restored = true;
  confirmed_names.clear();
  for (auto& [hash, invitation] : invitations) invitation.unconfirmed = true;
  for (auto& [name, identity] : identities) identity.unconfirmed = true;
}

std::set<std::string> Registry::Confirm(const std::string& name) {
  std::set<std::string> waited;
  for (auto& [member, identity] : identities) {
    // A likeness of names is not enough to confirm a key.
    const std::string* const origin = InvitedAs(*this, identity);
    if (!name.empty() && member != name &&
        (origin == nullptr || *origin != name))
      continue;
    if (std::exchange(identity.unconfirmed, false) && !identity.revoked)
      waited.insert(member);
  }
  for (auto& [hash, invitation] : invitations) {
    if (!name.empty() && invitation.name != name) continue;
    if (!std::exchange(invitation.unconfirmed, false) || invitation.cancelled ||
        invitation.used >= invitation.uses)
      continue;
    // The name's holder may have spent this token after the backup.
    if (invitation.uses == 1 && waited.contains(invitation.name))
      invitation.cancelled = true;
    waited.insert(invitation.name);
  }
  if (name.empty()) {
    restored = false;
    confirmed_names = {kEveryName};
  }
  return waited;
}

absl::StatusOr<std::string> Registry::Enrol(Identity wanted,
                                            const std::string& member,
                                            int64_t now) {
  Invitation& invitation = invitations.at(wanted.invitation);
  if (invitation.cancelled) return invitation.CheckOpen(now);
  for (const auto& [name, known] : identities) {
    if (known.invitation != wanted.invitation || known.key != wanted.key)
      continue;
    // The first reply was lost.
    RETURN_IF_ERROR(Check(name, known, now));
    return name;
  }
  RETURN_IF_ERROR(invitation.CheckOpen(now));
  std::string name = invitation.name;
  if (invitation.uses > 1) {
    name = FitWorkerName(member.starts_with(name + "-") ? member
                                                        : name + "-" + member);
    RETURN_IF_ERROR(ValidateName("the name in the pool", name));
    // A pool may replace only its own members.
    if (const auto taken = identities.find(name); taken != identities.end()) {
      const std::string* const origin = InvitedAs(*this, taken->second);
      const std::string& role = taken->second.role;  // Empty if only revoked.
      if ((origin != nullptr && *origin != invitation.name) ||
          (!role.empty() && role != invitation.role)) {
        return absl::AlreadyExistsError(absl::StrCat(
            "the name ", name, " is taken; choose another with --name"));
      }
    }
  }
  if (const auto site = identities.find(name);
      site != identities.end() && site->second.role == "worker" &&
      invitation.role != "worker" && !site->second.revoked &&
      now <= site->second.expires) {
    return absl::AlreadyExistsError(
        absl::StrCat("the name ", name,
                     " belongs to a site; ask the operator for a token "
                     "with another name"));
  }
  // A pool's member may have taken the name since the invitation.
  if (const auto holder = identities.find(name);
      holder != identities.end() && holder->second.IsValid(now) &&
      invitation.uses == 1 && !invitation.replaces) {
    return absl::AlreadyExistsError(absl::StrCat(
        "the name ", name,
        " is in use; ask the operator for a token with another name, or from "
        "`dilococtl invite --replace`"));
  }
  ++invitation.used;
  wanted.role = invitation.role;
  // The clock may have been set back.
  wanted.issued = std::max(wanted.issued, identities[name].issued);
  wanted.revoked_until = identities[name].revoked_until;
  identities[name] = std::move(wanted);
  return name;
}

std::vector<std::string> Registry::Revoke(const std::string& name,
                                          int64_t issued) {
  std::vector<std::string> known;
  std::vector<std::string> invited_as = {name};
  for (auto& [member, identity] : identities) {
    const std::string* const origin = InvitedAs(*this, identity);
    const bool in_pool =
        origin == nullptr ? member.starts_with(name + "-") : *origin == name;
    if (member != name && !in_pool) continue;
    identity.revoked = true;
    if (!identity.key.empty()) known.push_back(member);
    if (origin != nullptr) invited_as.push_back(*origin);
  }
  // After a restore, only the name may tell the pool.
  const bool origin_unknown = identities[name].invitation.empty();
  for (auto& [hash, invitation] : invitations) {
    const bool its_pool = origin_unknown && invitation.uses > 1 &&
                          name.starts_with(invitation.name + "-");
    if (!its_pool && std::ranges::count(invited_as, invitation.name) == 0)
      continue;
    invitation.cancelled = true;
    if (known.empty()) known.push_back(name);
  }
  Identity& named = identities[name];
  named.revoked = true;
  named.revoked_until = std::max(named.revoked_until, issued);
  return known;
}

absl::Status Registry::Check(const std::string& name, const Identity& presented,
                             int64_t now) const {
  int64_t expires = presented.expires;
  const auto found = identities.find(name);
  // Without a record of its invitation, the name tells the pool.
  if (found == identities.end() || found->second.invitation.empty()) {
    for (size_t dash = name.find('-'); dash != std::string::npos;
         dash = name.find('-', dash + 1)) {
      const std::string pool = name.substr(0, dash);
      if (BarsMember(*this, pool, presented))
        return NeedsInvitation("the pool ", pool, " was revoked");
    }
  }
  if (found != identities.end()) {
    const Identity& known = found->second;
    if (known.revoked)
      return NeedsInvitation("the certificate of ", name, " was revoked");
    const bool newer = known.issued != 0 && presented.issued > known.issued;
    if ((known.key != presented.key && !newer) ||
        known.role != presented.role) {
      return NeedsInvitation(
          "the certificate of ", name,
          " was replaced by a later enrolment under that name");
    }
    // A connection keeps the certificate that it was opened with.
    expires = std::max(expires, known.expires);
  }
  if (now > expires) {
    return NeedsInvitation("the certificate of ", name, " expired at ",
                           UtcText(absl::FromUnixSeconds(expires)));
  }
  // A fork shares the run's own CA. Its sites may move over, but nobody else.
  if (!restored && (presented.issued == 0 || presented.role == "worker" ||
                    confirmed_names.contains(kEveryName)))
    return absl::OkStatus();
  const bool confirmed =
      found == identities.end()
          ? confirmed_names.contains(name)
          : found->second.key == presented.key && !found->second.unconfirmed;
  return confirmed ? absl::OkStatus() : NeedsConfirmation(name);
}

}  // namespace diloco
