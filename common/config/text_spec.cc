#include "common/config/text_spec.h"

#include <algorithm>
#include <utility>

#include "absl/strings/str_replace.h"
#include "common/config/field_table.h"
#include "common/data/data_range.h"

namespace diloco {
namespace {

Value OneOf(std::string* target, std::initializer_list<const char*> words) {
  std::vector<std::pair<std::string, std::string>> choices;
  for (const char* word : words) choices.emplace_back(word, word);
  return Choice<std::string>(target, choices);
}

FieldTable TextTable(NamedText& text, const std::string& base) {
  Value path = Path(&text.path, base);
  path.read = [&text, local = path.read](const Node& node) {
    text.path = text.spec.path = node.text;
    return absl::StrContains(node.text, "://") ? "" : local(node);
  };
  TextSpec& spec = text.spec;
  FieldTable table;
  table.Add({"name", Name(&spec.name)});
  table.Add({.path = "path", .value = path, .required = true});
  table.Add({"field", Text(&spec.field, "a field or column")});
  table.Add({"subset", Text(&spec.subset, "a subset of the dataset")});
  table.Add({"split", Text(&spec.split, "a split of the dataset")});
  table.Add({"encoding", Text(&spec.encoding, "an encoding, such as cp1252")});
  table.Add({"documents",
             OneOf(&spec.documents, {"auto", kContinuousText, "paragraphs",
                                     "lines", "files", "json_lines"})});
  table.Add({"separator", Text(&spec.separator, "a token")});
  table.Add({"bos", OneOf(&spec.bos, {"auto", "true", "false"})});
  table.Add({"special_tokens", Bool(&spec.special_tokens)});
  table.Add({"skip_bad", Bool(&spec.skip_bad)});
  return table;
}

std::string ReadNamedText(const Node& node, const std::string& base,
                          NamedText& text) {
  FieldTable table = TextTable(text, base);
  if (node.kind != Node::Kind::kMap)
    return table.Find("path")->value.read(node);
  ConfigErrors errors("");
  table.Read(node, &errors);
  text.sets_special_tokens = table.IsSet("special_tokens");
  return errors.Words();
}

// Leaves out the options that have their defaults.
void PrintNamedText(std::string* out, NamedText text) {
  NamedText unset;
  const FieldTable table = TextTable(text, "."),
                   defaults = TextTable(unset, ".");
  std::vector<std::string> entries;
  for (const Field& field : table.fields()) {
    const std::string value = field.value.print();
    if (value != defaults.Find(field.path)->value.print())
      entries.push_back(absl::StrCat(field.path, ": ", value));
  }
  absl::StrAppend(out, "{", absl::StrJoin(entries, ", "), "}");
}

}  // namespace

Value TextSpecs(std::vector<NamedText>* target, const std::string& base) {
  Value value;
  value.expected =
      "a path, a map with a path and options, or a list of such maps with "
      "names";
  value.read = [target, base](const Node& node) -> std::string {
    const std::vector<Node> items =
        node.kind == Node::Kind::kList ? node.items : std::vector<Node>{node};
    if (items.empty() || items.size() > kMaxSources)
      return absl::StrCat("it must have 1 to ", kMaxSources, " entries");
    std::vector<NamedText> texts;
    for (const Node& item : items) {
      NamedText text;
      if (std::string problem = ReadNamedText(item, base, text);
          !problem.empty())
        return problem;
      for (const NamedText& other : texts) {
        if (other.spec.name == text.spec.name)
          return "each entry needs a name of its own, as in {name: web, path: "
                 "PATH}";
      }
      texts.push_back(std::move(text));
    }
    *target = std::move(texts);
    return "";
  };
  value.print = [target] {
    const std::string all = absl::StrJoin(*target, ", ", PrintNamedText);
    return target->size() == 1 ? all : "[" + all + "]";
  };
  return OrNone(std::move(value), target);
}

std::string WithTextKeys(absl::string_view message) {
  return absl::StrReplaceAll(
      message, {{"--field", "`field`"},
                {"--subset", "`subset`"},
                {"--split", "`split`"},
                {"--encoding", "`encoding`"},
                {"--separator", "`separator`"},
                {"--bos", "`bos`"},
                {"--special-tokens", "`special_tokens: true`"},
                {"--skip-bad", "`skip_bad: true` (--skip-bad)"},
                {"--encoding cp1252", "`encoding: cp1252` (--encoding)"},
                {"--split train", "`split: train` (--split train)"},
                {"--split all", "`split: all` (--split all)"},
                {"--json-lines=false", "`documents: paragraphs`"},
                {"--json-lines", "`documents: json_lines`"},
                {"--document-per-line", "`documents: lines`"},
                {"--document-per-file", "`documents: files`"}});
}

}  // namespace diloco
