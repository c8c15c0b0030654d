"""Nothing in the Python worker needs NVIDIA, so that a site with AMD GPUs can join."""

import re
import sys
from pathlib import Path
from unittest import mock

import python_test
from support import Case, harness

PACKAGE = Path(harness.ROOT, "worker/python/diloco")
DRIVER = PACKAGE / "_base/driver.py"
LOOP = Path(__file__).with_name("rocm_loop.py")


class Rocm(Case):
    train = python_test.PythonWorker.train

    def test_the_bridge_links_no_gpu_library(self) -> None:
        libraries = harness.run(["ldd", f"{harness.BIN}/diloco-bridge"]).stdout
        self.assertIn("libc.so", libraries)
        self.assertNotRegex(libraries, r"lib(cu(?!rl)|nv|nccl|torch|c10)\S* =>")

    def test_the_stand_in_has_every_cuda_name_that_the_package_uses(self) -> None:
        """This covers the adapters and the error paths, which the run below does not reach."""
        patterns = ("*.py", "_*/*.py", "sft/*.py")
        paths = {path for pattern in patterns for path in PACKAGE.glob(pattern)}
        paths.remove(DRIVER)  # The next case covers it.
        source = "".join(path.read_text() for path in paths)
        used = set(re.findall(r"(?:torch\.cuda|_cuda\(\))\.(\w+)", source))
        self.assertIn("cudaHostRegister", used)
        self.assertLessEqual(used, set(re.findall(r'\w+(?=["=])', LOOP.read_text())))
        source = source.replace("torch.backends.cuda.matmul", "")  # ROCm's build has it too.
        self.assertNotRegex(source, r"torch\.(version\.cuda|backends\.cud)|from torch\.cuda|nvml")

    def test_an_old_nvidia_driver_does_not_stop_a_build_for_amd(self) -> None:
        script = f"""import runpy, torch
check = runpy.run_path({str(DRIVER)!r})["old_driver_error"]
assert check("--cpu")
torch.version.cuda = None
assert check("--cpu") is None"""
        done = harness.run([sys.executable, "-c", script], env=harness.fake_driver(12080))
        self.assertEqual(done.returncode, 0, done.stderr)

    @harness.long
    def test_two_ranks_train_pin_and_flatten(self) -> None:
        with mock.patch.object(python_test, "LOOP", str(LOOP)):
            machine = self.train("fsdp")
        for calls in self.check_ranks(machine, 2):
            self.assertTrue(calls.of("copy", "pinned"))


if __name__ == "__main__":
    harness.main()
