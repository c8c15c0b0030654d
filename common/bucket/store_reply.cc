#include "common/bucket/store_reply.h"

#include <pugixml.hpp>
#include <utility>

#include "absl/strings/ascii.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "common/base/utf8.h"

namespace diloco {
namespace {

constexpr absl::Duration kNotableSkew = absl::Minutes(5);

// Holds a parsed reply. Of a malformed one, it keeps what precedes the error.
class XmlReply {
 public:
  explicit XmlReply(absl::string_view xml)
      : result_(document_.load_buffer(
            xml.data(), xml.size(), pugi::parse_default | pugi::parse_ws_pcdata,
            pugi::encoding_utf8)) {}

  bool IsWhole(const char* root) const {
    return result_.status == pugi::status_ok && !document_.child(root).empty();
  }

  std::vector<std::string> Texts(absl::string_view name) const {
    const std::string query = absl::StrCat("descendant::", name);
    std::vector<std::string> texts;
    for (const pugi::xpath_node& found :
         document_.select_nodes(query.c_str())) {
      std::string& text = texts.emplace_back();
      // Each CDATA section is a child of its own.
      for (const pugi::xml_node& part : found.node().children())
        text += part.value();
    }
    return texts;
  }

  std::string FirstText(absl::string_view name) const {
    std::vector<std::string> texts = Texts(name);
    return texts.empty() ? "" : std::move(texts[0]);
  }

 private:
  pugi::xml_document document_;
  const pugi::xml_parse_result result_;
};

class RefusalReader {
 public:
  RefusalReader(const StoreRefusal& refusal, const XmlReply& body)
      : refusal_(refusal),
        http_(refusal.http_status),
        code_(Printable(body.FirstText("Code").substr(0, 64))),
        message_(absl::AsciiStrToLower(body.FirstText("Message"))) {}

  absl::Status Status() const {
    using Code = absl::StatusCode;
    if (http_ == 412) return absl::AlreadyExistsError(Answer());
    if (http_ == 404 && code_ == "NoSuchKey")
      return absl::NotFoundError("the object is missing");
    if (IsFull()) {
      // For a reader, RESOURCE_EXHAUSTED means that its own disk is full.
      return With(
          refusal_.of_write ? Code::kResourceExhausted : Code::kUnavailable,
          "the bucket is full or over its quota of bytes or objects; raise the "
          "quota, or delete old versions of the model with dilococtl prune");
    }
    // 409 is a race of two creators.
    if (http_ == 408 || http_ == 409 || http_ == 429 ||
        (http_ >= 500 && http_ != 501) || code_ == "RequestTimeout" ||
        code_ == "BadDigest") {
      return absl::UnavailableError(Answer());
    }
    // A reverse proxy answers so while it has no route to the store.
    if (http_ == 404 && code_.empty())
      return With(Code::kUnavailable, Advice());
    // AWS refuses an expired session token with 400.
    const bool denied = http_ == 401 || http_ == 403 || CodeHas("Token");
    return With(denied ? Code::kPermissionDenied : Code::kFailedPrecondition,
                Advice());
  }

 private:
  bool CodeHas(absl::string_view part) const {
    return absl::StrContains(code_, part);
  }
  bool Says(absl::string_view words) const {
    return absl::StrContains(message_, words);
  }
  std::string Answer() const {
    return absl::StrCat("the store answered HTTP ", http_,
                        code_.empty() ? "" : " ", code_);
  }
  absl::Status With(absl::StatusCode code, absl::string_view advice) const {
    return {code, absl::StrCat(Answer(), "; ", advice)};
  }

  // With 429 and 503, a quota is one of requests.
  bool IsFull() const {
    // CoreWeave suspends the writes of an account that is over its quota.
    if (http_ == 405 && Says("suspended")) return true;
    return http_ == 507 || (http_ != 429 && http_ != 503 &&
                            (CodeHas("Quota") || CodeHas("StorageFull") ||
                             Says("quota exceeded") || Says("cap exceeded")));
  }

