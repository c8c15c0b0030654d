"""diloco.Coordinator, with the real daemon."""

import contextlib
import io
import json
import multiprocessing
import os
import runpy
import select
import signal
import socket
import tempfile
import threading
import unittest
from pathlib import Path
from unittest import mock

import torch
from support import INTERVAL, ROOT, TOKENS, Net, adam, assert_holds, data, diloco, harness, step

ROUND = INTERVAL * TOKENS


def coordinator(model=None, **options):
    defaults = {"tokens": 2 * ROUND, "batch_tokens": TOKENS, "sync": {"interval": INTERVAL}}
    return diloco.Coordinator(model or Net(), **{"outer": {"momentum": 0}, **defaults, **options})


def train(**options):
    model = Net()
    optimizer = adam(model)
    with diloco.Worker(model, optimizer, **options) as worker:
        for batch in worker.batches(data(worker.position)):
            step(model, optimizer, batch)
    return model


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

    def test_the_outer_rate_is_derived_with_the_momentum(self) -> None:
        for outer, rate in (({}, "0.8"), ({"momentum": 0.5}, "0.7"), ({"lr": 0.3}, "0.3")):
            with self.subTest(outer), coordinator(outer=outer) as run:
                settings = (run.directory / "state/settings.txt").read_text()
                self.assertIn(f"outer.lr = {rate}\n", settings)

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

    def test_tls_with_a_saved_model_and_values_of_every_type(self):
        diloco.save_initial(Net(), "a, b.safetensors")
        sync = {"interval": INTERVAL, "deadline": "5m", "quorum": "100%", "fragments": 2}
        sync |= {"pattern": "names", "fragment_names": ["*embed*", "*"]}
        options = {"sync": sync, "screen": {"replay": False, "norm": "never"}, "tokens": 64.0}
        with coordinator("a, b.safetensors", security={"tls": "auto"}, **options) as run:
            trained = train(token=run.ctl("invite", "a").strip())
            run.wait()
        loaded = Net()
        run.load(loaded)
        assert_holds(loaded, trained.state_dict())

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
