"""The installed launcher finds or fetches the right LibTorch, here from tiny stand-in wheels."""

import shutil
import sys
import zipfile
from pathlib import Path

from support import DEPLOY, Case, harness


def torch_files(version):
    return {
        "torch/__init__.py": "raise SystemExit('torch must not be imported')",
        "torch/lib/libtorch_cpu.so": "",
        "torch/lib/libtorch_cuda.so": "",
        "torch/share/cmake/Torch/TorchConfigVersion.cmake": f'set(PACKAGE_VERSION "{version}")',
    }


class LibTorch(Case):
    def setUp(self):
        super().setUp()
        self.prefix = self.dir / "a prefix"
        finder = (DEPLOY / "package/diloco-libtorch.in").read_text()
        programs = {
            "bin/diloco-libtorch": finder.replace("@DILOCO_TORCH_VERSION@", "9.1.0"),
            "libexec/diloco/diloco-worker": '#!/bin/sh\nprintf "%s|" "$LD_LIBRARY_PATH" "$@"',
        }
        self.write(self.prefix, programs)
        shutil.copy(DEPLOY / "package/diloco-worker", self.prefix / "bin")

    def write(self, directory, files):
        for name, text in files.items():
            (directory / name).parent.mkdir(parents=True, exist_ok=True)
            (directory / name).write_text(text)
            (directory / name).chmod(0o755)

    def wheel(self, name, files, metadata=""):
        with zipfile.ZipFile(self.dir / f"{name}-9.1.0-py3-none-any.whl", "w") as wheel:
            for path, text in files.items():
                wheel.writestr(path, text)
            info = f"{name}-9.1.0.dist-info"
            header = f"Metadata-Version: 2.1\nName: {name}\nVersion: 9.1.0\n"
            wheel.writestr(f"{info}/METADATA", header + metadata)
            wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\n")
            wheel.writestr(f"{info}/RECORD", "")

    def call(self, program, *arguments, **variables):
        variables |= {"PATH": f"{Path(sys.executable).parent}:/usr/bin:/bin", "HOME": self.dir}
        variables |= {"PIP_NO_INDEX": "1", "PIP_FIND_LINKS": self.dir}
        return harness.run([self.prefix / "bin" / program, *arguments], env=variables)

    def test_a_linked_launcher_uses_pythons_torch(self):
        self.write(self.dir, torch_files("9.1.0"))
        (self.dir / "link").symlink_to(self.prefix / "bin/diloco-worker")
        done = self.call(self.dir / "link", "a *", PYTHONPATH=self.dir)
        self.assertEqual(done.stdout, f"{self.dir}/torch/lib|a *|")

    def test_a_wrong_libtorch_is_refused_with_the_reason(self):
        self.write(self.dir, torch_files("9.0.0"))
        for variables, reason in (
            ({"PYTHONPATH": self.dir}, "is version 9.0.0. Run 'diloco-libtorch fetch'"),
            ({"DILOCO_LIBTORCH": self.dir / "torch"}, "is version 9.0.0"),
            ({"DILOCO_LIBTORCH": self.dir}, "has no lib/libtorch_cpu.so"),
        ):
            done = self.call("diloco-worker", **variables)
            self.assertEqual((done.returncode, done.stdout), (2, ""))
            self.assertIn(reason, done.stderr)

    def test_a_failed_fetch_leaves_nothing_and_can_be_repeated(self):
        (self.prefix / "lib").touch()  # Not even root can fetch into this prefix.
        store = self.dir / ".local/share/diloco-libtorch"
        requires = "Requires-Dist: nvidia-blas==9.1.0; os_name == 'posix'\nRequires-Dist: sympy\n"
        self.wheel("torch", torch_files("9.1.0"), requires)
        self.assertEqual(self.call("diloco-libtorch", "fetch", "--cuda").returncode, 1)
        self.assertEqual(list(store.iterdir()), [])

        self.wheel("nvidia_blas", {"nvidia/lib/libblas.so": ""})
        done = self.call("diloco-libtorch", "fetch", "--cuda")
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertEqual(self.call("diloco-worker").stdout, f"{store}/9.1.0-cuda/torch/lib|")
        for library in ("torch/lib/libtorch_cuda.so", "nvidia/lib/libblas.so"):
            self.assertTrue((store / "9.1.0-cuda" / library).exists())


if __name__ == "__main__":
    harness.main()
