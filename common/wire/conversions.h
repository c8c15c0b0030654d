// Defines how the lists of fields.h convert one member. Decoding reads a const
// message, fills a value that has its defaults, and stops at the first error.
//
// A duration is whole milliseconds, never negative, or seconds in a field of
// type double. An optional is absent if its field is unset or has no bytes.
// A map or a list of pairs is written as messages with a key and a value.
#ifndef COMMON_WIRE_CONVERSIONS_H_
#define COMMON_WIRE_CONVERSIONS_H_

#include <algorithm>
#include <concepts>
#include <optional>
#include <string>
#include <type_traits>
#include <vector>

#include "absl/status/status.h"
#include "absl/time/time.h"
#include "common/base/status_macros.h"
#include "common/base/utf8.h"

namespace diloco {
namespace field_list {

template <typename T, typename Plain>
concept MaybeConst = std::same_as<std::remove_const_t<T>, Plain>;
template <typename T>
concept Vector = std::same_as<T, std::vector<typename T::value_type>>;
template <typename T>
concept Optional = std::same_as<T, std::optional<typename T::value_type>>;

// Returns the value to encode, or null if the member is absent.
template <typename T>
const auto* IfPresent(const T& member) {
  if constexpr (Optional<T>) {
    return member.has_value() ? &*member : nullptr;
  } else {
    return &member;
  }
}

// Returns the value to decode into, or null if the member stays absent.
template <typename Field, typename T>
auto* Target(const Field& field, bool set, T* member) {
  if constexpr (Optional<T>) {
    if constexpr (std::same_as<Field, std::string>) set = !field.empty();
    return set ? &member->emplace() : nullptr;
  } else {
    return member;
  }
}

inline absl::Status Called(absl::string_view text, const absl::Status& status) {
  return text.empty() ? status : WithContext(status, text);
}

// Protobuf writes a `string` field that is not UTF-8, but never reads it again.
// This puts '?' in place of such bytes, and leaves `bytes` fields alone.
template <typename T, typename Message, typename Field>
void Repair(const T&, const Message& message, const char* name, Field* field) {
  if constexpr (std::same_as<T, std::vector<std::string>>) {
    for (std::string& text : *field) Repair(text, message, name, &text);
  } else if constexpr (std::same_as<T, std::string>) {
    if (!FindInvalidUtf8(*field).has_value()) return;
    const auto* const declared = Message::descriptor()->FindFieldByName(name);
    if (declared->type() != declared->TYPE_STRING) return;
    for (size_t at = 0; at < field->size();) {
      const size_t length = Utf8Length(absl::string_view(*field).substr(at));
      if (length == 0) (*field)[at] = '?';
      at += std::max<size_t>(length, 1);
    }
  }
}

}  // namespace field_list

template <typename T, typename Field>
void ToWire(const T& from, Field* to) {
  if constexpr (std::is_arithmetic_v<T>) {
    static_assert(std::is_integral_v<T> == std::is_integral_v<Field>);
    *to = static_cast<Field>(from);
  } else if constexpr (std::same_as<T, std::string>) {
    *to = from;
  } else if constexpr (std::same_as<T, absl::Duration>) {
    if constexpr (std::same_as<Field, double>) {
      *to = absl::ToDoubleSeconds(from);
    } else {
      *to = std::max<int64_t>(0, absl::ToInt64Milliseconds(from));
    }
  } else if constexpr (field_list::Vector<T> ||
                       requires { typename T::mapped_type; }) {
    for (const auto& item : from) ToWire(item, to->Add());
  } else if constexpr (requires { typename T::second_type; }) {
    to->set_key(from.first);
    to->set_value(from.second);
  } else {
    EncodeFields(from, to);
  }
}

template <typename Field, typename T>
absl::Status FromWire(const Field& from, T* to) {
  if constexpr (std::is_arithmetic_v<T> || std::same_as<T, std::string>) {
    *to = static_cast<T>(from);
  } else if constexpr (std::same_as<T, absl::Duration>) {
    static_assert(std::is_integral_v<Field>, "seconds are only written");
    *to = absl::Milliseconds(from);
  } else if constexpr (field_list::Vector<T>) {
    to->reserve(from.size());
    for (const auto& item : from)
      RETURN_IF_ERROR(FromWire(item, &to->emplace_back()));
  } else {
    return DecodeFields(from, to);
  }
  return absl::OkStatus();
}

}  // namespace diloco

#endif  // COMMON_WIRE_CONVERSIONS_H_