  std::string Advice() const {
    if (http_ == 413 || code_ == "EntityTooLarge") {
      return "the store or a proxy in front of it limits the size of a "
             "request; allow at least 128 MiB (client_max_body_size in nginx)";
    }
    if (http_ == 501 || code_ == "NotImplemented") {
      return "the store lacks a feature that a run needs, probably "
             "conditional writes (If-None-Match); use another store";
    }
    if (code_ == "MissingContentMD5" || Says("object lock")) {
      return "a run deletes and replaces objects all the time; use a bucket "
             "without a default retention of Object Lock";
    }
    if (code_ == "NoSuchBucket") {
      return "create the bucket, or correct store.url or store.addressing";
    }
    if (CodeHas("PathStyle") || CodeHas("VirtualHost") ||
        code_ == "SecondLevelDomainForbidden") {
      return "the store wants the bucket in the host name; set "
             "store.addressing to virtual";
    }
    // A denial may quote the bucket's name, which may contain any word.
    if (http_ < 400 || (code_ != "AccessDenied" && Says("region"))) {
      return absl::StrCat("correct store.region and store.endpoint",
                          refusal_.region.empty() ? "" : "; the bucket is in ",
                          Printable(refusal_.region.substr(0, 64)));
    }
    if (code_.empty()) {
      return "the reply has no S3 error code, so it is probably a proxy's; "
             "check store.endpoint and what stands in front of the store";
    }
    return AdviceOnAccess();
  }

  std::string AdviceOnAccess() const {
    if (code_ == "InvalidAccessKeyId")
      return "the store does not know the coordinator's access key";
    if (code_ == "SignatureDoesNotMatch") {
      return "check the secret of the coordinator's access key, and that no "
             "proxy rewrites the Host header or the path";
    }
    if (CodeHas("Token")) {
      return "the coordinator's session token has expired or is invalid; "
             "renew it through store.credentials or credential_process";
    }
    if (refusal_.skew > kNotableSkew) {
      return absl::StrCat("this machine's clock differs from the store's by ",
                          absl::ToInt64Minutes(refusal_.skew),
                          " minutes; the coordinator's must be right");
    }
    if (code_ == "RequestTimeTooSkewed" || CodeHas("Expired") ||
        Says("expired") || Says("not valid yet") || Says("not yet valid")) {
      return "the URL has expired or is not valid yet; if this lasts, correct "
             "the coordinator's clock";
    }
    if (CodeHas("KMS") || Says("kms:") || Says("encryption")) {
      return "use the bucket's default encryption instead of a policy that "
             "demands encryption headers, and allow kms:GenerateDataKey and "
             "kms:Decrypt for a KMS key";
    }
    if (Says("explicit deny")) {
      return "a policy denies the request; it must allow presigned URLs from "
             "every site, and writes without encryption headers or conditions";
    }
    if (http_ == 401 || http_ == 403) {
      return "check that the coordinator's access key has the permissions "
             "GetObject, PutObject, DeleteObject and ListBucket";
    }
    return "look this code up in the store's manual";
  }

  const StoreRefusal& refusal_;
  const long http_;
  const std::string code_;
  const std::string message_;  // In lower case.
};

}  // namespace

absl::Status StatusOfRefusal(const StoreRefusal& refusal) {
  return RefusalReader(refusal, XmlReply(refusal.body)).Status();
}

absl::StatusOr<StoreListing> ParseListing(absl::string_view xml,
                                          absl::string_view prefix) {
  const XmlReply reply(xml);
  if (!reply.IsWhole("ListBucketResult")) {
    return absl::FailedPreconditionError(
        "it does not answer as an S3 store; correct store.endpoint or "
        "store.addressing");
  }
  StoreListing listing = {reply.Texts("Key"), ""};
  for (std::string& key : listing.keys) {
    if (!absl::StartsWith(key, prefix)) {
      return absl::FailedPreconditionError(
          "it lists objects outside the run's prefix; check that no proxy "
          "drops the query");
    }
    key.erase(0, prefix.size());
  }
  if (absl::StripAsciiWhitespace(reply.FirstText("IsTruncated")) != "true")
    return listing;
  listing.next = reply.FirstText("NextContinuationToken");
  if (!listing.next.empty()) return listing;
  return absl::FailedPreconditionError(
      "it cuts a listing short without a continuation token; use a store with "
      "ListObjectsV2");
}

std::vector<std::string> XmlTexts(absl::string_view xml,
                                  absl::string_view name) {
  return XmlReply(xml).Texts(name);
}

}  // namespace diloco
