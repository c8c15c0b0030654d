"""Finds the tests of each part in the build trees, and builds what they need."""

import json
import os
import re
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# Most tests spend much of their time waiting for a lease, a deadline or a slow link.
SLOTS_PER_CORE = 3
SANITIZERS = ("asan", "tsan")
# The simulator and both cores have one thread, so ThreadSanitizer has nothing to find in them.
SINGLE_THREADED = "^(sim_sanitized|unit_(sim|core|worker_core))$"
# The warnings of GCC, nvcc, protoc and the linkers.
WARNING = re.compile(r"\bwarning( #\S+)? ?:")
# A long test belongs to the first part that matches the start of its name.
LONG_PARTS = {
    "sim": "sim_|unit_sim_",
    "network": "component_|e2e_(routed|slow_line|http_proxy)_",
    "store": "e2e_store_",
    "null_gpu": "null_gpu_",
    "source": "(deploy_source|python_install)$",
    "emulated": "deploy_(arm|vm)$",
    "python": "python_",
    "packages": "deploy_",
    "training": "",
}


@dataclass
class Test:
    name: str
    part: str
    command: list[str]  # Empty until its program is built.
    properties: dict[str, Any]  # As for CMake's set_tests_properties.


def part_of(name: str, labels: list[str]) -> str:
    if "long" in labels:
        return next(part for part, start in LONG_PARTS.items() if re.match(start, name))
    return "features" if "features" in labels else "default"


def preset_environment(name: str) -> list[str]:
    presets = json.loads(Path("CMakePresets.json").read_text())["testPresets"]
    (preset,) = (preset for preset in presets if preset["name"] == name)
    return [
        f"{variable}={value}".replace("${sourceDir}", os.getcwd())
        for variable, value in preset.get("environment", {}).items()
    ]


def read_tests(preset: str, regex: str) -> list[Test]:
    command = ["ctest", "--test-dir", f"build/{preset}", "--show-only=json-v1", "-R", regex or "."]
    if preset in SANITIZERS:
        command += ["-L", "^(unit|component|sanitized)$"]
    if preset == "tsan":
        command += ["-E", SINGLE_THREADED]
    environment = preset_environment(preset)
    tests = []
    for entry in json.loads(subprocess.check_output(command))["tests"]:
        name = entry["name"]
        properties = {item["name"]: item["value"] for item in entry["properties"]}
        properties["ENVIRONMENT"] = environment + properties.get("ENVIRONMENT", [])
        if preset in SANITIZERS:
            name, part = f"{preset}.{name}", preset
            properties.setdefault("PROCESSORS", SLOTS_PER_CORE)
        else:
            part = part_of(name, properties.get("LABELS", []))
        tests.append(Test(name, part, entry.get("command", []), properties))
    return tests


def script(name: str, cores: int, cost: int, *command: str) -> Test:
    """Returns a part that is a single script. ctest starts the highest `cost` first."""
    properties = {
        "WORKING_DIRECTORY": os.getcwd(),
        "PROCESSORS": cores * SLOTS_PER_CORE,
        "COST": cost,
        "TIMEOUT": 4 * 3600,
    }
    return Test(name, name, list(command), properties)


def builds_without_warnings(command: list[str]) -> bool:
    """Runs a `cmake --build` command from scratch, and fails it if any tool prints a warning.

    With -Werror, this build would share no object with an ordinary one. Without it, ccache
    supplies the objects and repeats their warnings.
    """
    warnings = []
    options: dict[str, Any] = {"stdout": subprocess.PIPE, "text": True, "errors": "replace"}
    with subprocess.Popen([*command, "--clean-first"], **options) as build:
        for line in build.stdout:
            print(line, end="")
            if WARNING.search(line):
                warnings.append(line)
    if warnings:
        print("\ntests/run: warnings are errors under --ci:", "".join(warnings), sep="\n")
    return build.returncode == 0 and not warnings


class Catalog:
    """The tests of `parts` that match `regex`, in the checkout that is the working directory."""

    def __init__(self, parts: list[str], regex: str, jobs: int, strict: bool) -> None:
        self.parts = parts
        self.regex = regex
        self.jobs = jobs
        self.strict = strict  # A warning then fails the release build.
        self.presets = ["release", *(name for name in SANITIZERS if name in parts)]

    def configure(self) -> None:
        libtorch = os.environ.get("DILOCO_LIBTORCH")
        flags = [f"-DDILOCO_LIBTORCH={libtorch}"] if libtorch else []
        for preset in self.presets:
            subprocess.check_call(["cmake", "--preset", preset, *flags], stdout=subprocess.DEVNULL)

    def tests(self) -> list[Test]:
        tests = [test for preset in self.presets for test in read_tests(preset, self.regex)]
        shared = len(self.parts) > 1
        cores = max(1, self.jobs // 2) if shared else self.jobs
        tests.append(script("linters", cores, 100_000, "tests/lint/run"))
        for name, cost in (("controls", 900), ("fuzz", 100)):
            test = script(name, cores, cost, f"tests/{name}/run", "--jobs", str(cores))
            if not shared or re.search(self.regex, name):
                tests.append(test)
        return [test for test in tests if test.part in self.parts]

    def build(self, tests: list[Test]) -> set[str]:
        """Builds what `tests` need, and returns the parts whose build failed."""
        parts = {test.part for test in tests}
        names = [test.name for test in tests]
        if parts.intersection(SANITIZERS):
            names.append("e2e_chaos")  # A sanitized coordinator runs among these programs.
        everything = (
            "linters" in parts
            or (parts & {"default", "features"} and not self.regex)
            # The controls build for themselves, which must not replace a running test's program.
            or ("controls" in parts and len(parts) > 1)
        )
        if not self._build_preset("release", "" if everything else f"^({'|'.join(names)})$"):
            sys.exit("tests/run: the build failed")
        failed = {
            preset
            for preset in SANITIZERS
            if preset in parts and not self._build_preset(preset, self.regex)
        }
        build_fuzzers = ["tests/fuzz/run", "--build-only", "--jobs", str(self.jobs)]
        if "fuzz" in parts and subprocess.call(build_fuzzers):
            failed.add("fuzz")
        return failed

    def _build_preset(self, preset: str, regex: str) -> bool:
        print(f"\ntests/run: building preset {preset}, {self.jobs} jobs")
        targets = ["all"]
        if regex:
            lookup = [sys.executable, "tests/targets.py", f"build/{preset}", regex]
            targets = subprocess.check_output(lookup, text=True).split()
        if not targets:
            return True
        command = ["cmake", "--build", "--preset", preset, "-j", str(self.jobs), "--target"]
        if self.strict and preset == "release":
            return builds_without_warnings([*command, *targets])
        return subprocess.call([*command, *targets]) == 0
