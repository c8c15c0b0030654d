// What both sides know about pipelined uploads.
#ifndef COMMON_PROTOCOL_PIPELINE_H_
#define COMMON_PROTOCOL_PIPELINE_H_

namespace diloco {

// A worker begins at least this many uploads ahead of the one that it is
// sending, so that its link stays busy while BeginUpload makes its round trip.
inline constexpr int kUploadsAhead = 3;

}  // namespace diloco

#endif  // COMMON_PROTOCOL_PIPELINE_H_
