"""Runs the commands and probes of containers as plain processes."""

import os
import signal

from support import Case, harness

# isort: split
from hanging_disk import HangingDisk  # Importing support puts it on the path.

HELD = "stays down until"


class ContainerCase(Case):
    def inside(self, name: str) -> list[str]:
        """The prefix of a command in that container. Programs in self.dir replace the real ones."""
        tmp = self.dir / f"tmp-{name}"
        tmp.mkdir(exist_ok=True)
        return ["env", f"TMPDIR={tmp}", f"PATH={self.dir}:{harness.BIN}:{os.environ['PATH']}"]

    def passes(self, name: str, probe: list[str]) -> bool:
        return harness.run([*self.inside(name), *probe]).returncode == 0

    def stand_in(self, program: str, script: str) -> None:
        (self.dir / program).write_text(f"#!/bin/sh\n{script}\n")
        (self.dir / program).chmod(0o755)

    def is_held(self, container: harness.Process) -> bool:
        """Waits for the daemon's end. A container that ends with its daemon would be restarted."""
        self.wait(lambda: HELD in container.log() or container.code() is not None, "the end")
        return container.code() is None

    def stop(self, container: harness.Process) -> int:
        os.kill(container.pid, signal.SIGTERM)  # An engine signals only the first process.
        return container.wait()

    def assert_held(self, container: harness.Process, code: int) -> None:
        self.assertTrue(self.is_held(container), container.log())
        self.assertEqual(self.stop(container), code, container.log())

    def check_probe_notices_a_stall(self, command: list[str], probe: list[str]) -> None:
        """Starts a coordinator whose state is in self.dir, hangs its disk, and stops it."""
        disk = HangingDisk(self.dir)
        preload = [f"{name}={value}" for name, value in disk.env.items()]
        ctl = [harness.CTL, "--credentials", self.dir / "state/operator"]
        self.assertFalse(self.passes("coordinator", probe))
        self.start_coordinator([*self.inside("coordinator"), *preload, *command], ctl)
        self.wait(lambda: self.passes("coordinator", probe), "a healthy coordinator")
        with disk.hanging("fdatasync"):
            self.start("pause", *ctl, "pause")
            self.wait(lambda: harness.get("http://127.0.0.1:7601/leaderz")[0] == 503, "the stall")
            verdict = harness.run([*self.inside("coordinator"), *probe])
            self.assertEqual(verdict.returncode, 1)
            self.assertIn("the disk does not answer", verdict.stdout)
        self.wait(lambda: self.passes("coordinator", probe), "the end of the stall")
        self.assertEqual(self.stop(self.coordinator), 0, self.coordinator.log())
