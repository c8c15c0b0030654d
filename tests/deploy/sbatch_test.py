"""The batch scripts' names and retries, with stand-ins for Slurm's commands."""

import os
import random
import subprocess

from support import DEPLOY, Case, harness

COMMANDS = {
    "srun": """
        printf %s "$DILOCO_NAME" > name
        printf '%s\\n' "$@" > arguments
        printf %s "$OMP_NUM_THREADS" > threads
        mkdir -p "$DILOCO_SCRATCH"
        # The real worker also replaces the file by renaming.
        [ -z "$JOINS" ] || { touch new; mv new "$DILOCO_SCRATCH/identity.json"; }
        [ -z "$OUT_OF_TIME" ] || { kill -USR1 $PPID; read line < cancelled; }
        [ -z "$IDLE" ] || touch "$DILOCO_IDLE_FILE"
        [ -z "$DAMAGED" ] || exit "${DILOCO_DAMAGE_EXIT_CODE:-1}"
        exit "$CODE"
    """,
    "scontrol": """
        [ "$1" = show ] || echo "$*" >> calls
        echo "JobState=RUNNING PreemptTime=${PREEMPTED:-None}"
    """,
    "scancel": "echo > cancelled",
    "date": "echo $((${MINUTE:-0} * 60))",
}
FAULT = {"CODE": 75, "JOINS": 1}
UNREACHABLE = {"CODE": 75}
IDLE = FAULT | {"IDLE": 1}


class Job(Case):
    script = ""

    def setUp(self):
        super().setUp()
        os.mkfifo(self.dir / "cancelled")
        for name, script in COMMANDS.items():
            (self.dir / name).write_text(f"#!/bin/sh\n{script}")
            (self.dir / name).chmod(0o755)

    def start_job(self, *arguments, **variables):
        """Runs the script once, and returns what it asked scontrol to do."""
        env = {"PATH": f"{self.dir}:{os.defpath}", "LC_ALL": "C.UTF-8", "CODE": 0}
        env |= {"SLURM_JOB_ID": 7, "SLURM_JOB_NAME": "diloco", "DILOCO_MAX_RETRIES": 2}
        env |= {"SLURM_CPUS_ON_NODE": 1, "SLURM_JOB_NUM_NODES": 1, **variables}
        (self.dir / "calls").write_text("")
        done = subprocess.run(
            ["bash", DEPLOY / "slurm" / self.script, *arguments],
            env={name: str(value) for name, value in env.items()},
            cwd=self.dir,
            capture_output=True,
            timeout=harness.PATIENCE,
        )
        self.assertEqual(done.returncode, env["CODE"], done.stderr)
        return (self.dir / "calls").read_text().splitlines()


