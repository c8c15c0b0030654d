#include "common/base/page_buffer.h"

#include <sys/mman.h>

#include <new>

namespace diloco {

PageBuffer::PageBuffer(size_t elements) {
  if (elements == 0) return;
  const size_t bytes = elements * sizeof(float);
  void* pages = mmap(nullptr, bytes, PROT_READ | PROT_WRITE,
                     MAP_PRIVATE | MAP_ANONYMOUS, -1, 0);
  if (pages == MAP_FAILED) throw std::bad_alloc();
  if (bytes >= (2 << 20)) madvise(pages, bytes, MADV_HUGEPAGE);
  values_ = {static_cast<float*>(pages), elements};
}

PageBuffer::~PageBuffer() {
  if (!empty()) munmap(data(), size() * sizeof(float));
}

}  // namespace diloco
