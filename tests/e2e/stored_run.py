"""Starts the programs on a stored run of tests/golden/runs."""

import json
import os
import re
import shutil
import struct
import sys
import zipfile
from pathlib import Path

import harness
import store_server
from transformers_run import ENV, SITE

RUNS = Path(harness.ROOT, "tests/golden/runs")
NAMED_WORKER = [sys.executable, RUNS / "named_worker.py"]


class StoredRun(harness.Cluster):
    """A temporary copy of a run's directory. Only the port in its files changes."""

    def __init__(self, source):
        super().__init__(workers=2)
        shutil.copytree(source, self.dir, dirs_exist_ok=True)
        if (source / "directories.zip").exists():
            shutil.unpack_archive(source / "directories.zip", self.dir)
        shutil.copytree(source.parent / "data", self.path("data"))
        for path in Path(self.dir).glob("*.yaml"):
            path.write_text(re.sub(r"127\.0\.0\.1:\d+", f"127.0.0.1:{self.port}", path.read_text()))

    def start_program(self, command, name, env=None):
        # Relative paths keep the temporary directory's name out of the state.
        return super().start_program(["env", "--chdir", self.dir, *command], name, env)

    def write_run_file(self):
        return "run.yaml"

    def write_worker_file(self, number, change=None):
        return f"worker-{number}.yaml"

    def records(self, kind):
        records = (event["record"] for event in self.journal_records())
        return [record[kind] for record in records if kind in record]

    def versions(self):
        return [fragment["version"] for fragment in self.status()["rounds"]]

    def overlapped_steps(self):
        """Returns how many steps each worker's checkpoint holds beyond its last update."""
        return [
            max(fragment["ahead"]["steps"] for fragment in checkpoint_header(scratch)["fragments"])
            for scratch in sorted(Path(self.dir).glob("scratch-*"))
        ]

    def parts_awaiting_turns(self):
        """Returns how many parts each worker's checkpoint has yet to take in its overlap."""
        return [
            sum(
                part["ahead"]["steps"] > 0 and "spooled" not in part
                for part in checkpoint_header(scratch)["fragments"]
            )
            for scratch in sorted(Path(self.dir).glob("scratch-*"))
        ]

    def fix_the_rounds(self):
        """Replaces the settings that follow the machine's speed, so that the loss repeats."""
        # Whether parts take turns depends on the rounds before. The cosine screen, which needs
        # four sites to reject anything, has them taken at once.
        done = self.ctl("set", "screen.cosine", "0")
        assert done.returncode == 0, done.stderr
        for key, value in (("steps", "equal"), ("interval", "25"), ("overlap", "25%")):
            done = self.ctl("set", f"sync.{key}", value)
            assert done.returncode == 0, done.stderr

    def final_loss(self):
        """Exports the global model and returns its validation loss."""
        done = self.ctl("export", "--out", self.path("model"))
        assert done.returncode == 0, done.stderr
        flags = ["--model", self.path("model"), "--data", self.path("data/valid.bin"), "--json"]
        done = harness.run([harness.WORKER, "eval", *flags])
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["loss"]


class IslandsRun(StoredRun):
    def start_worker(self, number):
        return super().start_worker(number, flags=["--ranks=2", "--island-shard=gradients"])


class TlsRun(StoredRun):
    """Its certificates are signed again with today's date, so that a stored run never expires.
    Keys, names, extensions and the registry stay as the release wrote them."""

    authority = "state/security"

    def __init__(self, source):
        super().__init__(source)
        ca, key = (Path(self.dir, self.authority, name) for name in ("ca.crt", "ca.key"))
        if ca.exists():
            openssl("x509", "-in", ca, "-key", key, "-out", ca)
        request, keep = self.path("request"), "-copy_extensions=copyall"
        for crt in Path(self.dir).rglob("tls.crt"):
            own_key = crt.with_suffix(".key")
            openssl("x509", "-x509toreq", keep, "-in", crt, "-key", own_key, "-out", request)
            openssl("x509", "-req", keep, "-in", request, "-CA", ca, "-CAkey", key, "-out", crt)
            shutil.copy(ca, crt.parent)

    def ctl(self, *arguments, credentials="state/operator"):
        return super().ctl("--credentials", self.path(credentials), *arguments)

    def invite(self, *arguments):
        done = self.ctl("invite", *arguments)
        assert done.returncode == 0, done.stderr
        return {"DILOCO_JOIN_TOKEN": done.stdout.strip()}


class TensorsRun(StoredRun):
    program = NAMED_WORKER

    def start_worker(self, number):
        command = [*self.program, self.write_worker_file(number)]
        self.workers[number] = self.start_program(command, f"worker-{number}")
        return self.workers[number]

    def final_loss(self):
        return float(re.search(r"final_loss=(\S+)", self.workers[0].log())[1])


