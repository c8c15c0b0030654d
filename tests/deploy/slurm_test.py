"""A real Slurm runs the batch script with a worker from `cmake --install`."""

import contextlib
import json
import os
import signal
import time
from pathlib import Path

from support import BUILD, LIBTORCH, SMALL, Case, harness, need_debian, sh, write_yaml


JOINED = "joined run="
DRAINED = "done worker="
ISLAND = ("--array=0", "--partition=wide", "--nodes=2", "--ntasks-per-node=2")


class Slurm(Case):
    def setUp(self):
        super().setUp()
        self.go_offline()
        self.start_slurm()
        sh("cmake", "--install", BUILD, "--prefix", self.dir)
        run = {
            "run": {"name": "slurm"},
            "model": {"from": "config"},
            "train": {"tokens": "1B"},
            "security": {"hosts": ["localhost"]},
        }
        run_file = write_yaml(self.dir / "run.yaml", harness.merged(SMALL, run))
        self.ctl = [self.dir / "bin/dilococtl", "--credentials", self.dir / "state/operator"]
        coordinator = [self.dir / "bin/diloco-coordinator", "--config", run_file]
        self.token = self.start_coordinator(coordinator, self.ctl)

    def start_slurm(self):
        self.dir.chmod(0o755)
        conf = Path(__file__).with_name("slurm.conf").read_text().replace("@DIR@", str(self.dir))
        (self.dir / "slurm.conf").write_text(conf)
        os.environ["SLURM_CONF"] = f"{self.dir}/slurm.conf"
        sh("mungekey", "-c", "-k", self.dir / "munge.key")
        files = [f"--{kind}-file={self.dir}/munge.{kind}" for kind in ("key", "pid", "seed")]
        self.start("munged", "munged", "-F", f"--socket={self.dir}/munge.socket", *files)
        self.wait((self.dir / "munge.socket").exists, "munged")
        self.start("slurmctld", "slurmctld", "-D", "-c")
        for node in ("n1", "n2", "n3"):
            self.start(node, "slurmd", "-D", "-N", node)
        self.wait(lambda: harness.run(["sinfo", "-h", "-o%T"]).stdout == "idle\n", "the nodes")
        self.addCleanup(self.wait, lambda: not sh("squeue", "-h"), "an empty queue")
        self.addCleanup(sh, "scancel", "--me")

    def submit(self, *options, shard="train-${SLURM_ARRAY_TASK_ID}.bin", **keys):
        # The rate limit keeps the workers mostly idle, and makes a drain take some time.
        settings = {"data_dir": harness.data_dir(), "shard": shard, "threads": 1, **keys}
        settings["island"] = {"timeout": "20s"}
        config = write_yaml(self.dir / "worker.yaml", settings | {"bulk": {"max_rate": "64KiB/s"}})
        return sh(
            *("env", f"PATH={self.dir}/bin:{os.environ['PATH']}", f"PYTHONPATH={LIBTORCH}"),
            *(f"DILOCO_JOIN_TOKEN={self.token}", "DILOCO_DEVICE=cpu"),
            *("sbatch", "--parsable", "--output=task-%a.log", *options),
            *(self.dir / "share/diloco/worker.sbatch", "--config", config),
            cwd=self.dir,
        )

    def count(self, task, text):
        log = self.dir / f"task-{task}.log"
        return log.read_text().count(text) if log.exists() else 0

    def wait_for_joins(self, *counts):
        """Waits until each task has joined so often, with a complete drain in between."""
        for task, joins in enumerate(counts):
            self.wait(lambda t=task, n=joins: self.count(t, JOINED) == n, f"joins {counts}")
            self.assertEqual(self.count(task, DRAINED), joins - 1)

    def wait_for_state(self, job, state):
        self.wait(lambda: sh("squeue", "-h", "-tall", "-o%T", "-j", job) == state, state)

    def preempt(self):
        sh("sbatch", "--partition=urgent", "--ntasks=2", "--output=/dev/null", "--wrap=true")

    def test_an_array_survives_the_time_limit_and_preemption(self):
        job = self.submit("--array=0-1")
        self.wait_for_joins(1, 1)
        sh("scontrol", "update", f"JobId={job}_1", "TimeLimit=2")  # The warning is due at once.
        self.wait_for_state(f"{job}_1", "PENDING")
        sh("scontrol", "update", f"JobId={job}_1", "TimeLimit=60")
        self.wait_for_joins(1, 2)
        self.preempt()
        self.wait_for_joins(2, 3)
        sh("scancel", f"{job}_0")
        self.wait_for_state(f"{job}_0", "CANCELLED")
        self.assertEqual(self.count(0, DRAINED), 2)
        sh(*self.ctl, "stop")
        self.wait_for_state(f"{job}_1", "COMPLETED")

    def test_preemption_with_a_grace_time(self):
        job = self.submit("--array=0", "--partition=graceful")
        self.wait_for_joins(1)
        self.preempt()
        self.wait_for_joins(2)
        sh(*self.ctl, "stop")
        self.wait_for_state(job, "COMPLETED")

    def status(self):
        return json.loads(sh(*self.ctl, "status", "--json"))

    def wait_for_a_round(self):
        before = self.status()["rounds"][0]["version"]
        self.wait(lambda: self.status()["rounds"][0]["version"] > before, "a round")

    def test_an_island_of_two_nodes_survives_the_time_limit(self):
        job = self.submit(*ISLAND)
        self.wait_for_joins(1)
        self.wait_for_a_round()
        sh("scontrol", "update", f"JobId={job}_0", "TimeLimit=2")
        self.wait_for_state(job, "PENDING")
        sh("scontrol", "update", f"JobId={job}_0", "TimeLimit=60")
        self.wait_for_joins(2)
        self.wait_for_a_round()
        (worker,) = self.status()["workers"]
        self.assertEqual((worker["name"], worker["progress"]["ranks"]), ("site-a-diloco-0", 4))
        sh(*self.ctl, "stop")
        self.wait_for_state(job, "COMPLETED")

    def last_rank(self):
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                ours = (process / "exe").readlink().is_relative_to(self.dir)
                if ours and b"SLURM_PROCID=3\0" in (process / "environ").read_bytes():
                    return int(process.name)
        self.fail("rank 3 is not running")

    def test_a_lost_rank_requeues_its_island_a_limited_number_of_times(self):
        job = self.submit(*ISLAND, "--export=ALL,DILOCO_MAX_RETRIES=2")
        for joins, fault in enumerate((signal.SIGKILL, signal.SIGSTOP, signal.SIGKILL), 1):
            self.wait(lambda n=joins: self.count(0, JOINED) == n, f"join {joins}")
            os.kill(self.last_rank(), fault)
        self.wait_for_state(job, "FAILED")
        self.assertEqual(self.count(0, "giving up after 2 retries"), 1)

    def test_a_worker_that_cannot_join_backs_off_and_gives_up(self):
        options = ("--array=0", "--job-name=Llama 8B", "--export=ALL,DILOCO_MAX_RETRIES=1")
        job = self.submit(*options, coordinator="localhost:1", connect_timeout="1s")

        def delay():
            start = sh("env", "SLURM_TIME_FORMAT=%s", "squeue", "-h", "-tall", "-o%S", "-j", job)
            return int(start) - time.time() if start.isdigit() else 0

        self.wait(lambda: delay() > 60, "a later start")
        self.wait_for_state(job, "PENDING")
        # A node refuses a job in the second in which it has revoked the job's credential. Slurm
        # itself waits for cred_expire and one second more.
        sh("scontrol", "update", f"JobId={job}_0", "StartTime=now+6")
        self.wait_for_state(job, "FAILED")
        self.assertEqual(self.count(0, "giving up after 1 retries"), 1)

    def test_plain_tasks_stay_independent_workers(self):
        settings = {
            "name": "task-${SLURM_PROCID}",
            "scratch": "scratch-${SLURM_PROCID}",
            "shard": harness.data_dir() + "/train-${SLURM_PROCID}.bin",
            "threads": 1,
        }
        config = write_yaml(self.dir / "worker.yaml", settings)
        srun = ["env", f"DILOCO_JOIN_TOKEN={self.token}", "srun", "--ntasks=2"]
        step = self.start("srun", *srun, harness.WORKER, "run", "--config", config)
        self.wait(lambda: len(self.status()["workers"]) == 2, "two workers")
        sh(*self.ctl, "stop")
        self.assertEqual(step.wait(), 0, step.log())

    def test_a_misconfigured_worker_is_not_requeued(self):
        for options in ((), ISLAND):
            job = self.submit(*options, shard="missing.bin")
            self.wait_for_state(job, "FAILED")
            self.assertIn("ExitCode=2:0", sh("scontrol", "show", "job", job))


if __name__ == "__main__":
    need_debian("slurmctld", "slurmd", "slurm-client", "munge")
    harness.main()
