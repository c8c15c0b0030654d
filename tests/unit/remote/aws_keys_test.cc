// AWS's files as people write them, and keys that expire.

#include "common/bucket/aws_keys.h"

#include <cstdlib>
#include <random>
#include <string>
#include <vector>

#include "absl/strings/str_cat.h"
#include "common/bucket/aws_config.h"
#include "tests/support/catch.h"
#include "tests/support/temp_dir.h"

namespace diloco {
namespace {

TEST_CASE("keys come from the right profile, however they are written") {
  std::mt19937 random(1);
  const auto any = [&random](const std::vector<std::string>& texts) {
    return texts[random() % texts.size()];
  };
  for (int i = 0; i < 500; ++i) {
    std::string secret = "s";
    for (int n = 0; n < 8; ++n) secret += "aZ9+/=#;:"[random() % 9];
    const std::string end = any({"\n", "\r\n", "\r", " \n\n"});
    const std::string indent = any({"", "  ", "\t"});
    const auto line = [&](const std::string& key, const std::string& value) {
      const std::string quote = any({"", "\"", "'"});
      std::string text = absl::StrCat(indent, key, any({"=", " = ", ": "}));
      absl::StrAppend(&text, quote, value, quote,
                      any({"", "  # lab's", "\t; \"old\""}), end);
      return text;
    };
    std::string text = any({"", "\xEF\xBB\xBF"}) + "[default]" + end;
    text += line("aws_access_key_id", "other");
    text += any({"[lab]", "[ lab ] # ours", "[profile lab]"}) + end;
    text += line(any({"aws_access_key_id", "AWS_ACCESS_KEY_ID"}), "ID");
    text += "# aws_access_key_id = no" + end + line("region", "eu-west-1");
    absl::StrAppend(&text, indent, "s3 =", end, indent, "  region = no", end);
    text += line("aws_secret_access_key", secret) + "[profile lab2]" + end;
    text += line("aws_session_token", "other");
    INFO(text);
    const AwsProfile profile = ParseAwsProfile(text, "lab").value();
    REQUIRE(profile.keys.id == "ID");
    REQUIRE(profile.keys.secret == secret);
    REQUIRE(profile.keys.token.empty());
    REQUIRE(profile.Get("region") == "eu-west-1");
  }
}

TEST_CASE("a damaged key is refused by its line, and is not quoted") {
  const std::string line =
      GENERATE("aws_access_key_id = \"hidden", "aws_access_key_id = hidden two",
               "aws_secret_access_key = \xE2\x80\x9Chidden\xE2\x80\x9D");
  const std::string error =
      ParseAwsProfile("[default]\r\n" + line, "default").status().ToString();
  CHECK_THAT(error, Catch::Contains("line 2") && !Catch::Contains("hidden"));
  CHECK(!ParseAwsProfile("[a]\naws_access_key_id = half", "a").ok());
}

TEST_CASE("the output of a credential_process is checked") {
  const auto parse = [](const std::string& more) {
    return ParseProcessKeys(
        R"({"AccessKeyId": "A", "SecretAccessKey": "hidden")" + more + "}");
  };
  CHECK(parse(R"(, "Version": 1, "Expiration": null)").value().expires ==
        absl::InfiniteFuture());
  for (const std::string time :
       {"1970-01-01T00:01:00Z", "1970-01-01T01:01:00.000+01:00"}) {
    CHECK(parse(R"(, "Version": 1, "Expiration": ")" + time + "\"")
              .value()
              .expires == absl::FromUnixSeconds(60));
  }
  for (const char* bad : {"", R"(, "Version": 2)", R"(, "Version": 1} x)",
                          R"(, "Version": 1, "Expiration": 60)"}) {
    CHECK(absl::IsFailedPrecondition(parse(bad).status()));
    CHECK_THAT(parse(bad).status().ToString(), !Catch::Contains("hidden"));
  }
}

struct KeySourceCase {
  KeySourceCase() {
    for (const char* name :
         {"AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_ACCESS_KEY_ID",
          "AWS_REGION", "AWS_DEFAULT_REGION", "AWS_ENDPOINT_URL",
          "AWS_ENDPOINT_URL_S3", "AWS_USE_FIPS_ENDPOINT",
          "AWS_USE_DUALSTACK_ENDPOINT"}) {
      unsetenv(name);
    }
  }
  ~KeySourceCase() {
    unsetenv("AWS_SHARED_CREDENTIALS_FILE");
    unsetenv("AWS_CONFIG_FILE");
  }

  void Offer(const std::string& id, absl::Duration life) const {
    dir.Write(
        "the keys",
        absl::StrCat(R"({"Version": 1, "AccessKeyId": ")", id,
                     "\",\n\"SecretAccessKey\": \"S\", \"SessionToken\": \"",
                     std::string(5000, 'T'), R"(", "Expiration": ")",
                     absl::FormatTime(clock.WallTime() + life), "\"}"));
  }
  std::string Process() const {
    return "credential_process = echo noise >&2; cat \"" +
           dir.File("the keys") + "\"\n";
  }
  std::string IdAfter(AwsKeySource& source, absl::Duration time) {
    clock.Advance(time);
    status = source.Refresh();
    return source.keys().id;
  }

  TempDir dir;
  ManualClock clock;
  absl::Status status;
};

TEST_CASE_METHOD(KeySourceCase, "a process is run again before keys expire") {
  AwsKeySource source(dir.Write("file", "[default]\n" + Process()), &clock);
  Offer("one", absl::Hours(12));
  CHECK(IdAfter(source, absl::ZeroDuration()) == "one");
  CHECK(source.keys().token == std::string(5000, 'T'));
  Offer("two", absl::Minutes(6));
  CHECK(IdAfter(source, absl::Minutes(4)) == "one");
  CHECK(IdAfter(source, absl::Minutes(1)) == "two");
  dir.Write("the keys", "");
  CHECK(IdAfter(source, absl::Seconds(29)) == "two");
  CHECK(status.ok());
  CHECK(IdAfter(source, absl::Seconds(1)) == "two");
  CHECK(!status.ok());
  Offer("expired", absl::Seconds(1));
  CHECK(IdAfter(source, absl::Seconds(10)) == "two");
  CHECK(absl::IsUnavailable(status));
  Offer("three", absl::Hours(1));
  CHECK(IdAfter(source, absl::Seconds(10)) == "three");
}

TEST_CASE_METHOD(KeySourceCase, "the credentials file precedes the config") {
  setenv("AWS_SHARED_CREDENTIALS_FILE", dir.File("credentials").c_str(), 1);
  setenv("AWS_CONFIG_FILE", dir.File("config").c_str(), 1);
  AwsKeySource source("", &clock);
  CHECK_THAT(source.Refresh().ToString(), Catch::Contains("needs keys"));
  dir.Write("config", "[default]\nrole_arn = arn:aws:iam::1:role/r\n");
  IdAfter(source, absl::Seconds(10));
  CHECK_THAT(status.ToString(), Catch::Contains("export-credentials"));
  dir.Write("config", "[default]\nregion = eu-north-1\n" + Process());
  Offer("process", absl::Hours(1));
  CHECK(IdAfter(source, absl::Seconds(10)) == "process");
  dir.Write("credentials",
            "[default]\naws_access_key_id=file\naws_secret_access_key=S");
  CHECK(IdAfter(source, absl::Seconds(10)) == "file");
  CHECK(ResolveLocation({}).value().location.region == "eu-north-1");
  setenv("AWS_CONFIG_FILE", "/dev/null", 1);
  CHECK(ResolveLocation({}).ok());
}

}  // namespace
}  // namespace diloco
