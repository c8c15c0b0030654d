"""SkyPilot's schema accepts the task files, and their commands train on loopback.

Every case runs in a network namespace with only loopback. A VM is a home directory.
"""

import json
import os
import shutil
import signal
import sys
from pathlib import Path

from support import CACHE, DEPLOY, SMALL, Case, harness, need_debian, read_yaml, sh, write_yaml

TASKS = {path.stem: read_yaml(path) for path in DEPLOY.glob("skypilot/*.yaml")}
SKY_PYTHON = CACHE / "skypilot/bin/python"
# Prints the schema's objection to each task. Resolving a task's GPUs would need a cloud's catalog.
VALIDATE = """
import json, sys
from sky.utils import common_utils, schemas

def objection(task):
    try:
        common_utils.validate_schema(task, schemas.get_task_schema())
        common_utils.validate_schema(task["resources"], schemas.get_resources_schema())
    except ValueError as error:
        return str(error)

print(json.dumps([objection(task) for task in json.load(sys.stdin)]))
"""


class SkyPilot(Case):
    def setUp(self) -> None:
        super().setUp()
        self.go_offline()
        # The tarball holds this build's programs, which need no download of LibTorch.
        programs = self.dir / "release/bin"
        programs.mkdir(parents=True)
        for program in map(Path, (harness.COORDINATOR, harness.CTL, harness.WORKER)):
            (programs / program.name).symlink_to(program)
        (programs / "diloco-libtorch").symlink_to("/bin/true")
        sh("tar", "-czf", "diloco.tar.gz", "release", cwd=self.dir)
        self.ctl = [harness.CTL, "--credentials", self.dir / "head/run/state/operator"]

    def launch(self, file: str, vm: str, **given: str) -> harness.Process:
        """Copies a task's files to a VM, runs the task's setup, and starts its command."""
        task, home = TASKS[file], self.dir / vm
        (home / "sky_workdir").mkdir(parents=True)
        for target, source in task["file_mounts"].items():
            path = home / target.removeprefix("~/")
            path.parent.mkdir(exist_ok=True)
            shutil.copy(self.dir / source, path)
        variables = task.get("envs", {}) | {name: given[name] for name in task.get("secrets", {})}
        variables |= {"HOME": home, "SKYPILOT_TASK_ID": f"sky-managed-{vm}", "OMP_NUM_THREADS": 1}
        variables["DILOCO_DEVICE"] = "cpu"
        shell = ["env", "-C", home / "sky_workdir", *(f"{k}={v}" for k, v in variables.items())]
        sh(*shell, "bash", "-c", task["setup"])
        return self.start(vm, *shell, "bash", "-c", task["run"])

    def test_the_schema_accepts_the_files_and_refuses_a_misspelling(self) -> None:
        misspelt = harness.merged(TASKS["worker"], {"resources": {"use_spots": True}})
        env = {"HOME": self.dir, "PATH": os.defpath, "SKYPILOT_DISABLE_USAGE_COLLECTION": "1"}
        tasks = json.dumps([misspelt, *TASKS.values()])
        refused, *shipped = json.loads(sh(SKY_PYTHON, "-c", VALIDATE, input=tasks, env=env))
        self.assertIn("use_spots", refused)
        self.assertEqual(shipped, [None, None, None])

    def test_a_bad_run_file_ends_the_coordinators_job(self) -> None:
        write_yaml(self.dir / "run.yaml", {"no_such_section": 1})
        self.assertEqual(self.launch("coordinator", "head").wait(), 2)

    def wait_for_a_sync(self, worker: harness.Process) -> None:
        before = worker.log().count("synchronised")
        self.wait(lambda: worker.log().count("synchronised") > before or worker.code(), "a sync")
        self.assertIsNone(worker.code(), worker.log())

    def test_a_run_survives_a_killed_coordinator_and_a_lost_spot_vm(self) -> None:
        run, text = self.dir / "run.yaml", Path(harness.data_dir(), "text.txt")
        flags = ["--documents=lines", "--tokens=1B", "--host=localhost"]
        sh(harness.CTL, "config", "init", run, "--text", text, *flags)
        settings = read_yaml(run)
        small = harness.merged(SMALL, {"train": {"tokens": "1B"}, "eval": {"every": "never"}})
        small["sync"] = {"interval": SMALL["sync"]["interval"]}  # The preset stays the default.
        small["model"] = SMALL["model"] | {"vocab": settings["model"]["vocab"]}
        # The lost VM still holds its name when its replacement joins.
        write_yaml(run, harness.merged(settings, small | {"join": {"lease": "1h"}}))
        head = self.launch("coordinator", "head")
        self.wait(lambda: "serving run=" in head.log() or head.code(), "the coordinator")
        self.assertIsNone(head.code(), head.log())
        token = sh(*self.ctl, "invite", "spot", "--reusable", "720h")
        kept, lost = (self.launch("worker", vm, DILOCO_JOIN_TOKEN=token) for vm in ("a", "b"))
        self.wait_for_a_sync(kept)
        self.wait_for_a_sync(lost)

        os.kill(int(sh("pgrep", "-P", str(head.pid))), signal.SIGKILL)
        self.wait(lambda: head.log().count("serving run=") == 2, "the restart")
        self.wait_for_a_sync(lost)

        lost.kill()
        (self.dir / "b").rename(self.dir / "lost-disk")
        replacement = self.launch("worker", "b", DILOCO_JOIN_TOKEN=token)
        self.wait_for_a_sync(replacement)
        self.assertEqual(len(json.loads(sh(*self.ctl, "status", "--json"))["workers"]), 2)
        sh(*self.ctl, "stop")
        for worker in (kept, replacement):
            self.assertEqual(worker.wait(), 0, worker.log())
        os.kill(int(sh("pgrep", "-P", str(head.pid))), signal.SIGTERM)
        self.assertEqual(head.wait(), 0, head.log())
        sh(harness.CTL, "verify", self.dir / "head/run/state")


if __name__ == "__main__":
    need_debian("procps")
    sh(sys.executable, "-m", "venv", "--without-pip", SKY_PYTHON.parents[1])
    pip = [sys.executable, "-m", "pip", "--python", SKY_PYTHON, "--disable-pip-version-check"]
    sh(*pip, "install", "--no-compile", "skypilot==0.15.0")
    harness.main()
