"""A run with TLS whose coordinator, store and workers are hosts of a namespaces.Network."""

import contextlib
import time
from pathlib import Path

import first_run
import harness
import namespaces
import store_server
from security_test import SecureCluster
from store_run import KEYS

NAME = "run.test"
SETTINGS = {
    "sync": {"interval": 2, "deadline": "auto"},
    "join": {"lease": "30s", "probe": False},
    "listen": {"control": '"[::]:7600"'},
}
# In int4, every fragment of this model still fills a packet, and the rate limit paces the rounds.
FIRST_RUN = first_run.settings({"model": {"hidden": 64, "ffn": 256}})


class RoutedRun(SecureCluster):
    """Workers find the coordinator by NAME. `leader` is the host on which it runs."""

    def __init__(self, workers=1, store=False, change=None):
        super().__init__(
            {"hosts": f"[{NAME}]"},
            harness.merged(SETTINGS, change or {}),
            workers=workers,
            rounds=harness.ENDLESS,
        )
        self.store = store
        self.stack = contextlib.ExitStack()

    def __enter__(self):
        with self.stack as stack:
            stack.callback(super().__exit__)
            self.network = stack.enter_context(namespaces.Network())
            self.leader = self.network.add_host("leader")
            self.network.name(NAME, self.leader.ip)
            if self.store:
                self._start_store()
            self.stack = stack.pop_all()
        return self

    def __exit__(self, *_):
        self.stack.close()

    def _start_store(self):
        server = store_server.Server("minio")
        self.store = self.network.add_host("store")
        Path(self.path("objects", store_server.BUCKET)).mkdir(parents=True)
        _, settings = server.minio_command()
        settings |= {"HOME": self.dir}
        address = f"{self.store.ip}:9000"
        command = ["env", "-i", *(f"{key}={value}" for key, value in settings.items())]
        command += [store_server.PROGRAMS["minio"], "server", "--quiet", "--address", address]
        self.start_program(self.store.command(*command, self.path("objects")), "minio")
        ready = ("curl", "-sf", "--noproxy", "*", f"http://{address}/minio/health/cluster")
        self.wait(lambda: self.leader.run(*ready).returncode == 0, "the store serves", pause=0.3)
        self.settings["store"] = {
            "url": f"s3://{store_server.BUCKET}/run",
            "endpoint": "http://store:9000",
            **self.settings.get("store", {}),
        }

    def ctl(self, *arguments, timeout=harness.PATIENCE):
        flags = ("--coordinator", "127.0.0.1:7600", "--credentials", self.operator)
        return harness.run(self.leader.command(harness.CTL, *flags, *arguments), timeout=timeout)

    def start_on(self, host, *flags):
        """Starts a coordinator whose state directory is named after its host."""
        file = self.write_settings(f"{host.name}.yaml", {"state": {"dir": f"state-{host.name}"}})
        command = [harness.COORDINATOR, "--config", file]
        command += harness.DEBUG
        return self.start_program(host.command(*command, *flags), host.name, KEYS)

    def follow(self, host, process):
        """Waits until the coordinator on `host` leads."""
        self.leader, self.coordinator = host, process
        self.operator = self.path(f"state-{host.name}", "operator")
        self.wait_log(process, " serving ")

    def lead(self):
        self.follow(self.leader, self.start_on(self.leader))

    def worker_command(self, path: str) -> list[str]:
        return [harness.WORKER, "run", "--config", path]

    def work(self, number, host, *flags, env=None, change=None):
        """Starts worker-NUMBER. Its rate limit keeps the rounds from using a whole core."""
        settings = {
            "coordinator": f"{NAME}:7600",
            "checkpoint": {"every": "1h", "with_update": False},
            "bulk": {"max_rate": "128KiB/s"},
        }
        path = self.write_worker_file(number, settings | (change or {}))
        if env is None:
            env = {"DILOCO_JOIN_TOKEN": self.invite(f"worker-{number}")}
        command = host.command(*self.worker_command(path), *flags)
        self.workers[number] = self.start_program(command, f"worker-{number}", env)
        return self.workers[number]

    def doctor_on(self, host):
        """The findings on the link. The missing device spares the training steps."""
        env = {"DILOCO_JOIN_TOKEN": self.invite("doctor"), "DILOCO_SCRATCH": self.path("doctor")}
        return host.run(harness.WORKER, "doctor", "--device", "cuda:63", env=env).stdout

    def row(self, number):
        rows = (self.try_status() or {}).get("workers", [])
        return next((row for row in rows if row["name"] == f"worker-{number}"), {})

    def wait_training(self, number=0):
        """Waits for two more updates of a worker, since it may have made the first one earlier.
        Returns the seconds that this took."""
        began = time.monotonic()
        goal = int(self.row(number).get("rounds_folded", 0)) + 2

        def arrived():
            if self.workers[number].code() is not None:
                self.fail(f"worker-{number} has ended")
            return int(self.row(number).get("rounds_folded", 0)) >= goal

        self.wait(arrived, f"worker-{number} trains", pause=0.5)
        return time.monotonic() - began
