"""Checks for other platforms that stop short of a build."""

import re

from support import DEPLOY, ROOT, Case, harness, need_conda, need_debian, sh

SYNTAX = ["-std=c++20", "-fsyntax-only", "-Wall", "-Wextra", "-Werror", f"-I{ROOT}"]
X86 = re.compile(r"__x86_64__|intrin\.h|__builtin_(cpu|ia32)|DILOCO_TARGET_|target(_clones)?\(\"")


class Portability(Case):
    def test_architecture_specific_files_parse_for_aarch64(self):
        sources = [
            p for top in ("common", "coordinator", "worker") for p in ROOT.glob(top + "/**/*.cc")
        ]
        specific = [path for path in sources if X86.search(path.read_text())]
        self.assertIn(ROOT / "worker/train/cpu/simd.cc", specific)
        for path in specific:
            with self.subTest(path):
                sh("aarch64-linux-gnu-g++", *SYNTAX, path)

    def test_tests_with_matchers_parse_with_catch2_3(self):
        includes = [f"-I{ROOT}/tests/support/catch3", f"-isystem{CATCH}/include"]
        for name in ("model/hf_tokenizer", "aggregate/fold_kernel"):
            sh("g++", *SYNTAX, *includes, ROOT / f"tests/unit/{name}_test.cc")

    def test_the_conda_environment_solves(self):
        plan = sh("micromamba", "create", "--dry-run", "-y", "-f", DEPLOY / "conda/environment.yml")
        self.assertRegex(plan, r"\+ libprotobuf +3\.21\.")  # As in Debian 12.


if __name__ == "__main__":
    need_debian("g++-aarch64-linux-gnu")
    CATCH = need_conda("catch2", "catch2=3")
    harness.main()
