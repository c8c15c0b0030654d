// What the store's errors and listings are taken to mean.

#include "common/bucket/store_reply.h"

#include <random>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "tests/support/catch.h"

namespace diloco {
namespace {

std::string ErrorXml(const std::string& code, const std::string& message) {
  return code.empty() ? "<html>" + message + "</html>"
                      : absl::StrCat("<Error><Code>", code, "</Code><Message>",
                                     message, "</Message></Error>");
}

TEST_CASE("the advice follows the store's error code") {
  using enum absl::StatusCode;
  const struct {
    long http;
    const char *code, *message;
    absl::StatusCode status;
    const char* advice;
  } cases[] = {
      {400, "XMinioAdminBucketQuotaExceeded", "", kResourceExhausted, "quota"},
      {507, "XMinioStorageFull", "", kResourceExhausted, "full"},
      {403, "QuotaExceeded", "", kResourceExhausted, "quota"},
      {429, "QuotaExceeded", "", kUnavailable, "429"},
      {413, "", "too large", kFailedPrecondition, "size"},
      {400, "EntityTooLarge", "", kFailedPrecondition, "size"},
      {404, "", "page not found", kUnavailable, "proxy"},
      {403, "", "forbidden", kPermissionDenied, "proxy"},
      {404, "NoSuchKey", "", kNotFound, "missing"},
      {404, "NoSuchBucket", "", kFailedPrecondition, "create the bucket"},
      {403, "SignatureDoesNotMatch", "", kPermissionDenied, "Host"},
      {501, "NotImplemented", "", kFailedPrecondition, "conditional"},
      {400, "ExpiredToken", "", kPermissionDenied, "session token"},
      {403, "AccessDenied", "Request has expired", kPermissionDenied, "clock"},
      {403, "AccessDenied", "no kms:Decrypt", kPermissionDenied, "KMS"},
      {403, "AccessDenied", "an explicit deny", kPermissionDenied, "policy"},
      {403, "AccessDenied", "on s3:::quota-region", kPermissionDenied,
       "permissions"},
      {400, "InvalidRequest", "with Object Lock", kFailedPrecondition, "Lock"},
      {301, "PermanentRedirect", "", kFailedPrecondition, "store.region"},
  };
  for (const auto& one : cases) {
    const absl::Status status =
        StatusOfRefusal({one.http, ErrorXml(one.code, one.message), true});
    INFO(status.ToString());
    CHECK(status.code() == one.status);
    CHECK_THAT(status.ToString(), Catch::Contains(one.advice));
    if (one.status != kPermissionDenied)
      CHECK_THAT(status.ToString(), !Catch::Contains("access key"));
  }
  // A reader would take RESOURCE_EXHAUSTED for its own disk.
  CHECK(absl::IsUnavailable(
      StatusOfRefusal({403, ErrorXml("QuotaExceeded", ""), false})));
}

TEST_CASE("only NoSuchKey means a missing object, and no message is quoted") {
  std::mt19937 random(1);
  for (int i = 0; i < 2000; ++i) {
    const long http =
        i % 2 == 0 ? 404 : 300 + static_cast<long>(random() % 300);
    const std::string code = std::vector<std::string>{
        "", "NoSuchKey", "NoSuchBucket", "NotFound", "x\n\x1b"}[random() % 5];
    const absl::Status status = StatusOfRefusal(
        {http, ErrorXml(code, "NoSuchKey hidden"), random() % 2 == 0});
    REQUIRE(!status.ok());
    REQUIRE(absl::IsNotFound(status) == (http == 404 && code == "NoSuchKey"));
    REQUIRE(status.message().find("hidden") == std::string::npos);
    REQUIRE(status.message().find_first_of("\n\x1b") == std::string::npos);
  }
}

TEST_CASE("a listing comes back whole, or is refused") {
  std::mt19937 random(2);
  for (int i = 0; i < 300; ++i) {
    std::vector<std::string> keys(random() % 5);
    std::string xml = "<ListBucketResult><KeyCount>1</KeyCount>";
    for (std::string& key : keys) {
      for (size_t n = random() % 9; n > 0; --n) key += "a/&<>;lt"[random() % 8];
      absl::StrAppend(&xml, "<Contents><Key>run/",
                      absl::StrReplaceAll(key, {{"&", "&amp;"}, {"<", "&lt;"}}),
                      "</Key></Contents>");
    }
    const bool more = random() % 2 == 0;
    absl::StrAppend(&xml, "<IsTruncated>", more ? "true" : "false",
                    "</IsTruncated><NextContinuationToken>t"
                    "</NextContinuationToken></ListBucketResult>");
    const StoreListing listing = ParseListing(xml, "run/").value();
    REQUIRE(listing.keys == keys);
    REQUIRE(listing.next == (more ? "t" : ""));
    REQUIRE(!ParseListing(xml.substr(0, random() % xml.size()), "run/").ok());
    REQUIRE(ParseListing(xml, "other/").ok() == keys.empty());
    REQUIRE(ParseListing(absl::StrReplaceAll(xml, {{"NextCont", "X"}}), "run/")
                .ok() == !more);
  }
}

TEST_CASE("a store may write its text in any of XML's forms") {
  const std::string xml =
      "<?xml version='1.0' encoding='UTF-8'?>\n<ListBucketResult xmlns='s3'>"
      "<!-- <Key>run/comment</Key> -->"
      "<Contents><Key><![CDATA[run/a<&amp;]]> b</Key></Contents>"
      "<Contents><Key>run&#47;caf&#xE9;</Key></Contents>"
      "<IsTruncated>true</IsTruncated>"
      "<NextContinuationToken>t&#43;&#x3D;</NextContinuationToken>"
      "</ListBucketResult>\n";
  const StoreListing listing = ParseListing(xml, "run/").value();
  CHECK(listing.keys == std::vector<std::string>{"a<&amp; b", "caf\xC3\xA9"});
  CHECK(listing.next == "t+=");
  CHECK(absl::IsNotFound(
      StatusOfRefusal({404, ErrorXml("<![CDATA[NoSuchKey]]>", ""), false})));
}

TEST_CASE("a listing that lacks a piece in its middle is refused") {
  const std::string xml =
      "<ListBucketResult><Contents><Key>run/a</Contents></ListBucketResult>";
  CHECK(absl::IsFailedPrecondition(ParseListing(xml, "run/").status()));
}

}  // namespace
}  // namespace diloco
