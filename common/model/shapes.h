// Names the shapes of small models that train from random weights.
#ifndef COMMON_MODEL_SHAPES_H_
#define COMMON_MODEL_SHAPES_H_

#include <cstdint>

#include "absl/strings/string_view.h"

namespace diloco {

struct ModelShape {
  const char* name;
  int64_t layers, hidden, heads, ffn;
};
inline constexpr ModelShape kModelShapes[] = {{"tiny", 4, 128, 4, 344},
                                              {"small", 6, 256, 8, 688}};

// Returns null for any other name.
inline const ModelShape* FindShape(absl::string_view name) {
  for (const ModelShape& shape : kModelShapes) {
    if (name == shape.name) return &shape;
  }
  return nullptr;
}

}  // namespace diloco

#endif  // COMMON_MODEL_SHAPES_H_
