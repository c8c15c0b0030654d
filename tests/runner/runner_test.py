"""Runs tests/run in a tiny CMake project whose tests only note that they ran."""

import json
import os
import shutil
import signal
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

CHECKOUT = Path(__file__).resolve().parents[2]
COPIED = (
    "CMakePresets.json .ci/run .gitignore tests/run tests/targets.py tests/offline.cmake "
    "tests/lint/skips.py tests/expected_skips.txt"
).split()
PROJECT = """
cmake_minimum_required(VERSION 4.4)
project(tiny LANGUAGES NONE)
enable_testing()
add_custom_target(compile ALL test ! -e broken)
function(tiny name label)
  add_test(NAME ${name} COMMAND ${CMAKE_SOURCE_DIR}/note ${name}${DILOCO_SANITIZE})
  set_tests_properties(${name} PROPERTIES LABELS ${label} SKIP_RETURN_CODE 77 ${ARGN})
endfunction()
tiny(unit unit ENVIRONMENT A=1 ENVIRONMENT_MODIFICATION B=set:2)
if(DILOCO_SANITIZE STREQUAL thread)
  tiny(unit_core unit)  # It has one thread, so it must never run.
endif()
tiny(feature features)
tiny(sim_seeds long PASS_REGULAR_EXPRESSION "ran\\nsim")
tiny(python_setup long FIXTURES_SETUP packages)
tiny(python_user long FIXTURES_REQUIRED packages)
tiny(deploy_source long)
tiny(deploy_arm long)
tiny(deploy_vm long)
"""
# build/NAME.sh, if it exists, is what the test NAME does besides.
NOTE = """#!/bin/sh
cd "$(dirname "$0")"
echo "$1" >>build/ran
printf 'ran\\n%s\\n' "$1"
[ ! -e "build/$1.sh" ] || . "build/$1.sh"
"""
ALL = (
    "unit unitthread unitaddress,undefined feature sim_seeds python_setup python_user "
    "deploy_source deploy_arm deploy_vm controls fuzz"
).split()


class TinyProject(unittest.TestCase):
    def setUp(self):
        self.root = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="a clone ")))
        shutil.copytree(CHECKOUT / "tests/runner", self.root / "tests/runner")
        for name in COPIED:
            self.write(name, (CHECKOUT / name).read_text())
        for name in ("deploy/setup", "tests/setup"):
            self.write(name, "#!/bin/sh\n")
        for name in ("lint", "controls", "fuzz"):
            self.write(f"tests/{name}/run", f'#!/bin/sh\n[ "$1" = --build-only ] || ./note {name}')
        self.write("note", NOTE)
        self.cache = Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.env = {"PATH": f"{self.root}/path:{os.environ['PATH']}", "XDG_CACHE_HOME": self.cache}
        self.git("init")
        self.commit("CMakeLists.txt", PROJECT)

    def write(self, name, text):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def git(self, *arguments):
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@localhost", *arguments]
        options = {"cwd": self.root, "env": self.env, "stderr": subprocess.DEVNULL, "text": True}
        return subprocess.check_output(command, **options)

    def commit(self, name, text):
        self.write(name, text)
        self.git("add", ".")
        self.git("commit", "-m", name)

    def start(self, command):
        self.write("build/ran", "")
        output = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(
            command.split(), cwd=self.root, env=self.env, start_new_session=True, **output
        )

    def expect(self, command, ran, code=0):
        process = self.start(command)
        output, _ = process.communicate()
        self.assertEqual(process.returncode, code, output)
        self.assertCountEqual((self.root / "build/ran").read_text().split(), ran, output)
        return output


