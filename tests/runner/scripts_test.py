"""A script's verdict holds exactly until a file that the script may read has changed."""

import contextlib
import os
import unittest

import scripts
import verdicts
from catalog import Test
from runner_test import CHECKOUT, PROJECT, TinyProject

SCRIPT = """#!/usr/bin/env python3
'''This mention of docs/unread.md is not a read.'''
import os
os.system("../../note {name}")
if False:
    {code}
"""
CODE = {
    "plain": "print('see docs/unread.md')",
    "guide": "open('docs/guide.md')",
    "importer": "import helper",
    "starter": "os.system('python3 guide_test.py')",
    "computed": "open(f'docs/{os.name}.md')",
    "readme": "open(ROOT / 'README.md')",
    "study": "from lab import train",
    "compiler": "os.system('g++ tests/unit/a_test.cc')",
}
RESUME = "tests/run --resume"
# These files name a page, or a directory called docs, without reading the manual.
HARMLESS = {
    "deploy/conda/setup": {"LICENSE.md"},
    "deploy/prometheus/prometheus.yml": {"docs*"},
    "pyproject.toml": {"README.md"},
    "tests/CMakeLists.txt": {"docs*"},
    "tests/docs/CMakeLists.txt": {"docs*"},
    "tests/e2e/alerts_test.yml": {"docs*"},
    "worker/python/diloco/_export/layout.py": {"docs/python.md"},
    "worker/python/diloco/sft/files.py": {"*.md"},
    "worker/python/diloco/sft/output.py": {"*.md"},
    "worker/python/diloco/sft/rows.py": {"*.md", "README.md"},
    "worker/python/diloco/train/initial.py": {"docs/python.md"},
    "worker/python/diloco/train/trial.py": {"docs/python.md"},
}


class Verdicts(TinyProject):
    def setUp(self):
        super().setUp()
        project = PROJECT
        for name, code in CODE.items():
            path = f"tests/e2e/{name}_test.py"
            self.write(path, SCRIPT.format(name=name, code=code))
            project += f"add_test(NAME {name} COMMAND ${{CMAKE_SOURCE_DIR}}/{path})\n"
        self.write("tests/e2e/helper.py", "import guide_test")
        self.write("tests/experiments/lab.py", "")
        self.write("docs/guide.md", "")
        self.commit("CMakeLists.txt", project)
        self.expect(RESUME, ["unit", *CODE])

    def test_a_commit_repeats_only_the_readers_of_its_file(self):
        # The test `unit` is a shell script, so it may read anything but the manual.
        for name, readers in {
            "docs/guide.md": "guide importer starter computed",
            "docs/unread.md": "computed",
            "README.md": "readme computed",
            "worker/README.md": "computed",
            "tests/e2e/new_test.py": "unit",
            "tests/experiments/results.jsonl": "unit study",
            "tests/unit/a_test.cc": "unit compiler",
            "worker/a.cc": " ".join(["unit", *CODE]),
        }.items():
            with self.subTest(name):
                self.commit(name, "new")
                self.expect(RESUME, readers.split())

    def test_a_script_follows_the_tests_that_it_uses_and_their_new_pages(self):
        users = ["guide", "importer", "starter"]
        script = SCRIPT.format(name="guide", code="open(DOCUMENTS / 'new.md')")
        self.commit("tests/e2e/guide_test.py", script)
        self.expect(RESUME, ["unit", *users])
        self.commit("docs/new.md", "")
        self.expect(RESUME, ["computed", *users])

    def test_a_verdict_belongs_to_the_working_files(self):
        readers = ["guide", "importer", "starter", "computed"]
        self.write("docs/guide.md", "edited")
        self.expect(RESUME, readers)
        self.git("commit", "-am", "edit")
        self.expect(RESUME, [])
        (self.root / "docs/guide.md").unlink()
        self.expect(RESUME, readers)
        self.write("docs/guide.md", "")
        self.expect(RESUME, [])
        (self.root / "docs/guide.md").chmod(0o644)
        self.expect(RESUME, readers)
        self.write("untracked", "")
        self.expect(RESUME, ["unit", *CODE])

    def test_a_commit_of_the_manual_during_a_run_affects_only_its_readers(self):
        git = "git -c user.name=test -c user.email=test@localhost"
        edit = f"echo new >docs/guide.md; {git} commit -am edit; touch build/edited"
        self.write("build/unit.sh", edit)
        for name in ("plain", "guide"):
            self.write(f"build/{name}.sh", "until [ -e build/edited ]; do sleep 0.1; done")
        self.commit("worker/a.cc", "")
        names = ["unit", "plain", "guide"]
        command = f"{RESUME} -R {'|'.join(names)}"
        self.assertIn("during the run: guide\n", self.expect(command, names))
        self.write("docs/guide.md", "")
        self.expect(command, ["guide"])

    def test_an_edit_that_is_undone_during_a_run_leaves_no_pass(self):
        self.commit("worker/a.cc", "")
        self.write("build/plain.sh", "echo new >worker/a.cc; : >worker/a.cc; rm build/plain.sh")
        for _ in range(2):
            self.expect(f"{RESUME} -R plain", ["plain"])

    def test_a_build_from_a_clone_does_not_vouch_for_uncommitted_changes(self):
        command = f"{RESUME} --part source"
        self.write("pyproject.toml", "")
        self.expect(command, ["deploy_source"])
        self.expect(command, [])
        self.commit("pyproject.toml", "")
        self.expect(command, ["deploy_source"])


class Checkout(unittest.TestCase):
    def setUp(self):
        self.enterContext(contextlib.chdir(CHECKOUT))
        if not verdicts.name_of_tree():
            self.skipTest("verdicts need a clone")
        self.names = [name for name in verdicts.working_files() if os.path.isfile(name)]

    def test_only_the_python_files_of_the_tests_name_the_manual(self):
        """A build rule or a shell script that reads a page would leave stale passes behind."""
        elsewhere = ("tests/*.py", "tests/golden", "tests/fixtures/data", "*.cc", "*.h", "*.proto")
        found = {
            f"{name}: {page}"
            for name in self.names
            if not scripts.matches(name, (*scripts.MANUAL, *elsewhere))
            for page in scripts.mentions_of(name).pages
            if not any(page == word or page.endswith(f"/{word}") for word in HARMLESS.get(name, ()))
        }
        advice = "add the tests that run it to READS_EVERYTHING, and the file to HARMLESS"
        self.assertEqual(found, set(), advice)

    def test_the_exemptions_name_existing_files(self):
        self.assertLessEqual({*scripts.NOT_PAGES, *HARMLESS}, set(self.names))

    def test_real_scripts(self):
        for script, read, unread in (
            ("e2e/crash_test", "tests/e2e/harness.py", "README.md"),
            ("e2e/export_test", "coordinator/CMakeLists.txt", "README.md"),
            ("e2e/readme_test", "README.md", "docs/results.md"),
            ("deploy/packages_test", "docs/quickstart.md", "CHANGELOG.md"),
            ("python/package_test", "docs/reference/python.md", "docs/python.md"),
            ("python/sft_test", "docs/fine-tuning.md", "docs/quickstart.md"),
        ):
            with self.subTest(script):
                test = Test("a", "default", ["python3", f"tests/{script}.py"], {})
                inputs = scripts.Scripts(self.names).inputs_of(test)
                self.assertIn(read, inputs)
                self.assertNotIn(unread, inputs)


if __name__ == "__main__":
    unittest.main()
