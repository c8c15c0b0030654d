"""Messages use the manual's words, not the names of the code (see ARCHITECTURE.md)."""

import re
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
STRING = r'"((?:\\.|[^"\\\n])*)"'
TOKEN = re.compile(rf"//[^\n]*|'(?:\\.|[^'\\\n])'|(?P<text>(?:{STRING}\s*)+)")
# Not within a key, a path or a `quoted` value.
JARGON = re.compile(
    r"(?<![\w./=`-])(theta|fold(s|ed|ing)?|(?<!kernel )images?|spool(s|ed)?|beats?"
    r"|hand(s|ed|ing)? (it |them )?in|(go|goes|going|went) on)(?![\w=-]|\.\w)",
    re.IGNORECASE,
)


def jargon(source):
    """Yields (line, word). A literal of one word is taken for a name."""
    for token in TOKEN.finditer(source):
        text = "".join(re.findall(STRING, token["text"] or "")).replace("\\n", " ")
        if " " in text and (word := JARGON.search(text)):
            yield source.count("\n", 0, token.start()) + 1, word[0]


class Wording(unittest.TestCase):
    def test_jargon_is_found_only_in_messages(self):
        source = '// "the fold"\nf("folded", "set state.image_every");\nf("it goes "\n  "on");'
        self.assertEqual(list(jargon(source)), [(3, "goes on")])

    def test_no_message_has_jargon(self):
        found = [
            f"{path.relative_to(ROOT)}:{line}: {word}"
            for top in ("common", "coordinator", "worker")
            for path in (ROOT / top).rglob("*")
            if path.suffix in (".cc", ".h")
            for line, word in jargon(path.read_text())
        ]
        self.assertEqual(found, [])


if __name__ == "__main__":
    unittest.main()
