// Renders the status page as one self-contained HTML document. The coordinator
// serves it live, and dilococtl writes it to a file with the data built in.
#ifndef COORDINATOR_WEB_PAGE_H_
#define COORDINATOR_WEB_PAGE_H_

#include <string>

#include "absl/strings/string_view.h"

namespace diloco {

// Returns the page that polls the coordinator it was loaded from.
std::string StatusPage();

// Returns the page that shows `json`, the result of ReportData().
std::string ReportPage(absl::string_view json);

// Returns the Content-Security-Policy of both. It allows the page's own script
// and style by their hashes, and requests to the page's origin.
const std::string& PageSecurityPolicy();

}  // namespace diloco

#endif  // COORDINATOR_WEB_PAGE_H_
