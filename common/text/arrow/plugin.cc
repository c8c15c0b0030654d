#include "common/text/arrow/plugin.h"

#include <arrow/memory_pool.h>
#include <arrow/type_traits.h>

#include <stdexcept>

#include "common/text/arrow/column_name.h"
#include "common/text/arrow/columns.h"

namespace diloco {
namespace {

std::string LimitText() { return std::to_string(kMaxDocumentBytes) + " bytes"; }

bool IsText(const arrow::DataType& type) {
  arrow::Type::type id = type.id();
  if (id == arrow::Type::DICTIONARY) {
    id = static_cast<const arrow::DictionaryType&>(type).value_type()->id();
  }
  return id == arrow::Type::NA || arrow::is_base_binary_like(id) ||
         arrow::is_binary_view_like(id);
}

// The type of a list's elements, or null for any other type.
const arrow::DataType* ElementOf(const arrow::DataType& type) {
  const bool list = type.id() == arrow::Type::LIST ||
                    type.id() == arrow::Type::LARGE_LIST ||
                    type.id() == arrow::Type::FIXED_SIZE_LIST;
  return list ? type.field(0)->type().get() : nullptr;
}

// An attention mask may be a list of booleans.
bool IsIdList(const arrow::DataType& type) {
  const arrow::DataType* const element = ElementOf(type);
  return element != nullptr && (arrow::is_integer(element->id()) ||
                                element->id() == arrow::Type::BOOL);
}

bool IsConversation(const arrow::Field& field) {
  const arrow::DataType* const element = ElementOf(*field.type());
  return element != nullptr &&
         (element->id() == arrow::Type::STRUCT || field.name() == "messages" ||
          field.name() == "conversations");
}

struct NamedColumn {
  std::string name;
  std::vector<int> indices;
  const arrow::Field* field;
};

void ListColumns(const arrow::FieldVector& fields, const NamedColumn& parent,
                 std::vector<NamedColumn>& columns) {
  for (size_t i = 0; i < fields.size(); ++i) {
    NamedColumn column = {parent.name + fields[i]->name(), parent.indices,
                          fields[i].get()};
    column.indices.push_back(static_cast<int>(i));
    if (fields[i]->type()->id() == arrow::Type::STRUCT) {
      column.name += ".";
      ListColumns(fields[i]->type()->fields(), column, columns);
    } else {
      columns.push_back(std::move(column));
    }
  }
}

}  // namespace

void Check(const arrow::Status& status) {
  if (status.IsOutOfMemory()) {
    throw std::invalid_argument(
        "not enough memory to decode a page or batch of it (" +
        status.message() + "); a cell may have " + LimitText() +
        ", and long rows need small batches, such as write_batch_size=1 in "
        "pyarrow");
  }
  if (!status.ok()) throw std::runtime_error(status.message());
}

void ThrowTooLong(int64_t row) {
  throw std::invalid_argument("a document longer than " + LimitText() +
                              " at or after row " + std::to_string(row));
}

double Share(int64_t part, int64_t whole) {
  return part < whole ? static_cast<double>(part) / static_cast<double>(whole)
                      : 1;
}

std::optional<size_t> ChooseName(const std::vector<std::string>& names,
                                 const std::string& wanted) {
  const std::vector<size_t> matches = MatchingNames(names, wanted);
  if (matches.empty()) return std::nullopt;
  if (matches.size() == 1) return matches[0];
  const std::string& first = names[matches[0]];
  const std::string& second = names[matches[1]];
  throw std::invalid_argument(
      "more than one column \"" + wanted + "\"" +
      (first == second
           ? ""
           : "; choose \"" + first + "\" or \"" + second + "\" with --field"));
}

ColumnPlace FindColumn(const arrow::Schema& schema, const std::string& name) {
  std::vector<NamedColumn> columns;
  ListColumns(schema.fields(), {}, columns);
  std::vector<std::string> candidates;
  std::string names;
  bool conversations = false;
  for (const NamedColumn& column : columns) {
    const arrow::DataType& type = *column.field->type();
    candidates.push_back(column.name);
    conversations = conversations || IsConversation(*column.field);
    names += (names.empty() ? "" : ", ") + column.name;
    if (IsText(type)) continue;
    names += " (" + (IsIdList(type) ? "token ids" : type.name()) + ")";
  }
  if (const auto index = ChooseName(candidates, name)) {
    const NamedColumn* const found = &columns[*index];
    const arrow::DataType& type = *found->field->type();
    if (IsText(type) || IsIdList(type)) return {found->indices, IsIdList(type)};
    if (IsConversation(*found->field)) {
      throw std::invalid_argument(
          "the column \"" + name +
          "\" holds lists of records, not text: " + kConversationAdvice);
    }
  }
  throw std::invalid_argument(
      "no string column \"" + name +
      "\"; choose one with --field. The columns are: " + names +
      (conversations ? std::string(". Or ") + kConversationAdvice : ""));
}

TableColumn* DilocoOpenColumn(const ColumnRequest& request) {
  // Arrow's default allocator holds on to freed pages for each thread.
  static auto* const pool = new arrow::CappedMemoryPool(
      arrow::system_memory_pool(), request.memory_bytes);
  switch (request.format) {
    case TableFormat::kParquet:
      return OpenParquetColumn(request, pool).release();
    case TableFormat::kCsv:
      return OpenCsvColumn(request, pool).release();
    default:
      return OpenIpcColumn(request, pool).release();
  }
}

}  // namespace diloco
