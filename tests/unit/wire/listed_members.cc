// The tests wire_list_* compile this file with several lists for one struct.
#include "common/wire/fields.h"

namespace diloco {

struct Listed {
  int first = 0;
  int second = 0;
  int third = 0;
};

#ifndef ENTRIES
#define ENTRIES first, second, third
#endif
DILOCO_FIELDS(Listed, ENTRIES);

}  // namespace diloco