class Runner(TinyProject):
    def test_code_and_packaging_divide_all_between_them(self):
        packaging = {"deploy_source", "deploy_arm", "deploy_vm"}
        self.expect("tests/run --part packaging", packaging)
        self.expect("tests/run --part code", set(ALL) - packaging)
        self.expect("tests/run --all", [])

    def test_fuzzers_and_controls_follow_everything_but_the_documentation(self):
        command = "tests/run --resume --part fuzz --part controls"
        self.expect(command, ["fuzz", "controls"])
        self.commit("docs/images/plot.svg", "")
        self.commit("README.md", "")
        self.expect(command, [])
        self.commit("tests/golden/bytes", "")
        self.expect(command, ["fuzz", "controls"])

    def test_all_repeats_only_what_has_not_passed(self):
        self.write("build/python_user.sh", "exit 1")
        self.write("build/feature.sh", "exit 77")
        self.write("build/sim_seeds.sh", "kill -KILL $$")
        self.expect("tests/run --all", ALL, 1)
        for path in self.root.glob("build/*.sh"):
            path.unlink()
        self.expect("tests/run --all", ["python_setup", "python_user", "feature", "sim_seeds"])
        self.assertRegex(self.expect("tests/run --all", []), r"total +\d+ +12 +0 +0")
        self.expect("tests/run --fresh --all", ALL)

    def test_a_killed_run_keeps_its_verdicts(self):
        self.write("build/feature.sh", "while echo; do sleep 0.1; done; exit 1")
        command = "tests/run --resume --part default --part features"
        with self.start(command) as process:
            next(line for line in process.stdout if "Passed" in line)
            os.killpg(process.pid, signal.SIGKILL)
        self.write("build/feature.sh", "")
        self.expect(command, ["feature"])

    def test_a_killed_or_hanging_test_loses_its_earlier_pass(self):
        self.expect("tests/run -R unit -R feature", ["unit", "feature"])
        self.write("build/unit.sh", "kill -KILL $$")
        self.assertRegex(self.expect("tests/run", ["unit"], 1), r"total +\d+ +0 +0 +1")
        self.write("build/feature.sh", "while echo; do sleep 0.1; done; exit 1")
        with self.start("tests/run -R feature") as process:
            next(line for line in process.stdout if "Start" in line)
            while not (self.root / "build/ran").read_text():
                time.sleep(0.01)
            os.killpg(process.pid, signal.SIGKILL)
        for path in self.root.glob("build/*.sh"):
            path.unlink()
        self.expect("tests/run --resume -R unit|feature", ["unit", "feature"])

    def test_bad_input(self):
        self.assertNotIn("Traceback", self.expect("tests/run -R (", [], 1))
        for command in ("tests/run -R", "tests/run -R (?i)unit"):
            self.assertIn("-R needs", self.expect(command, [], 2))
        self.expect("tests/run", ["unit"])
        (verdict,) = self.cache.glob("diloco/verdicts/*/unit.json")
        for damage in (b"\xff\xfe", b"[]", b'{"result": "passed"}'):
            verdict.write_bytes(damage)
            self.expect("tests/run --resume", ["unit"])

    def test_a_pass_counts_only_for_the_same_sources_and_settings(self):
        self.write("note", NOTE + "\n")
        self.expect("tests/run --resume", ["unit"])
        self.expect("tests/run --resume", [])
        self.write("note", NOTE)
        self.write("build/unit.sh", "touch untracked")
        self.assertIn("sources changed", self.expect("tests/run --resume", ["unit"]))
        (self.root / "untracked").unlink()
        self.write("build/unit.sh", "")
        self.expect("env DILOCO_E2E_KILLS=1 tests/run --resume", ["unit"])
        self.expect("tests/run --resume", ["unit"])
        shutil.rmtree(self.root / ".git")
        for _ in range(2):
            self.expect("tests/run --resume", ["unit"])

    def test_source_builds_follow_build_files_and_releases(self):
        command = "tests/run --resume --part default --part source"
        self.expect(command, ["unit", "deploy_source"])
        self.commit("worker/a.cc", "")
        self.assertIn("files are unchanged", self.expect(command, ["unit"]))
        self.git("tag", "v1.0.0")
        self.expect(command, ["deploy_source"])
        self.commit("worker/train/CMakeLists.txt", "")
        self.expect(command, ["unit", "deploy_source"])

    def test_each_emulated_test_follows_its_own_files_and_releases(self):
        command = "tests/run --resume --part emulated"
        self.expect(command, ["deploy_arm", "deploy_vm"])
        self.commit("common/tensor/codec.cc", "")
        self.expect(command, ["deploy_arm"])
        self.commit("deploy/systemd/a.service", "")
        self.expect(command, ["deploy_vm"])
        self.git("tag", "v1.0.0")
        self.expect(command, ["deploy_arm", "deploy_vm"])

    def test_ci_never_resumes_and_ends_with_the_summary(self):
        output = self.expect(".ci/run", ["lint", "unit", "feature"])
        self.assertRegex(output, r"(?s)Costliest.*100% tests passed[^\n]* 3\s+Total[^\n]*\n$")
        self.write("build/feature.sh", "exit 77")
        self.assertIn("unexpected skip", self.expect(".ci/run", ["lint", "unit", "feature"], 1))

    def test_a_failed_build_fails_its_tests_without_running_old_programs(self):
        self.write("build/tsan/broken", "")
        self.expect("tests/run --part default --part tsan", ["unit"], 1)
        self.write("build/release/broken", "")
        self.expect("tests/run", [], 1)

    def test_names_select_tests(self):
        self.expect("tests/run -R feature|sim", ["feature"])
        self.expect("tests/run --part long -R user", ["python_setup", "python_user"])
        self.expect("tests/run -R nothing", [], 1)

    def test_a_test_gets_its_environment_and_is_measured(self):
        spin = "python3 -c 'import time\nwhile time.process_time() < 0.3: pass'"
        self.write("build/unitthread.sh", f"env >build/env; {spin}")
        self.expect("tests/run --part tsan", ["unitthread"])
        for text in ("A=1", "B=2", "HF_HUB_OFFLINE=1", f"{self.root}/tests/tsan.supp"):
            self.assertIn(text, (self.root / "build/env").read_text())
        (verdict,) = self.cache.glob("diloco/verdicts/*/tsan.unit.json")
        self.assertGreater(json.loads(verdict.read_text())["cpu_seconds"], 0.25)


if __name__ == "__main__":
    unittest.main()
