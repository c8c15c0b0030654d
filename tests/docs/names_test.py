"""The manual names every environment variable that users may set, and every health finding."""

import re
import unittest

from links_test import ROOT

# Our own programs set these for their children.
INTERNAL = {
    "DILOCO_SFT_LAUNCHED",
    "DILOCO_BRIDGE_DEBUG",
    "DILOCO_CPU_SHARERS",
    "DILOCO_LAUNCHER_PID",
    "DILOCO_PULSE_FD",
    "DILOCO_RANK_STORE",
}


def variables(source: str) -> set[str]:
    """Finds quoted and expanded names, and those that OverridesOf derives from flags."""
    names = set(re.findall(r"""(?:["']|\$\{?)(DILOCO_[A-Z0-9_]+)""", source))
    for table in re.findall(r"(?s)KeyFlag \w+\[\] = (.*?\}\});", source):
        flags = re.findall(r'\{"([\w-]+)"', table)
        names |= {"DILOCO_" + flag.upper().replace("-", "_") for flag in flags}
    return names


class Names(unittest.TestCase):
    def test_every_variable(self) -> None:
        used = set()
        for top in ("common", "coordinator", "deploy", "worker"):
            for path in (ROOT / top).rglob("*"):
                if path.is_file() and path.suffix not in (".cmake", ".txt", ".pyc"):
                    used |= variables(path.read_text("utf-8", errors="replace"))
        self.assertLess(INTERNAL | {"DILOCO_MAX_RETRIES", "DILOCO_CONNECT_TIMEOUT"}, used)
        manual = "".join(page.read_text("utf-8") for page in (ROOT / "docs").rglob("*.md"))
        self.assertEqual(used - INTERNAL - set(re.findall(r"\bDILOCO_\w+", manual)), set())

    def test_every_health_finding(self) -> None:
        header = (ROOT / "coordinator/runtime/health.h").read_text()
        (kinds,) = re.findall(r"kNames\[\] = \{([^}]*)", header)
        page = (ROOT / "docs/monitoring.md").read_text("utf-8")
        self.assertCountEqual(re.findall(r"(?m)^\| `(\w+)` ", page), re.findall(r"\w+", kinds))


if __name__ == "__main__":
    unittest.main()
