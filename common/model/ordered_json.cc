#include "common/model/ordered_json.h"

#include <unordered_map>
#include <utility>
#include <vector>

namespace diloco {
namespace {

class OrderedTreeBuilder final
    : public nlohmann::json_sax<nlohmann::ordered_json> {
 public:
  using Tree = nlohmann::ordered_json;

  explicit OrderedTreeBuilder(Tree* root) : slot_(root) {}

  bool null() override { return Put(Tree()); }
  bool boolean(bool value) override { return Put(value); }
  bool number_integer(number_integer_t value) override { return Put(value); }
  bool number_unsigned(number_unsigned_t value) override { return Put(value); }
  bool number_float(number_float_t value, const string_t& /*text*/) override {
    return Put(value);
  }
  bool string(string_t& value) override { return Put(value); }
  bool binary(binary_t& /*value*/) override { return false; }
  bool start_object(size_t /*size*/) override { return Open(Tree::object()); }
  bool start_array(size_t /*size*/) override { return Open(Tree::array()); }
  bool end_object() override { return Close(); }
  bool end_array() override { return Close(); }
  bool parse_error(size_t /*position*/, const std::string& /*token*/,
                   const Tree::exception& /*error*/) override {
    return false;
  }

  // A repeated key keeps its first place and takes its last value.
  bool key(string_t& name) override {
    Level& level = open_.back();
    Tree::object_t::Container& members =
        level.value->get_ref<Tree::object_t&>();
    const auto [place, is_new] = level.places.emplace(name, members.size());
    if (is_new) members.emplace_back(name, Tree());
    slot_ = &members[place->second].second;
    return true;
  }

 private:
  struct Level {
    Tree* value = nullptr;
    // This maps each key to its place.
    std::unordered_map<std::string, size_t> places = {};
  };

  bool Put(Tree value) {
    if (!open_.empty() && open_.back().value->is_array())
      slot_ = &open_.back().value->emplace_back();
    *slot_ = std::move(value);
    return true;
  }
  bool Open(Tree empty) {
    Put(std::move(empty));
    open_.push_back({.value = slot_});
    return true;
  }
  bool Close() {
    open_.pop_back();
    return true;
  }

  Tree* slot_;  // It takes the next value, unless that belongs to a list.
  std::vector<Level> open_;
};

}  // namespace

nlohmann::ordered_json ParseOrderedJson(const std::string& text) {
  nlohmann::ordered_json root;
  OrderedTreeBuilder builder(&root);
  if (!nlohmann::ordered_json::sax_parse(text, &builder))
    root = nlohmann::ordered_json(nlohmann::ordered_json::value_t::discarded);
  return root;
}

}  // namespace diloco
