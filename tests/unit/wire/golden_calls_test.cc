// Pins the name, number and type of each field of every request and reply. A
// golden file has the message's bytes in its first line, and then its text.
#include <google/protobuf/descriptor.h>
#include <google/protobuf/text_format.h>

#include <memory>
#include <string>
#include <utility>

#include "absl/strings/str_cat.h"
#include "absl/strings/str_split.h"
#include "common/base/ids.h"
#include "diloco/v1/access.pb.h"
#include "diloco/v1/admin.pb.h"
#include "diloco/v1/blob.pb.h"
#include "diloco/v1/control.pb.h"
#include "diloco/v1/store.pb.h"
#include "tests/unit/wire/golden_wire.h"

namespace diloco {
namespace {

namespace pb = google::protobuf;

// Returns the text of a message in which no two numbers or strings are equal.
// Of each oneof it sets the last field.
std::string FullText(const pb::Descriptor& type, int& count) {
  using Field = pb::FieldDescriptor;
  std::string text;
  for (int i = 0; i < type.field_count(); ++i) {
    const Field& field = *type.field(i);
    const pb::OneofDescriptor* oneof = field.containing_oneof();
    if (oneof != nullptr && oneof->field(oneof->field_count() - 1) != &field)
      continue;
    std::string value = absl::StrCat(++count);
    if (field.cpp_type() == Field::CPPTYPE_MESSAGE) {
      value = absl::StrCat("{ ", FullText(*field.message_type(), count), "}");
    } else if (field.cpp_type() == Field::CPPTYPE_STRING) {
      value = absl::StrCat("\"s", value, "\"");
    } else if (field.cpp_type() == Field::CPPTYPE_BOOL) {
      value = "true";
    } else if (field.cpp_type() == Field::CPPTYPE_ENUM) {
      const pb::EnumDescriptor& values = *field.enum_type();
      value = std::string(values.value(values.value_count() - 1)->name());
    }
    absl::StrAppend(&text, field.name(), ": ", value, " ");
  }
  return text;
}

std::string HexOfText(const pb::Descriptor* type, const std::string& text) {
  const std::unique_ptr<pb::Message> message(
      pb::MessageFactory::generated_factory()->GetPrototype(type)->New());
  REQUIRE(pb::TextFormat::ParseFromString(text, message.get()));
  return ToHex(message->SerializeAsString());
}

// A golden file keeps the fields that have been reserved since. Parsing its
// text skips them, and so must parsing its bytes.
std::string WithoutReserved(const pb::Descriptor* type,
                            const std::string& hex) {
  const std::unique_ptr<pb::Message> message(
      pb::MessageFactory::generated_factory()->GetPrototype(type)->New());
  REQUIRE(message->ParseFromString(FromHex(hex).value()));
  message->DiscardUnknownFields();
  return ToHex(message->SerializeAsString());
}

void CheckCallMessage(const pb::Descriptor* type) {
  const std::string name = absl::StrCat(type->name());
  INFO(name);
  int count = 0;
  const std::string text = FullText(*type, count);
  const std::pair<std::string, std::string> golden = absl::StrSplit(
      GoldenWire("calls/" + name,
                 absl::StrCat(HexOfText(type, text), "\n", text, "\n")),
      '\n');
  CHECK(HexOfText(type, golden.second) == WithoutReserved(type, golden.first));
}

TEST_CASE("every request and reply has the fields of its golden file") {
  for (const pb::Descriptor* one :
       {v1::JoinRequest::descriptor(), v1::WriteChunk::descriptor(),
        v1::StatusRequest::descriptor(), v1::TakeTaskRequest::descriptor(),
        v1::EnrolRequest::descriptor()}) {
    const pb::FileDescriptor& file = *one->file();
    REQUIRE(file.service_count() > 0);
    for (int s = 0; s < file.service_count(); ++s) {
      for (int m = 0; m < file.service(s)->method_count(); ++m) {
        CheckCallMessage(file.service(s)->method(m)->input_type());
        CheckCallMessage(file.service(s)->method(m)->output_type());
      }
    }
  }
}

}  // namespace
}  // namespace diloco
