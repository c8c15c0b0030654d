#include "common/bucket/s3_bucket.h"

#include <cstdint>
#include <initializer_list>
#include <string>
#include <utility>

#include "absl/functional/function_ref.h"
#include "absl/status/status.h"
#include "absl/strings/match.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "absl/strings/str_split.h"
#include "absl/strings/string_view.h"
#include "absl/strings/strip.h"
#include "absl/time/time.h"
#include "common/base/clock.h"
#include "common/base/concurrently.h"
#include "common/base/environment.h"
#include "common/base/mutex.h"
#include "common/base/status_macros.h"
#include "common/bucket/http_client.h"
#include "common/bucket/sigv4.h"
#include "common/bucket/store_reply.h"

namespace diloco {
namespace {

constexpr absl::Duration kUrlLifetime = absl::Hours(1);
// A file of temporary keys is replaced before they expire.
constexpr absl::Duration kRereadKeys = absl::Seconds(10);

std::string FirstGiven(std::initializer_list<std::string> values) {
  for (const std::string& value : values) {
    if (!value.empty()) return value;
  }
  return "";
}

class S3Bucket final : public Bucket {
 public:
  S3Bucket(const StoreLocation& location, absl::string_view endpoint,
           AwsKeys keys)
      : name_(absl::StripSuffix(location.url, "/")),
        credentials_(location.credentials),
        region_(FirstGiven({location.region, Env("AWS_REGION"),
                            Env("AWS_DEFAULT_REGION"), "us-east-1"})),
        keys_(std::move(keys)) {
    const std::pair<std::string, std::string> parts = absl::StrSplit(
        absl::StripPrefix(name_, "s3://"), absl::MaxSplits('/', 1));
    const auto& [bucket, prefix] = parts;
    if (!prefix.empty()) prefix_ = prefix + "/";
    // AWS's certificates do not cover a bucket with dots as a host name.
    const bool in_host = endpoint.empty() && !absl::StrContains(bucket, '.');
    if (!in_host) root_ = "/" + bucket;
    origin_ = endpoint.empty()
                  ? absl::StrCat("https://", in_host ? bucket + "." : "", "s3.",
                                 region_, ".amazonaws.com")
                  : std::string(absl::StripSuffix(endpoint, "/"));
    // libcurl leaves these out of the Host header, which is signed.
    origin_ = std::string(absl::StripSuffix(
        origin_, origin_.starts_with("https:") ? ":443" : ":80"));
  }

  std::string name() const override { return name_; }
  UrlClient& client() override { return http_; }

  std::string ReadUrl(const std::string& key) override {
    return Sign({"GET", origin_, PathOf(key)});
  }
  std::string CreateUrl(const std::string& key, uint64_t bytes) override {
    return Sign(
        {"PUT",
         origin_,
         PathOf(key),
         {},
         {{"content-length", absl::StrCat(bytes)}, {"if-none-match", "*"}}});
  }

  absl::Status Overwrite(const std::string& key,
                         absl::string_view bytes) override {
    return http_.Send({"PUT", Sign({"PUT", origin_, PathOf(key)}), bytes})
        .status();
  }

  absl::Status ForEachPage(
      const std::string& prefix, const std::string& after,
      absl::FunctionRef<absl::Status(const Page&)> visit) override {
    UnsignedRequest request = {
        "GET",
        origin_,
        BucketPath(),
        {{"list-type", "2"}, {"prefix", prefix_ + prefix}}};
    if (!after.empty()) request.query["start-after"] = prefix_ + after;
    while (true) {
      ASSIGN_OR_RETURN(const std::string xml,
                       http_.Send({.url = Sign(request)}));
      const absl::StatusOr<StoreListing> page = ParseListing(xml, prefix_);
      RETURN_IF_ERROR(WithContext(page.status(), origin_));
      RETURN_IF_ERROR(visit(page->keys));
      if (page->next.empty()) return absl::OkStatus();
      request.query["continuation-token"] = page->next;
    }
  }

  absl::Status Remove(const Page& keys) override {
    if (keys.empty()) return absl::OkStatus();
    std::string body = "<Delete><Quiet>true</Quiet>";
    for (const std::string& key : keys) {
      absl::StrAppend(&body, "<Object><Key>", prefix_,
                      absl::StrReplaceAll(key, {{"&", "&amp;"}, {"<", "&lt;"}}),
                      "</Key></Object>");
    }
    body += "</Delete>";
    const std::string md5 = ContentMd5(body);
    const absl::StatusOr<std::string> xml =
        http_.Send({"POST",
                    Sign({"POST",
                          origin_,
                          BucketPath(),
                          {{"delete", ""}},
                          {{"content-md5", md5}}}),
                    body,
                    {"Content-MD5: " + md5}});
    if (absl::IsUnavailable(xml.status()) ||
        (xml.ok() && XmlTexts(*xml, "Code").empty()))
      return xml.status();
    // Single keys may fail, and not every store takes a presigned POST.

    return Concurrently(
        Threads::Real(), keys.size(), kParallelObjects, [&](size_t i) {
          const absl::Status status =
              http_.Send({"DELETE", Sign({"DELETE", origin_, PathOf(keys[i])})})
                  .status();
          return absl::IsNotFound(status) ? absl::OkStatus() : status;
        });
  }

 private:
  std::string BucketPath() const { return root_.empty() ? "/" : root_; }
  std::string PathOf(const std::string& key) const {
    return absl::StrCat(root_, "/", prefix_, key);
  }

  AwsKeys Keys() {
    MutexLock lock(&mu_);
    if (const Instant now = Clock::Real()->Now();
        now - read_at_ > kRereadKeys) {
      // The file may be half written.
      keys_ = LoadAwsKeys(credentials_).value_or(keys_);
      read_at_ = now;
    }
    return keys_;
  }

  std::string Sign(UnsignedRequest request) {
    return Presign(std::move(request), Keys(), region_,
                   Clock::Real()->WallTime(), kUrlLifetime);
  }

  const std::string name_, credentials_, region_;
  std::string origin_, root_, prefix_;
  HttpClient http_;
  Mutex mu_;
  AwsKeys keys_ ABSL_GUARDED_BY(mu_);
  Instant read_at_ ABSL_GUARDED_BY(mu_) = Clock::Real()->Now();
};

}  // namespace

absl::StatusOr<std::unique_ptr<Bucket>> OpenS3Bucket(
    const StoreLocation& location) {
  const std::string endpoint = FirstGiven(
      {location.endpoint, Env("AWS_ENDPOINT_URL_S3"), Env("AWS_ENDPOINT_URL")});
  if (!endpoint.empty() && !EndpointProblem(endpoint).empty()) {
    return absl::FailedPreconditionError("the endpoint in AWS_ENDPOINT_URL: " +
                                         EndpointProblem(endpoint));
  }
  ASSIGN_OR_RETURN(AwsKeys keys, LoadAwsKeys(location.credentials));
  return std::make_unique<S3Bucket>(location, endpoint, std::move(keys));
}

}  // namespace diloco
