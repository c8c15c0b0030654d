"""deploy/setup chooses the CUDA version. Stand-ins replace pip, the driver and conda-forge."""

import hashlib
import os
import re
import sys

from libtorch_test import NVIDIA_SMI
from support import DEPLOY, ROOT, Case, harness, sh

# This pip makes only the files that setup looks at, and logs its arguments.
PYTHON = f"""#!{sys.executable} -IS
import pathlib, sys
words = sys.argv[1:]
if "--target" not in words:
    sys.exit()
print(*words, file=open("pip.log", "a"))
target = pathlib.Path(words[words.index("--target") + 1])
files = ["torch/lib/libtorch_cpu.so", "torch/lib/libc10.so", "nvidia/cu13/lib/libcudart.so"]
for word in words:
    name, _, version = word.partition("==")
    if version:
        files.append(f"{{name.replace('-', '_')}}-{{version}}.dist-info/METADATA")
if "pyarrow" in str(words):
    files = ["pyarrow/libarrow.so.1", "pyarrow/libparquet.so.1", "pyarrow/include/api.h"]
    files.append("pyarrow-1.dist-info/licenses/LICENSE")
toolkit = "12.8.1" if "+cu128" in str(words) else "13.0.2"
for file in files:
    (target / file).parent.mkdir(parents=True, exist_ok=True)
    (target / file).write_text(f"Requires-Dist: cuda-toolkit[cudart]=={{toolkit}}\\n")
"""
MICROMAMBA = """#!/bin/sh
while [ "$1" != --prefix ]; do shift; done
mkdir "$2" && cp -r bin targets "$2" && echo "$@" >micromamba.log
"""


class Setup(Case):
    def setUp(self):
        super().setUp()
        self.deps = self.dir / ".deps"
        self.package = self.dir / "compiler.conda"
        script = (DEPLOY / "setup").read_text()
        arrow = re.search("ARROW_VERSION=(.*)", script)[1]
        self.write(f".deps/arrow/version-{arrow}", "")
        for name in ("bin/nvcc", "targets/x/include/cuda.h", "targets/x/lib/libcudart_static.a"):
            self.write(name, "")
        sh(*"cmake -E tar cf pkg-x.tar.zst --zstd bin targets".split(), cwd=self.dir)
        sh(*"cmake -E tar cf compiler.conda --format=zip pkg-x.tar.zst".split(), cwd=self.dir)
        pin = f"CUDA12_PACKAGES=(compiler:{hashlib.sha256(self.package.read_bytes()).hexdigest()})"
        script = re.sub(r"CUDA12_PACKAGES=\([^)]*\)", pin, script)
        self.write("deploy/setup", script.replace("/proc/driver/nvidia", "/nonexistent"))
        for name, text in (("python3", PYTHON), ("nvidia-smi", NVIDIA_SMI), ("nvcc", "#!/bin/sh")):
            self.write(f"tools/{name}", text)
        self.write("tools/uname", "#!/bin/sh\necho x86_64")

    def write(self, name, text):
        (self.dir / name).parent.mkdir(parents=True, exist_ok=True)
        (self.dir / name).write_text(text)
        (self.dir / name).chmod(0o755)

    def run_setup(self, *flags, driver=""):
        env = {"PATH": f"{self.dir}/tools:{os.environ['PATH']}", "PIP_NO_INDEX": "1"}
        env |= {"DRIVER": driver, "DILOCO_CONDA_FORGE": self.dir.as_uri()}
        return harness.run([self.dir / "deploy/setup", "--no-packages", *flags], env=env)

    def check(self, major, *flags, driver=""):
        done = self.run_setup(*flags, driver=driver)
        self.assertEqual(done.returncode, 0, done.stderr)
        (torch,) = self.deps.glob("libtorch/torch-*.dist-info")
        self.assertEqual("+cu128" in torch.name, major == 12)
        (toolkit,) = self.deps.glob("cuda/version-*")
        self.assertIn(f"version-{major}.", toolkit.name)
        return done.stdout

    def test_an_old_driver_replaces_the_build_for_cuda_13(self):
        self.check(13, driver="13.0")
        self.assertTrue((self.deps / "cuda12/include/cuda.h").exists())
        self.check(12, driver="12.4")
        self.assertIn("download.pytorch.org/whl/cu128", (self.dir / "pip.log").read_text())
        self.assertNotIn("fetching", self.check(12, driver="13.0"))

    def test_only_a_build_by_pip_fetches_arrow(self):
        sh("rm", "-r", self.deps)
        # A script cannot define targets, so this one ends before the plug-in's.
        rules = (ROOT / "common/text/arrow/CMakeLists.txt").read_text()
        self.write("arrow.cmake", rules.partition("file(GLOB")[0])
        cmake = ["env", f"PATH={self.dir}/tools:{os.environ['PATH']}", "PIP_NO_INDEX=1", "cmake"]
        for by_pip in (False, True):
            flags = [f"-DSKBUILD={by_pip}", f"-DPROJECT_SOURCE_DIR={self.dir}"]
            sh(*cmake, *flags, "-P", self.dir / "arrow.cmake")
            self.assertEqual((self.deps / "arrow/lib/libparquet.so.1").exists(), by_pip)
        self.assertFalse((self.deps / "libtorch").exists())

    def test_a_choice_by_hand_is_kept(self):
        self.check(12, "--cuda=12")
        self.assertNotIn("fetching", self.check(12, "--cuda"))
        self.check(13, "--cuda=13", driver="12.4")
        self.assertNotIn("fetching", self.check(13, driver="12.4"))
        self.assertEqual(self.run_setup("--cuda=11").returncode, 2)

    def test_on_arm_the_compiler_for_cuda_12_comes_from_micromamba(self):
        self.write("deploy/setup", (DEPLOY / "setup").read_text())
        self.write("tools/uname", "#!/bin/sh\necho aarch64")
        self.write("tools/micromamba", "#!/bin/sh\nexit 127")
        self.assertIn("needs micromamba", self.check(13, "--cuda"))
        self.write("tools/micromamba", MICROMAMBA)
        self.check(12, "--cuda=12")
        asked = (self.dir / "micromamba.log").read_text()
        self.assertRegex(asked, r" cuda-nvcc-tools=12[\d.]+ .* cuda-cccl_linux-aarch64=12[\d.]+ ")

    def test_a_wrong_checksum_stops_only_a_setup_for_cuda_12(self):
        self.package.write_bytes(self.package.read_bytes() + b"\0")
        self.assertIn("the download failed", self.check(13, "--cuda"))
        self.assertEqual(list(self.deps.glob("cuda12*")), [])
        done = self.run_setup("--cuda=12")
        self.assertEqual(done.returncode, 1)
        self.assertIn("no compiler for CUDA 12", done.stderr)


if __name__ == "__main__":
    harness.main()
