"""diloco.Coordinator, with the real daemon."""

import contextlib
import io
import json
import multiprocessing
import os
import runpy
import select
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import torch
import yaml
from flatten_test import train_masked, two_heads
from support import INTERVAL, ROOT, TOKENS, Net, adam, assert_holds, data, diloco, harness, step

ROUND = INTERVAL * TOKENS


def coordinator(model=None, **options):
    sync = {"interval": INTERVAL, "overlap": 0}  # The tests count the tokens of whole rounds.
    defaults = {"tokens": 2 * ROUND, "batch_tokens": TOKENS, "sync": sync}
    return diloco.Coordinator(model or Net(), **{"outer": {"momentum": 0}, **defaults, **options})


def train(**options):
    model = Net()
    optimizer = adam(model)
    with diloco.Worker(model, optimizer, **options) as worker:
        for batch in worker.batches(data(worker.position)):
            step(model, optimizer, batch)
    return model


def join_briefly(_=None, **options):
    """Joins and leaves without a step, and returns the scratch directory of run_workers."""
    model = Net()
    with diloco.Worker(model, adam(model), **options):
        return os.environ.get("DILOCO_SCRATCH")


def daemon_pid(run):
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if bytes(run.directory / "run.yaml") in path.read_bytes().split(b"\0"):
                return int(path.parent.name)
    return None