class Worker(Job):
    script = "worker.sbatch"

    def requeues(self, *starts):
        return ["requeue 7" in self.start_job(**start) for start in starts]

    def test_failures_in_a_row_end_the_job(self):
        for failure in (
            FAULT,
            {"CODE": 137, "JOINS": 1, "SLURM_NTASKS": 2, "SLURMD_NODENAME": "n1"},
            {"CODE": 137, "JOINS": 1},
            {"CODE": 129, "JOINS": 1},
            UNREACHABLE,
            UNREACHABLE | {"SECONDS": 7200},  # A long connect_timeout is no sign of health.
            {"OUT_OF_TIME": 1},
        ):
            self.assertEqual(self.requeues(*[failure] * 3), [True, True, False], failure)

    def test_a_healthy_start_restores_the_allowance(self):
        for healthy in (
            {"JOINS": 1, "OUT_OF_TIME": 1},
            {"JOINS": 1, "PREEMPTED": "2026"},
            FAULT | {"SECONDS": 3600},
            IDLE,
        ):
            self.assertEqual(self.requeues(*[healthy, FAULT] * 3), [True] * 6, healthy)

    def test_preemption_before_the_join_is_free(self):
        self.assertEqual(self.requeues(*[{"PREEMPTED": "2026"}] * 4), [True] * 4)

    def test_the_end_of_the_run_and_lasting_errors_are_final(self):
        self.assertEqual(self.requeues(*({"CODE": code} for code in range(5))), [False] * 5)

    def test_only_a_failed_join_backs_off(self):
        for minutes in (4, 8, 16, 32, 64, 64):
            calls = self.start_job(**UNREACHABLE, DILOCO_MAX_RETRIES=9)
            self.assertEqual(calls, ["requeue 7", f"update JobId=7 StartTime=now+{minutes}minutes"])
        self.assertEqual(self.start_job(**FAULT, DILOCO_MAX_RETRIES=9), ["requeue 7"])

    def test_an_idle_worker_waits_in_the_queue_without_using_a_retry(self):
        for _ in range(3):
            calls = self.start_job(**IDLE, DILOCO_MAX_RETRIES=0)
            self.assertEqual(calls, ["requeue 7", "update JobId=7 StartTime=now+120minutes"])
        (self.dir / "scratch/diloco-0.idle-7").touch()  # A killed script has left it behind.
        self.assertEqual(self.requeues(*[FAULT] * 3), [True, True, False])

    def test_idle_sites_return_together_and_wait_for_most_of_the_time(self) -> None:
        for now, period, delay in ((30, "", 90), (119, "", 1), (150, "", 90), (150, 45, 30)):
            calls = self.start_job(**IDLE, MINUTE=now, DILOCO_IDLE_PERIOD=period)
            self.assertEqual(calls[-1], f"update JobId=7 StartTime=now+{delay}minutes")

    def test_a_bad_setting_is_refused_before_the_start(self):
        self.start_job(DILOCO_MAX_RETRIES="many", CODE=2)
        for period in ("0", "2h"):
            self.start_job(DILOCO_IDLE_PERIOD=period, CODE=2)
        self.start_job(DILOCO_SSH_TUNNEL="login1", CODE=2)
        self.start_job(DILOCO_SSH_TUNNEL="login1", DILOCO_COORDINATOR="vm.test", CODE=2)
        self.assertFalse((self.dir / "name").exists())

    def step(self, *arguments, nodes=1, tasks=1, **variables):
        """Returns the arguments of srun."""
        job = {"SLURM_JOB_NUM_NODES": nodes, "SLURM_NTASKS": tasks, "SLURMD_NODENAME": "n1"}
        self.start_job(*arguments, **job, **variables)
        return " ".join((self.dir / "arguments").read_text().split())

    def test_a_task_that_is_alone_on_its_node_takes_all_gpus(self):
        self.assertIn("run --ranks auto --take-over", self.step("--take-over"))
        for even in ({"SLURM_GPUS_PER_NODE": 8}, {"SLURM_GPUS_PER_TASK": "a100:4"}):
            self.assertIn("--ranks auto", self.step(nodes=2, tasks=2, **even))
            self.assertNotIn("--ranks", self.step(nodes=2, tasks=4, **even))

    def test_the_trainer_transformers_has_its_own_program(self):
        self.start_job("--text", "corpus", DILOCO_TRAINER="transformers")
        command = " ".join((self.dir / "arguments").read_text().split())
        self.assertIn("python -m diloco.train --ranks auto --text corpus", command)
        self.assertEqual(self.start_job(DILOCO_TRAINER="torch", CODE=2), [])

    def test_nodes_whose_gpus_may_be_uneven_get_one_rank_each(self):
        self.assertNotIn("--ranks", self.step(nodes=2, tasks=2, SLURM_GPUS=3, SLURM_GPUS_ON_NODE=2))

    def test_gres_gives_each_node_equally_many_gpus(self):
        self.assertIn("--ranks auto", self.step(nodes=2, tasks=2, SLURM_GPUS_ON_NODE=8))
        self.assertNotIn("--ranks", self.step(nodes=2, tasks=16, SLURM_GPUS_ON_NODE=8))

    def test_a_device_with_an_index_gets_one_rank(self):
        self.assertNotIn("--ranks", self.step("--device", "cuda:1", "--take-over"))
        self.assertNotIn("--ranks", self.step("--device=cuda", "--device=cuda:0"))
        self.assertNotIn("--ranks", self.step(DILOCO_DEVICE="cuda:1"))
        self.assertIn("--ranks auto", self.step("--device=cuda", DILOCO_DEVICE="cuda:1"))

    def test_the_step_keeps_the_cpus_of_the_job(self):
        job = {"nodes": 2, "SLURM_CPUS_ON_NODE": 32}
        step = self.step(tasks=8, SLURM_CPUS_PER_TASK=4, **job)
        self.assertIn("--ntasks=8 --cpus-per-task=4 ", step)
        alone = self.step(SLURM_CPUS_PER_TASK=8, SLURM_CPUS_ON_NODE=32)
        self.assertIn("--ntasks=1 --cpus-per-task=32 ", alone)
        for tasks, own, threads in ((2, "", ""), (8, "", "8"), (8, "3", "3")):
            self.assertNotIn("--cpus-per-task", self.step(tasks=tasks, OMP_NUM_THREADS=own, **job))
            self.assertEqual((self.dir / "threads").read_text(), threads)

    def name_of(self, job):
        self.start_job(SLURM_JOB_NAME=job, SLURM_ARRAY_JOB_ID=6, SLURM_ARRAY_TASK_ID=12)
        return (self.dir / "name").read_text()

    def test_any_job_name_gives_a_distinct_valid_name(self):
        self.assertEqual(self.name_of("Llama-3.1_8B"), "llama-3.1_8b-12")
        self.assertEqual(self.name_of("a" * 60), "a" * 60 + "-12")
        rng = random.Random(1)
        jobs = {"", "../up", "-n", "my run", "my/run", "a" * 61, "a" * 62, "\u8a13", "\u7df4"}
        jobs |= {"".join(rng.choices("aZ9 ._-/%*$'\n\u00c9", k=n)) for n in range(3, 100, 6)}
        names = {self.name_of(job) for job in jobs}
        self.assertEqual(len(names), len(jobs))
        for name in names:
            self.assertRegex(name, r"\A[a-z0-9][a-z0-9._-]{0,59}-12\Z")


