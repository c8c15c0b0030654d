#include "coordinator/web/page.h"

#include "absl/strings/escaping.h"
#include "absl/strings/str_cat.h"
#include "absl/strings/str_replace.h"
#include "common/io/digest.h"

// Defines `symbol` as the text of the file at `path`. ccache recognises the
// directive only with the quote right after it, and then does not cache.
#define DILOCO_EMBED(symbol, path)                          \
  asm(".pushsection .rodata\n" #symbol ":\n.incbin \"" path \
      "\"\n.byte 0\n.popsection");                          \
  extern "C" __attribute__((visibility("hidden")))          \
  const char symbol[] /* NOLINT(bugprone-macro-parentheses) */

DILOCO_EMBED(kPageHtml, DILOCO_ASSETS "page.html");
DILOCO_EMBED(kPageCss, DILOCO_ASSETS "page.css");
DILOCO_EMBED(kDygraphsJs, DILOCO_DYGRAPHS);
DILOCO_EMBED(kFormatJs, DILOCO_ASSETS "format.js");
DILOCO_EMBED(kChartsJs, DILOCO_ASSETS "charts.js");
DILOCO_EMBED(kTimelineJs, DILOCO_ASSETS "timeline.js");
DILOCO_EMBED(kPanelsJs, DILOCO_ASSETS "panels.js");
DILOCO_EMBED(kWorkersJs, DILOCO_ASSETS "workers.js");
DILOCO_EMBED(kMainJs, DILOCO_ASSETS "main.js");

namespace diloco {
namespace {

std::string Script() {
  const absl::string_view library = kDygraphsJs;
  return absl::StrCat(library.substr(0, library.rfind("//# sourceMappingURL")),
                      "\n;(() => {\n'use strict';\n", kFormatJs, kChartsJs,
                      kTimelineJs, kPanelsJs, kWorkersJs, kMainJs, "})();\n");
}

std::string HashSource(absl::string_view text) {
  return absl::StrCat("'sha256-", absl::Base64Escape(Sha256(text).ToBytes()),
                      "'");
}

}  // namespace

const std::string& PageSecurityPolicy() {
  static const auto* const kPolicy = new std::string(
      absl::StrCat("default-src 'none'; script-src ", HashSource(Script()),
                   "; style-src ", HashSource(kPageCss),
                   "; connect-src 'self'; img-src data:; base-uri 'none'; "
                   "form-action 'none'"));
  return *kPolicy;
}

std::string StatusPage() { return ReportPage("null"); }

std::string ReportPage(absl::string_view json) {
  // Without "<", no text in the data can end the element that holds it.
  return absl::StrReplaceAll(
      kPageHtml, {{"{{policy}}", PageSecurityPolicy()},
                  {"{{style}}", kPageCss},
                  {"{{script}}", Script()},
                  {"{{data}}", absl::StrReplaceAll(json, {{"<", "\\u003c"}})}});
}

}  // namespace diloco