class Coordinator(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory(suffix=" $HOME, \u00e9")))
        self.enterContext(contextlib.chdir(self.dir))

    def test_the_example(self):
        example = ROOT / "worker/python/examples/two_workers.py"
        self.assertLessEqual(len(example.read_text().splitlines()), 30)

        def fork(*arguments, **options):  # Saves importing torch twice more.
            torch.multiprocessing.start_processes(*arguments, **options, start_method="fork")

        with (
            mock.patch("torch.multiprocessing.spawn", fork),
            contextlib.redirect_stdout(io.StringIO()) as output,
            self.assertNoLogs("diloco", "WARNING"),
        ):
            runpy.run_path(example, run_name="__main__")
        self.assertEqual(output.getvalue(), "1 + 2 + ... + 8 = 36.0\n")

    def test_the_outer_rate_is_that_of_a_run_file(self) -> None:
        for outer, rate in (({}, "0.8"), ({"momentum": 0.5}, "0.8"), ({"lr": 0.3}, "0.3")):
            with self.subTest(outer), coordinator(outer=outer) as run:
                settings = (run.directory / "state/settings.txt").read_text()
                self.assertIn(f"outer.lr = {rate}\n", settings)

    def test_a_diverged_run_stops_its_workers_and_gives_only_a_named_model(self):
        def diverge(_):
            model = Net()
            optimizer = adam(model)
            with diloco.Worker(model, optimizer) as worker:
                for number, batch in enumerate(worker.batches(data(0))):
                    step(model, optimizer, batch)
                    worker.log(loss=1.0 if number < 15 * INTERVAL else 6.0)

        with coordinator(tokens=harness.ENDLESS * ROUND) as run:
            with self.assertRaisesRegex(diloco.DilocoError, "paused.*diverging"):
                run.run_workers(diverge)
            loaded = Net()
            with self.assertRaisesRegex(diloco.DilocoError, "must name its model"):
                run.load(loaded)
            run.load(loaded, version=0)
            assert_holds(loaded, Net().state_dict())

    def test_a_run_is_loaded_after_the_block_and_resumed(self):
        with coordinator() as run:
            self.assertRegex(run.address, r"^127\.0\.0\.1:[1-9]")
            trained = train(coordinator=run.address)
            run.wait()
        self.assertIsNone(daemon_pid(run))
        loaded = Net()
        run.load(torch.nn.DataParallel(loaded))
        assert_holds(loaded, trained.state_dict())
        self.assertFalse(torch.equal(loaded.embed.weight, Net().embed.weight))
        run.export("initial", version=0)
        diloco.load_export(loaded, "initial")
        assert_holds(loaded, Net().state_dict())

        other = Net(width=5)
        with self.assertRaisesRegex(diloco.DilocoError, r"blocks.0.weight.*33, 13"):
            run.load(other)
        assert_holds(other, Net(width=5).state_dict())

        with (
            self.assertLogs("diloco", "WARNING") as logs,
            coordinator(tokens=3 * ROUND, directory=run.directory) as again,
        ):
            again.load(loaded)
            assert_holds(loaded, trained.state_dict())
            train(coordinator=again.address)
            again.wait()
            self.assertEqual(json.loads(again.ctl("status", "--json"))["folded_tokens"], 3 * ROUND)
        self.assertRegex("\n".join(logs.output), "(?s)resuming the run.*not its final model")

    def test_an_invitation_with_a_saved_model_and_values_of_every_type(self):
        diloco.save_initial(Net(), "a, b.safetensors")
        sync = {"interval": INTERVAL, "deadline": "5m", "quorum": "100%", "fragments": 2}
        sync |= {"preset": "diloco", "pattern": "names", "fragment_names": ["*embed*", "*"]}
        options = {"sync": sync, "screen": {"replay": False, "norm": "never"}, "tokens": 64.0}
        with coordinator("a, b.safetensors", **options) as run:
            trained = train(token=run.invite("a"))
            run.wait()
        loaded = Net()
        run.load(loaded)
        assert_holds(loaded, trained.state_dict())

    def test_the_run_file_has_only_the_arguments_a_name_and_free_ports(self):
        with diloco.Coordinator(Net(), tokens=ROUND, batch_tokens=TOKENS) as run:
            written = yaml.safe_load((run.directory / "run.yaml").read_text())
        wanted = {
            "run": {"name": "experiment"},
            "model": {"from": str(run.directory / "initial.safetensors")},
            "train": {"tokens": ROUND, "batch_tokens": TOKENS},
            "join": {"wait_for": 1},
            "state": {"dir": "state"},
            "listen": {"control": "127.0.0.1:0", "metrics": "none"},
        }
        self.assertEqual(written, wanted)

    def test_a_new_run_admits_the_workers_of_its_own_script_and_no_stranger(self):
        before = dict(os.environ)
        script = "import sys, coordinator_test as t; t.join_briefly(coordinator=sys.argv[1])"
        with coordinator() as run:
            stranger = harness.run([harness.CTL, "--coordinator", run.address, "status"])
            self.assertNotEqual(stranger.returncode, 0)
            self.assertIn("TLS", stranger.stderr)
            with (
                mock.patch.dict(os.environ, before, clear=True),
                self.assertRaisesRegex(diloco.DilocoError, "DILOCO_JOIN_TOKEN"),
            ):
                join_briefly(coordinator=run.address, name="stranger", connect_timeout=1)

            join_briefly(coordinator=run.address, name="Own")
            path = f"{Path(__file__).resolve().parent}:{os.environ.get('PYTHONPATH', '')}"
            env = os.environ | {"PYTHONPATH": path, "DILOCO_NAME": "child"}
            subprocess.run([sys.executable, "-c", script, run.address], env=env, check=True)
            self.assertEqual(set(run.status().workers), {"own", "child"})
        self.assertEqual(dict(os.environ), before)

    def test_forked_workers_join_again_with_or_without_their_scratch(self):
        def work(_):
            return os.environ["DILOCO_JOIN_TOKEN"], join_briefly()

        with coordinator(tokens=100 * ROUND) as run:
            ((first, scratch),) = run.run_workers(work)
            self.assertTrue(Path(scratch, "credentials/tls.crt").exists())
            ((second, _),) = run.run_workers(work)
        with coordinator(tokens=100 * ROUND, directory=run.directory) as again:
            ((third, _),) = again.run_workers(work)
            shutil.rmtree(scratch)
            ((fourth, _),) = again.run_workers(work)
            self.assertEqual(list(again.status().workers), ["worker-0"])
        log = (run.directory / "coordinator.log").read_text()
        self.assertEqual([token for token in (first, second, third, fourth) if token in log], [])

    def test_a_run_without_tls_needs_no_credentials(self):
        with coordinator(security={"tls": "off"}) as run:
            with self.assertRaisesRegex(diloco.DilocoError, "no invitations"):
                run.invite("a")
            anyone = harness.run([harness.CTL, "--coordinator", run.address, "status"])
            self.assertEqual(anyone.returncode, 0, anyone.stderr)
            run.run_workers(lambda _: train().state_dict())
            run.wait()

    def test_a_run_of_an_earlier_release_keeps_its_settings_and_stays_without_tls(self):
        def work(_):
            return train_masked(two_heads())[0]

        directory = Path(shutil.copytree(ROOT / "tests/golden/flatten_by_name", "run"))
        stored = (directory / "state/settings.txt").read_text()
        sync = {"interval": INTERVAL, "flatten": True}
        arguments = {"tokens": ROUND, "batch_tokens": TOKENS, "directory": directory, "sync": sync}
        with diloco.Coordinator(two_heads(), **arguments) as run:
            self.assertEqual(run.run_workers(work), [("body.weight", "lm_head.weight")])
        with diloco.Coordinator(two_heads(), **arguments) as run:
            anyone = harness.run([harness.CTL, "--coordinator", run.address, "status"])
            self.assertEqual(anyone.returncode, 0, anyone.stderr)
            printed = yaml.safe_load(run.ctl("config", "print", str(directory / "run.yaml")))
        self.assertEqual((printed["outer"]["lr"], printed["outer"]["momentum"]), (0.7, 0))
        self.assertEqual((printed["sync"]["preset"], printed["keep"]["last"]), ("diloco", 5))
        self.assertEqual((directory / "state/settings.txt").read_text(), stored)

    def test_a_failed_start_says_why_and_leaves_nothing(self):
        with socket.create_server(("127.0.0.1", 0)) as taken:
            busy = {"control": f"127.0.0.1:{taken.getsockname()[1]}"}
            for options, error, text in (
                ({"sync": {"intervall": 3}}, diloco.DilocoError, "nearest.*sync.interval"),
                ({"tokens": -1}, diloco.DilocoError, "train.tokens"),
                ({"run": {"name": "a}\nb: {"}}, diloco.DilocoError, "run.name"),
                ({"listen": busy}, diloco.DilocoError, busy["control"]),
                ({"model": Net().requires_grad_(False)}, diloco.DilocoError, "requires_grad"),
                ({"interval": 3}, TypeError, "no such argument"),
                ({"join": {"wait_for": 2}}, TypeError, "argument `workers`"),
                ({"exclude": ["*"]}, diloco.DilocoError, "no parameter"),
                ({"model": "saved", "exclude": ["a"]}, TypeError, "to save_initial"),
                ({"sync": {"mix": None}}, TypeError, "sync.mix"),
            ):
                with self.subTest(text), self.assertRaisesRegex(error, text):
                    self.enterContext(coordinator(directory="run", **options))
                self.assertEqual(os.listdir(), [])

    def test_other_files_and_a_running_run_are_left_alone(self):
        Path("run.yaml").write_text("mine")
        with self.assertRaisesRegex(diloco.DilocoError, "choose another directory"):
            self.enterContext(coordinator(directory="."))
        self.assertEqual(Path("run.yaml").read_text(), "mine")

        with self.assertLogs("diloco", "WARNING") as logs, coordinator() as run:
            before = (run.directory / "run.yaml").read_text()
            with self.assertRaisesRegex(diloco.DilocoError, "did not start"):
                self.enterContext(coordinator(directory=run.directory, tokens=999))
            self.assertEqual((run.directory / "run.yaml").read_text(), before)
            self.assertIn("waiting", run.ctl("status"))
        self.assertIn("stopped before the run had finished", logs.output[-1])

    def test_waiting_is_not_silent_and_ends_with_the_daemon(self):
        with self.assertLogs("diloco", "WARNING") as logs, coordinator() as run:
            with self.assertRaisesRegex(TimeoutError, "waiting at 0 of 64 tokens.* 0 workers"):
                run.wait(timeout=0)

            def kill(_):
                os.kill(daemon_pid(run), signal.SIGKILL)

            with (
                mock.patch("diloco._coordinator.coordinator._REMINDER_SECONDS", 0),
                mock.patch("diloco._coordinator.coordinator.time", wraps=harness.time, sleep=kill),
                self.assertRaisesRegex(diloco.DilocoError, "killed by signal 9.*coordinator.log"),
            ):
                run.wait()
        self.assertIn("still waiting", "".join(logs.output))

    def test_the_daemon_survives_its_thread_and_a_fork_but_not_its_parent(self):
        ours, theirs = multiprocessing.Pipe()

        def parent():
            run = coordinator()
            thread = threading.Thread(target=run.__enter__)
            thread.start()
            thread.join()
            if (child := os.fork()) == 0:
                run.__exit__(None)
                os._exit(0)
            os.waitpid(child, 0)
            theirs.send((daemon_pid(run), run.ctl("status")))
            threading.Event().wait()

        process = multiprocessing.get_context("fork").Process(target=parent)
        process.start()
        self.addCleanup(process.join)
        self.addCleanup(process.kill)
        theirs.close()
        pid, status = ours.recv()
        self.assertIn("waiting", status)
        daemon = os.pidfd_open(pid)
        self.addCleanup(os.close, daemon)
        process.kill()
        self.assertEqual(select.select([daemon], [], [], harness.PATIENCE)[0], [daemon])
