"""A whole job under the usual umask leaves other users nothing but the documented exceptions."""

import contextlib
import os
import stat
import unittest
from collections.abc import Iterator
from pathlib import Path
from unittest import mock

from coordinator_test import coordinator, train
from support import harness

from security_test import SecureCluster  # isort: skip

SHAPE = "--layers 1 --hidden 32 --heads 2 --ffn 64 --vocab 256 --seq-len 32"


@contextlib.contextmanager
def umask(mask: int) -> Iterator[None]:
    previous = os.umask(mask)
    try:
        yield
    finally:
        os.umask(previous)


def tree(*roots: str | Path) -> list[Path]:
    paths = [path for root in map(Path, roots) for path in (root, *root.rglob("*"))]
    return [path for path in paths if not path.is_symlink()]


def modes(*roots: str | Path) -> set[int]:
    return {stat.S_IMODE(path.stat().st_mode) for path in tree(*roots)}


def open_to_others(*roots: str | Path) -> list[str]:
    return sorted(str(path) for path in tree(*roots) if path.stat().st_mode & 0o077)


def loosen(*roots: str | Path) -> None:
    """Gives the files the modes that release 0.9.0 gave them."""
    for path in tree(*roots):
        path.chmod(0o755 if path.is_dir() else 0o644)


class Permissions(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(umask(0o022))
        # The runs then write recovery keys of their own.
        self.enterContext(mock.patch.dict(os.environ, DILOCO_RECOVERY_KEY=""))
        change = {
            "data": {"text": "given/public.txt"},
            "eval": {"every": "1 round", "tokens": 400},
            "export": {"every": 1},
        }
        self.cluster = self.enterContext(SecureCluster(rounds=2, change=change))
        self.enterContext(contextlib.chdir(self.cluster.dir))
        os.mkdir("given")
        for name in ("public", "private"):
            lines = (f"The {name} line {number}.\n\n" for number in range(3000))
            Path(f"given/{name}.txt").write_text("".join(lines))

    def ctl(self, line: str) -> None:
        login = "--credentials state/operator" if os.path.exists("state") else ""
        self.tool(f"--coordinator 127.0.0.1:{self.cluster.port} {login} {line}", harness.CTL)

    def tool(self, line: str, program: str = harness.WORKER) -> None:
        done = harness.run([program, *line.split()])
        self.assertEqual(done.returncode, 0, done.stderr)

    def start_site(self, number: int, *flags: str, token: str = "") -> None:
        command = [harness.WORKER, "run", f"--scratch=scratch-{number}", *flags]
        self.cluster.workers[number] = self.cluster.start_program(
            command, f"worker-{number}", {"DILOCO_JOIN_TOKEN": token, "OMP_NUM_THREADS": "1"}
        )

    def prepare_data(self) -> None:
        text = Path(harness.data_dir(), "text.txt")
        self.tool(f"train-tokenizer --in {text} --out pieces.model --vocab 400")
        self.tool("tokenize --in given/private.txt --out data --parts 2 --document-per-line")
        os.mkdir("given/shards")
        Path("given/shards/ids.bin").write_bytes(bytes(range(200)) * 10)
        self.ctl("data index given/shards --dtype uint16")
        os.rename("given/shards/dataset.json", "index.json")
        self.ctl("config init new.yaml")
        self.tool(f"train-local {SHAPE} --data data/train-0.bin --steps 1 --out models/local")
        with harness.Cluster(rounds=1) as simulated:
            flags = f"--config {simulated.write_run_file()} --out simulated"
            shards = "data/train-0.bin,data/train-1.bin"
            self.tool(f"{flags} --data {shards}", os.path.join(harness.BIN, "diloco-simulate"))

    def train_natively(self) -> None:
        cluster = self.cluster
        cluster.start_coordinator()
        self.start_site(0, token=cluster.invite("worker-0"))
        self.start_site(1, "--text=given/private.txt", token=cluster.invite("worker-1"))
        cluster.finish()
        cluster.wait(Path("export/latest").exists, "an automatic export")
        self.assertEqual(cluster.login(cluster.invite("v", "--role=viewer"), "login").returncode, 0)
        self.ctl("export --out models/online/model")
        self.ctl("report --html report.html")
        self.assertEqual(cluster.coordinator.terminate(), 0)

    def use_the_state(self) -> None:
        change = {"state": {"dir": "forked"}, "export": {"dir": "forked-export"}}
        self.cluster.write_settings("fork.yaml", change)
        self.ctl("export --config run.yaml --out models/offline/model")
        self.ctl("refold --config run.yaml --round 2 --without worker-1 --out models/refolded")
        self.ctl("history state --tensorboard board")
        self.ctl("backup state --out backup")
        self.ctl("restore backup --out restored --access-from state")
        self.ctl("rollback restored --to 0")
        self.ctl("fork state --at 0 --config fork.yaml")

    def train_in_python(self) -> None:
        with coordinator(workers=1, directory="runs/python") as run:
            run.run_workers(lambda _: train().training)
            run.wait()
            run.export("models/python")

    def test_a_job_is_private_and_an_open_one_is_closed_at_its_next_start(self) -> None:
        self.prepare_data()
        self.train_natively()
        self.use_the_state()
        self.train_in_python()
        for made in ("scratch-0/text-shards", "scratch-1/private-shards", "state/images"):
            self.assertTrue(os.listdir(made), made)
        self.assertTrue([*Path("runs").rglob("*.pt")])
        own = {Path("given"), Path("run.yaml"), Path("fork.yaml"), *Path().glob("[0-9]*.log")}
        exceptions = {Path("models"), Path("new.yaml")}
        self.assertEqual(open_to_others(*{*Path().iterdir()} - own - exceptions), [])
        self.assertEqual(modes(*exceptions), {0o644, 0o755})

        for mask, wanted in ((0o077, {0o600, 0o700}), (0o002, {0o664, 0o775})):
            with umask(mask):
                self.ctl(f"export --config run.yaml --out model-{mask}")
            self.assertEqual(modes(f"model-{mask}"), wanted)

        earlier = "state", "export", "scratch-0", "scratch-1", "runs/python"
        loosen(*earlier)
        self.cluster.start_coordinator()
        self.start_site(0)
        self.start_site(1, "--text=given/private.txt")
        self.cluster.finish()
        self.assertEqual(self.cluster.coordinator.terminate(), 0)
        with coordinator(workers=1, directory="runs/python") as run:
            run.run_workers(lambda _: train().training)
        self.assertEqual(open_to_others(*earlier), [])
        self.assertEqual(modes("given"), {0o644, 0o755})
