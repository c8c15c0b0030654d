// Converts between a plain struct and its protobuf message. One list of the
// struct's members serves both directions:
//
//   DILOCO_FIELDS(RoundOpened, fragment, round, (deadline, AS, deadline_ms));
//   ToWire(opened, &message);
//   RETURN_IF_ERROR(FromWire(message, &opened));
//
// A list must name every member once, or it does not compile. It stands in
// namespace diloco, and its struct must not inherit members. An entry is one
// of:
//
//   member                    The message has a field of the same name.
//   (member, AS, field)       The field has another name.
//   (member, CALLED, "text")  An error in this member begins with the text.
//   (member, FLAT)            Its own members are fields of this same message.
//   (member, APART)           The caller converts it, or it is not sent.
//
// Numbers, strings, durations, vectors and optionals convert by themselves. Any
// other type needs a list, or overloads of ToWire and FromWire in namespace
// diloco. An enum needs the overloads, so that unknown values are refused. An
// overload that adds checks to a list calls DecodeFields.
#ifndef COMMON_WIRE_FIELDS_H_
#define COMMON_WIRE_FIELDS_H_

#include "common/wire/conversions.h"

// NOLINTBEGIN(bugprone-macro-parentheses): the arguments are types and names.
// These expand `F(entry)` for each of up to 64 entries.
#define DILOCO_EACH(F, ...) DILOCO_SCAN(DILOCO_NEXT(F, __VA_ARGS__))
#define DILOCO_NEXT(F, entry, ...) \
  F(entry) __VA_OPT__(DILOCO_AGAIN DILOCO_PARENS(F, __VA_ARGS__))
#define DILOCO_AGAIN() DILOCO_NEXT
#define DILOCO_PARENS ()
#define DILOCO_SCAN(...) DILOCO_4(DILOCO_4(DILOCO_4(DILOCO_4(__VA_ARGS__))))
#define DILOCO_4(...) DILOCO_2(DILOCO_2(DILOCO_2(DILOCO_2(__VA_ARGS__))))
#define DILOCO_2(...) DILOCO_1(DILOCO_1(DILOCO_1(DILOCO_1(__VA_ARGS__))))
#define DILOCO_1(...) __VA_ARGS__

// The macros below expand an entry to `F_KIND(member, argument)`. A bare name
// is its own field: it is not followed by parentheses, so DILOCO_OPEN leaves it
// alone.
#define DILOCO_ENTRY(F, entry) \
  DILOCO_SPLIT(F, DILOCO_OPEN entry, entry, AS, entry)
#define DILOCO_OPEN(...) , __VA_ARGS__
#define DILOCO_SPLIT(...) DILOCO_KIND(__VA_ARGS__)
#define DILOCO_KIND(F, unused, member, KIND, argument, ...) \
  F##_##KIND(member, argument)

#define DILOCO_NAME(entry) DILOCO_PICK(DILOCO_OPEN entry, entry, )
#define DILOCO_PICK(...) DILOCO_SECOND(__VA_ARGS__)
#define DILOCO_SECOND(unused, member, ...) member
#define DILOCO_MORE_NAME(entry) , DILOCO_NAME(entry)
#define DILOCO_NAMES(first, ...) \
  DILOCO_NAME(first) __VA_OPT__(DILOCO_EACH(DILOCO_MORE_NAME, __VA_ARGS__))

#define DILOCO_PUT(entry) DILOCO_ENTRY(DILOCO_PUT, entry)
#define DILOCO_PUT_AS(member, field)                                    \
  if (const auto* present = field_list::IfPresent(from.member)) {       \
    if constexpr (requires { to->mutable_##field(); }) {                \
      ToWire(*present, to->mutable_##field());                          \
      field_list::Repair(*present, *to, #field, to->mutable_##field()); \
    } else {                                                            \
      auto number = to->field();                                        \
      ToWire(*present, &number);                                        \
      to->set_##field(number);                                          \
    }                                                                   \
  }
#define DILOCO_PUT_CALLED(member, text) DILOCO_PUT_AS(member, member)
#define DILOCO_PUT_FLAT(member, unused) ToWire(from.member, to);
#define DILOCO_PUT_APART(member, unused)

#define DILOCO_GET(entry) DILOCO_ENTRY(DILOCO_GET, entry)
#define DILOCO_GET_FIELD(member, field, text)                                 \
  {                                                                           \
    bool set = true;                                                          \
    if constexpr (requires { from.has_##field(); }) set = from.has_##field(); \
    if (auto* target = field_list::Target(from.field(), set, &to->member)) {  \
      const absl::Status status = FromWire(from.field(), target);             \
      if (!status.ok()) return field_list::Called(text, status);              \
    }                                                                         \
  }
#define DILOCO_GET_AS(member, field) DILOCO_GET_FIELD(member, field, "")
#define DILOCO_GET_CALLED(member, text) DILOCO_GET_FIELD(member, member, text)
#define DILOCO_GET_FLAT(member, unused) \
  RETURN_IF_ERROR(FromWire(from, &to->member));
#define DILOCO_GET_APART(member, unused)

#define DILOCO_VISIT(entry) DILOCO_VISIT_NAME(DILOCO_NAME(entry))
#define DILOCO_VISIT_NAME(member) DILOCO_VISIT_MEMBER(member)
#define DILOCO_VISIT_MEMBER(member) visit(#member, of.member);

// Defines EncodeFields and DecodeFields, and ForEachMember for other formats.
// The structured binding fails to compile unless it names every member once.
#define DILOCO_FIELDS(Type, ...)                                              \
  inline void ListsEveryMember(const Type& listed_struct) {                   \
    [[maybe_unused]] const auto& [DILOCO_NAMES(__VA_ARGS__)] = listed_struct; \
  }                                                                           \
  void EncodeFields(const Type& from, auto* to){                              \
      DILOCO_EACH(DILOCO_PUT, __VA_ARGS__)} absl::Status                      \
  DecodeFields(const auto& from, Type* to) {                                  \
    DILOCO_EACH(DILOCO_GET, __VA_ARGS__)                                      \
    return absl::OkStatus();                                                  \
  }                                                                           \
  void ForEachMember(field_list::MaybeConst<Type> auto& of, auto visit) {     \
    DILOCO_EACH(DILOCO_VISIT, __VA_ARGS__)                                    \
  }                                                                           \
  static_assert(true, "a semicolon follows the list")
// NOLINTEND(bugprone-macro-parentheses)

#endif  // COMMON_WIRE_FIELDS_H_