class DeepTensorsRun(TensorsRun):
    program = (*NAMED_WORKER, "--deep")


class StockModelRun(StoredRun):
    """A run of the trainer transformers."""

    def start_worker(self, number):
        command = [*SITE, "--config", self.write_worker_file(number)]
        self.workers[number] = self.start_program(command, f"worker-{number}", ENV)
        return self.workers[number]

    def final_loss(self):
        table = self.ctl("history", self.path("state"), "--json").stdout
        return json.loads(table.splitlines()[-1])["loss"]


class PrivateTextRun(StoredRun):
    """Each site trains on a text of its own, and validates on a part of it."""

    def start_worker(self, number):
        return super().start_worker(number, flags=["--text", f"own-{number}.txt"])


class SftRun(StockModelRun):
    """A run of `diloco.sft`, whose packages must be on PYTHONPATH."""

    def start_worker(self, number):
        flags = ["--config=sft.yaml", f"--dataset_name=rows-{number}.jsonl"]
        env = {
            "PYTHONPATH": f"{ENV['PYTHONPATH']}:{os.environ['PYTHONPATH']}",
            "HF_DATASETS_CACHE": self.path("cache"),
            "DILOCO_COORDINATOR": f"127.0.0.1:{self.port}",
            "DILOCO_NAME": f"worker-{number}",
            "DILOCO_SCRATCH": f"scratch-{number}",
        }
        command = [sys.executable, "-m", "diloco.sft", *flags, f"--output_dir=model-{number}"]
        self.workers[number] = self.start_program(command, f"worker-{number}", ENV | env)
        return self.workers[number]


class BucketRun(StoredRun):
    """A store run. `objects` or `objects.zip` is put into a new server, and `state` is empty."""

    def __init__(self, source):
        self.server = store_server.Server("minio").__enter__()
        super().__init__(source)
        objects = Path(self.dir, "objects")
        if (source / "objects.zip").exists():
            shutil.unpack_archive(source / "objects.zip", objects)
        for path in filter(Path.is_file, objects.rglob("*")):
            self.server.put(f"genesis/{path.relative_to(objects)}", path.read_bytes())
        with open(self.path("run.yaml"), "a", encoding="utf-8") as out:
            store = {"url": f"s3://{store_server.BUCKET}/genesis", "endpoint": self.server.endpoint}
            out.write(f"store: {json.dumps(store | {'credentials': self.path('keys')})}\n")
        Path(self.path("keys")).write_text(
            f"[default]\naws_access_key_id = {store_server.ACCESS_KEY}\n"
            f"aws_secret_access_key = {store_server.SECRET_KEY}\n"
        )

    def __exit__(self, *_):
        super().__exit__()
        self.server.__exit__()

    def keep_only_objects(self):
        shutil.rmtree(self.path("state"))
        with zipfile.ZipFile(self.path("objects.zip"), "w", zipfile.ZIP_DEFLATED) as archive:
            for key in self.server.keys("genesis/"):
                archive.writestr(key.removeprefix("genesis/"), self.server.get(key))


class TlsBucketRun(TlsRun, BucketRun):
    """The store's CA cannot be signed again, so it lasts a century. `authority` has a copy."""

    authority = "authority"

    def create_authority(self):
        own = Path(self.path(self.authority))
        own.mkdir()
        key = "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc"
        files = "-keyout", own / "ca.key", "-out", own / "ca.crt"
        openssl("req", "-x509", "-subj", "/CN=DiLoCo CA", "-days", "36500", *key, *files)
        shutil.copytree(own, self.path("state/security"))
        registry = {"format": 1, "invitations": {}, "identities": {}}
        Path(self.path("state/security/registry.json")).write_text(json.dumps(registry))


def openssl(*arguments):
    done = harness.run(["openssl", *arguments])
    assert done.returncode == 0, done.stderr


KINDS = {
    "islands": IslandsRun,
    "tls": TlsRun,
    "init": TlsRun,
    "tensors": TensorsRun,
    "store": BucketRun,
    "tls_store": TlsBucketRun,
    "fast_tensors": DeepTensorsRun,
    "fast_store": BucketRun,
    "transformers": StockModelRun,
    "pretrained": StockModelRun,
    "sites": PrivateTextRun,
    "sft": SftRun,
}


def open_run(source):
    return KINDS.get(source.name, StoredRun)(source)


def checkpoint_header(scratch):
    """Returns the JSON header of the newest checkpoint in a scratch directory."""
    data = max(scratch.glob("checkpoint-*.ckpt")).read_bytes()
    (size,) = struct.unpack_from("<I", data, 12)
    return json.loads(data[16 : 16 + size])
