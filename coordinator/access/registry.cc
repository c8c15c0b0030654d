#include "coordinator/access/registry.h"

#include <algorithm>

#include "absl/strings/str_cat.h"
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
  return absl::OkStatus();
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
  if (now <= expires) return absl::OkStatus();
  return NeedsInvitation("the certificate of ", name, " expired at ",
                         UtcText(absl::FromUnixSeconds(expires)));
}

}  // namespace diloco
