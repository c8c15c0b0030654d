"""A rank and its bridge supervise each other, and a failure says whether it may pass."""

import itertools
import logging
import os
import signal
import subprocess
import threading
import time
import unittest
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

import torch.distributed as dist
from support import ROOT, Net, Run, adam, children, data, diloco, hang, harness, step
from two_layouts import start_job

from diloco._base.pulse import Activity  # isort: skip

TIMEOUT = 10


def freeze_rank() -> None:
    signal.raise_signal(signal.SIGSTOP)


def freeze_bridge() -> None:
    os.kill(children().pop(), signal.SIGSTOP)


def compute(seconds: float = 3600) -> None:
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        sum(range(300_000))
        time.sleep(0.05)


class Supervision(unittest.TestCase):
    def outcome(
        self, victim: int, harm: Callable[[], object], beside: Callable[[], object] = int
    ) -> str:
        """One rank of two is harmed after a step. Returns the other's log and exit code."""

        def main() -> None:
            os.environ["DILOCO_ISLAND_TIMEOUT"] = f"{TIMEOUT}s"
            logger, model = logging.getLogger("diloco"), Net()
            logger.addHandler(logging.FileHandler(run.path(f"log-{dist.get_rank()}")))
            try:
                with run.worker(model, optimizer := adam(model)) as worker:
                    for number, batch in enumerate(worker.batches(data(0))):
                        step(model, optimizer, batch)
                        if number == 1:
                            Path(run.path("harmed")).touch()
                            (harm if dist.get_rank() == victim else beside)()
            except Exception as error:
                logger.error("%r", error)
                os._exit(1)

        with Run(Net(), rounds=2) as run:
            start_job(run, 2, main)
            other = run._forks[1 - victim]
            run.wait(lambda: other.exitcode is not None, "the other rank ends")
            if harm is freeze_bridge:  # Only its own rank can end that bridge.
                run.wait(lambda: run._forks[victim].exitcode is not None, "its own rank ends")
            seconds = time.time() - os.path.getmtime(run.path("harmed"))
            print(f"ended in {seconds:.1f} s", flush=True)
            return f"{Path(run.path(f'log-{1 - victim}')).read_text()}exit {other.exitcode}"

    def test_a_rank_that_hangs_is_named(self) -> None:
        with mock.patch("diloco._worker.session.group_timeout", lambda: TIMEOUT):
            self.assertRegex(self.outcome(1, hang), "Temporary.*rank 1: .* waiting for 10s")

    @harness.long
    def test_a_rank_that_hangs_while_saving_has_a_longer_limit(self) -> None:
        fault = mock.patch("diloco._resume.resume.Resume.save", hang)
        with mock.patch("diloco._worker.session.group_timeout", lambda: 1.2):
            self.assertRegex(self.outcome(1, fault.start), "Temporary.*rank 1: .* waiting for 12s")

    def test_the_wait_for_a_rank_that_hangs_on_leaving_has_a_limit(self) -> None:
        fault = mock.patch("diloco._base.ranks.Ranks.limit_waits", hang)
        with mock.patch.multiple(
            "diloco._base.ranks", _LEAST_PATIENCE_SECONDS=1, group_timeout=int
        ):
            self.assertRegex(self.outcome(1, fault.start), "Temporary.*rank 0 has waited 1 s")

    @harness.long
    def test_a_rank_that_ends_its_own_process_asks_for_a_retry(self) -> None:
        with Run() as run, mock.patch.dict(os.environ, DILOCO_RETRY_FILE=run.path("retry")):
            outcome = self.outcome(1, lambda: signal.raise_signal(signal.SIGKILL), hang)
            self.assertRegex(outcome, "exit 75")
            self.assertTrue(os.path.exists(run.path("retry")))

    def test_a_bug_on_another_rank_is_not_temporary(self) -> None:
        self.assertRegex(self.outcome(1, lambda: 1 / 0), r"\bDilocoError.*rank 1: .* exception")

    @harness.long
    def test_any_frozen_process_is_named_even_in_the_scripts_own_collective(self) -> None:
        for victim, harm in itertools.product((0, 1), (freeze_rank, freeze_bridge)):
            with self.subTest(victim=victim, harm=harm.__name__):
                self.assertRegex(self.outcome(victim, harm), f"Temporary.*rank {victim}")
        self.assertRegex(self.outcome(0, freeze_rank, dist.barrier), "rank 0: .*frozen.*\nexit 75")

    @harness.long
    def test_a_rank_that_spins_has_the_timeout_of_the_process_group(self) -> None:
        with mock.patch("diloco._worker.session.group_timeout", lambda: 12):
            self.assertRegex(self.outcome(0, compute), "rank 0: .* waiting for 12s")

    @harness.long
    def test_a_long_pause_is_no_hang(self) -> None:
        def sleep() -> None:
            time.sleep(1.5 * TIMEOUT)

        def work_alone() -> None:
            compute(1.5 * TIMEOUT)
            sleep()

        self.assertEqual(self.outcome(0, sleep, sleep), "exit 0")
        self.assertEqual(self.outcome(0, work_alone), "exit 0")

    def test_a_lone_process_that_hangs_is_killed_after_a_stop(self) -> None:
        def main() -> None:
            os.environ["DILOCO_ISLAND_TIMEOUT"] = f"{TIMEOUT}s"
            with run.worker(model := Net(), adam(model)):
                Path(run.path("harmed")).touch()
                hang()

        with Run(Net()) as run:
            start_job(run, 1, main)
            run.wait(lambda: os.path.exists(run.path("harmed")), "the loop hangs")
            run.ctl("stop")
            run.wait(lambda: run._forks[0].exitcode is not None, "the process ends")
            self.assertEqual(run._forks[0].exitcode, -signal.SIGKILL)

    def test_a_wait_for_a_transfer_or_with_the_final_model_is_no_hang(self) -> None:
        def shows_life(wait: Callable[[threading.Event], object], is_final: bool = False) -> bool:
            activity, release = Activity(), threading.Event()
            activity.has_final_model = is_final

            def main() -> None:
                with activity.waiting():  # This makes it the training thread.
                    pass
                wait(release)

            thread = threading.Thread(target=main)
            thread.start()
            # The answer counts once the thread has come to rest.
            answers: list[bool] = []
            while len(answers) < 20 or len(set(answers[-20:])) > 1:
                time.sleep(0.02)
                answers.append(activity.has_advanced())
            release.set()
            thread.join()
            return answers[-1]

        def upload(release: threading.Event) -> None:
            with ThreadPoolExecutor() as pool:
                pool.submit(release.wait).result()

        self.assertFalse(shows_life(threading.Event.wait))
        self.assertTrue(shows_life(threading.Event.wait, is_final=True))
        self.assertTrue(shows_life(upload))

    def test_sigterm_to_any_rank_ends_a_site_that_waits_for_the_run(self) -> None:
        def main() -> None:
            with run.worker(model := Net(), adam(model)) as worker:
                self.assertFalse(worker.running)

        with Run(Net(), workers=2) as run:
            start_job(run, 2, main)
            run.wait(lambda: run.status().get("workers"), "the site joins")
            run._forks[1].terminate()
            run.join_forks()

    def test_an_absent_coordinator_is_temporary_but_a_bad_name_is_not(self) -> None:
        with Run() as run, mock.patch.dict(os.environ, DILOCO_RETRY_FILE=run.path("retry")):
            for name, may_pass in (("a", True), ("a b", False)):
                worker = run.worker(model := Net(), adam(model), name=name, connect_timeout=1)
                with self.assertRaises(diloco.DilocoError) as caught:
                    worker.__enter__()
                self.assertEqual(type(caught.exception) is diloco.TemporaryDilocoError, may_pass)
                self.assertEqual(os.path.exists(run.path("retry")), may_pass)

    def test_slurm_requeues_only_a_script_that_has_failed_for_a_temporary_cause(self) -> None:
        env = {"SLURM_JOB_ID": "7", "SLURM_JOB_NAME": "a", "SLURM_NTASKS": "1"}
        env |= {"SLURM_CPUS_ON_NODE": "1", "SLURMD_NODENAME": "localhost", "PATH": os.defpath}
        ask = 'mkdir -p scratch; touch "$DILOCO_RETRY_FILE"'
        for task, is_requeued in ((f"{ask}; false", True), ("false", False), (ask, False)):
            script = f'srun() {{ {task}; }}; scontrol() {{ echo "$1" JobState=RUNNING; }}; . "$0"'
            command = ["bash", "-c", script, f"{ROOT}/deploy/slurm/worker.sbatch", "train.py"]
            with Run() as run:
                done = subprocess.run(command, env=env, cwd=run.dir, capture_output=True)
            self.assertEqual(b"requeue" in done.stdout, is_requeued, done)
