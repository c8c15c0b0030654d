#include "common/hub/hub_listing.h"

#include <algorithm>
#include <nlohmann/json.hpp>

#include "absl/strings/numbers.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "common/base/status_macros.h"
#include "common/security/percent_encoding.h"

namespace diloco {
namespace {

absl::Status NotAListing() {
  return absl::UnavailableError(
      "the reply does not describe a repository; check HF_ENDPOINT and your "
      "proxy");
}

std::string ApiPath(const HubName& name, absl::string_view call) {
  return absl::StrCat("/api/", name.Kind(), "/", name.repo, "/", call, "/",
                      absl::StrReplaceAll(name.revision, {{"/", "%2F"}}));
}

// The query of the next page in a Link header, or empty after the last page.
// The link's host is not used: a mirror may pass on that of the hub.
absl::StatusOr<std::string> NextQuery(const std::string& links) {
  const size_t next =
      std::min(links.find("rel=\"next\""), links.find("rel=next"));
  if (next == std::string::npos) return "";
  const size_t start = links.find('?', links.rfind('<', next));
  const size_t end = links.rfind('>', next);
  if (end == std::string::npos || start > end) return NotAListing();
  return links.substr(start, end - start);
}

}  // namespace

uint64_t ShortHubHash(const std::string& hex) {
  uint64_t bits = 0;
  if (!absl::SimpleHexAtoi(hex.substr(0, 16), &bits)) return 0;
  if (IsCommitHash(hex)) return bits | 1;
  return hex.size() == 64 ? bits & ~uint64_t{1} : 0;
}

bool StaysInside(const std::string& path) {
  const std::vector<absl::string_view> parts = absl::StrSplit(path, '/');
  return std::ranges::none_of(parts, [](absl::string_view part) {
    // The system ends a path at a NUL, so that "..\0a" would be "..".
    return part.empty() || part == "." || part == ".." ||
           part.find('\0') != part.npos;
  });
}

absl::StatusOr<HubListing> ParseRevisionReply(const std::string& body) {
  HubListing listing;
  try {
    const auto json = nlohmann::json::parse(body);
    listing.commit = json.at("sha").get<std::string>();
    // The hub omits the files of a very large repository.
    for (const auto& file : json.value("siblings", nlohmann::json::array())) {
      listing.files.insert(file.at("rfilename").get<std::string>());
    }
  } catch (const nlohmann::json::exception&) {
    return NotAListing();
  }
  if (!IsCommitHash(listing.commit)) return NotAListing();
  return listing;
}

absl::StatusOr<HubTreePage> ParseTreeReply(const std::string& body,
                                           const std::string& links) {
  HubTreePage page;
  try {
    for (const auto& entry : nlohmann::json::parse(body)) {
      if (entry.at("type") != "file") continue;
      const auto path = entry.at("path").get<std::string>();
      if (!StaysInside(path)) return NotAListing();
      const auto& hashed = entry.contains("lfs") && entry["lfs"].is_object()
                               ? entry["lfs"]
                               : entry;
      const bool has_hash = hashed.contains("oid") && hashed["oid"].is_string();
      page.files[path] = {entry.value("size", uint64_t{0}),
                          has_hash ? ShortHubHash(hashed["oid"]) : 0};
    }
  } catch (const nlohmann::json::exception&) {
    return NotAListing();
  }
  ASSIGN_OR_RETURN(page.next_query, NextQuery(links));
  return page;
}

absl::StatusOr<HubListing> ListRevision(const HubName& name,
                                        HubPatience patience) {
  ASSIGN_OR_RETURN(const HubPage page,
                   HubGetPage(ApiPath(name, "revision"), patience));
  return ParseRevisionReply(page.body);
}

absl::StatusOr<HubFileInfos> ListTree(const HubName& pinned,
                                      const std::string& directory) {
  const std::string path =
      JoinPath(ApiPath(pinned, "tree"), PercentEncodePath(directory));
  HubFileInfos files;
  std::set<std::string> asked;
  for (std::string query = "?recursive=true"; !query.empty();) {
    if (!asked.insert(query).second) return NotAListing();
    ASSIGN_OR_RETURN(HubPage reply, HubGetPage(path + query));
    ASSIGN_OR_RETURN(const HubTreePage page,
                     ParseTreeReply(reply.body, reply.headers["link"]));
    files.insert(page.files.begin(), page.files.end());
    query = page.next_query;
  }
  return files;
}

}  // namespace diloco
