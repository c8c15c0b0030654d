#include "coordinator/access/registry_file.h"

#include <nlohmann/json.hpp>

#include "absl/strings/str_cat.h"
#include "common/base/json_integer.h"
#include "common/base/status_macros.h"
#include "common/io/file_system.h"
#include "common/security/credentials.h"

namespace diloco {

NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Invitation, name, role, uses, used, expires,
                                   cancelled, replaces, unconfirmed)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Identity, role, key, invitation, expires,
                                   revoked, issued, revoked_until, unconfirmed)
NLOHMANN_DEFINE_TYPE_NON_INTRUSIVE(Registry, invitations, identities, restored,
                                   confirmed_names)

namespace {

constexpr int kRegistryFormat = 1;

// The conversions above take any number, so that -1 uses would be unlimited.
template <typename T>
void CheckIntegers(const nlohmann::json& entries,
                   std::initializer_list<const char*> keys) {
  for (const nlohmann::json& entry : entries) {
    for (const char* key : keys) IntegerOf<T>(entry.at(key));
  }
}

}  // namespace

absl::StatusOr<Registry> ReadRegistry(const std::string& path) {
  ASSIGN_OR_RETURN(const std::string text, ReadFile(FileSystem::Posix(), path));
  try {
    auto json = nlohmann::json::parse(text);
    if (json.at("format") != kRegistryFormat) {
      return absl::FailedPreconditionError(
          path + " has a newer format; update the coordinator");
    }
    // Earlier releases do not write these fields.
    json.emplace("restored", false);
    json.emplace("confirmed_names", nlohmann::json::array());
    for (nlohmann::json& invitation : json.at("invitations")) {
      invitation.emplace("replaces", false);
      invitation.emplace("unconfirmed", false);
    }
    for (nlohmann::json& identity : json.at("identities")) {
      identity.emplace("issued", 0);
      identity.emplace("revoked_until", 0);
      identity.emplace("unconfirmed", false);
    }
    CheckIntegers<int64_t>(json.at("identities"),
                           {"expires", "issued", "revoked_until"});
    CheckIntegers<int64_t>(json.at("invitations"), {"expires"});
    CheckIntegers<uint64_t>(json.at("invitations"), {"uses", "used"});
    return json.get<Registry>();
  } catch (const nlohmann::json::exception& error) {
    return absl::DataLossError(absl::StrCat(path, " is damaged (", error.what(),
                                            "); restore it from a backup"));
  }
}

absl::Status WriteRegistry(const std::string& path, const Registry& registry) {
  nlohmann::json json = registry;
  json["format"] = kRegistryFormat;
  return WritePrivateFile(path, json.dump(1) + "\n");
}

}  // namespace diloco
