"""Fails if ctest's JUnit report shows a skip whose reason is not expected.

usage: skips.py REPORT EXPECTED_REASONS
"""

import re
import sys
from pathlib import Path
from xml.etree import ElementTree

# How unittest, our scripts and programs, and Catch2's WARN report a skip.
SKIP = re.compile(r"(?:\bskipped (?=['\"])|^skipped: |: warning:\n +)(.+)", re.MULTILINE)
# All that unittest prints about skips unless it is verbose.
SKIP_COUNT = re.compile(r"^OK \(skipped=\d+", re.MULTILINE)


def unexpected(report: str, expected: str) -> list[str]:
    """Returns "TEST: REASON" for each skip that no line of `expected` matches."""
    patterns = [line for line in expected.splitlines() if line and not line.startswith("#")]
    found = []
    for test in ElementTree.fromstring(report).iter("testcase"):
        output = test.findtext("system-out", "")
        reasons = SKIP.findall(output)
        if not reasons and (test.get("status") != "run" or SKIP_COUNT.search(output)):
            reasons = ["no reason given"]
        found += [
            f"{test.get('name')}: {reason}"
            for reason in reasons
            if not any(re.search(pattern, reason) for pattern in patterns)
        ]
    return found


def main() -> int:
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    report, expected = map(Path, sys.argv[1:])
    found = unexpected(report.read_text(), expected.read_text())
    for skip in found:
        print(f"unexpected skip in {skip} (see {expected})")
    return 1 if found else 0


if __name__ == "__main__":
    sys.exit(main())