class Store(Job):
    script = "store.sbatch"

    def command(self, *arguments, **variables):
        self.start_job(*arguments, **variables)
        words = (self.dir / "arguments").read_text().splitlines()
        return words[words.index("diloco-coordinator") + 1 :]

    def test_each_role_gets_its_flags(self):
        self.assertEqual(
            self.command("aggregator", "--config=r", SLURM_ARRAY_JOB_ID=6, SLURM_ARRAY_TASK_ID=12),
            ["--aggregator", "--name", "job-6_12", "--config=r"],
        )
        self.assertEqual(
            self.command("standby", "--config", "a run.yaml"),
            ["--standby", "--config", "a run.yaml"],
        )

    def test_an_unknown_role_is_refused_before_the_start(self):
        for arguments in ([], ["leader"], ["--standby"]):
            self.start_job(*arguments, CODE=2)
        self.assertFalse((self.dir / "arguments").exists())

    def test_interruptions_requeue_the_job(self):
        deposed = {"CODE": 1, "SECONDS": 3600}
        for start in ({"OUT_OF_TIME": 1}, {"PREEMPTED": "2026"}, UNREACHABLE, deposed):
            self.assertEqual(self.start_job("standby", **start), ["requeue 7"], start)

    def test_a_stop_and_lasting_errors_are_final(self) -> None:
        for start in ({"CODE": 0}, {"CODE": 2}, {"CODE": 3}, {"CODE": 74, "DAMAGED": 1}):
            for seconds in (0, 3600):
                self.assertEqual(self.start_job("standby", **start, SECONDS=seconds), [], start)

    def test_failures_in_a_row_back_off_and_end_the_job(self) -> None:
        later = ["requeue 7", "update JobId=7 StartTime=now+8minutes"]
        for start in (UNREACHABLE, {"CODE": 1}, {"CODE": 137}, {"CODE": 1, "SECONDS": 700}):
            calls = [self.start_job("standby", **start) for _ in range(3)]
            self.assertEqual(calls, [["requeue 7"], later, []], start)

    def test_a_healthy_start_restores_the_allowance(self) -> None:
        for healthy in ({"OUT_OF_TIME": 1}, {"CODE": 1, "SECONDS": 3600}):
            for start in [healthy, UNREACHABLE] * 3:
                self.assertIn("requeue 7", self.start_job("standby", **start), start)

    def test_a_bad_limit_is_refused_before_the_start(self) -> None:
        self.start_job("standby", DILOCO_MAX_RETRIES="many", CODE=2)
        self.assertFalse((self.dir / "arguments").exists())


if __name__ == "__main__":
    harness.main()
