"""A real coordinator, and Python workers forked from the test's process."""

import gc
import itertools
import multiprocessing
import os
import sys
import threading
from pathlib import Path

import torch
import torch._dynamo  # Every optimiser imports it: do so before forking.
import torch.distributed as dist
from safetensors.torch import load_file
from torch import nn

ROOT = Path(__file__).resolve().parents[2]
sys.path += [str(ROOT / "tests/e2e"), str(ROOT / "worker/python")]
import harness  # noqa: E402

import diloco  # noqa: E402
from diloco._coordinator.status import parse_history  # noqa: E402

torch.set_num_threads(1)
# PyTorch makes its thread pool again at the first use after a fork, and aborts if two threads race
# to do so. The child's only thread therefore goes first.
os.register_at_fork(after_in_child=lambda: torch.set_num_threads(torch.get_num_threads()))
gc.set_threshold(100_000)  # A full collection walks all of torch and transformers.
os.environ["GLOO_SOCKET_IFNAME"] = "lo"
INTERVAL = 4
TOKENS = 8


class Net(nn.Module):
    """Has tied and frozen tensors, in sizes that shard unevenly."""

    def __init__(self, width=13, norm=nn.LayerNorm):
        super().__init__()
        torch.manual_seed(0)
        self.embed = nn.Embedding(17, width)
        self.blocks = nn.Sequential(nn.Linear(width, 33), nn.Tanh(), norm(33), nn.Linear(33, width))
        self.head = nn.Linear(width, 17)
        self.head.weight = self.embed.weight
        self.head.bias.requires_grad = False

    def forward(self, ids):
        return nn.functional.cross_entropy(self.head(self.blocks(self.embed(ids))), (ids + 1) % 17)


def data(seed):
    generator = torch.Generator().manual_seed(seed)
    return (torch.randint(17, (TOKENS,), generator=generator) for _ in itertools.count())


def adam(model):
    return torch.optim.AdamW(model.parameters(), lr=0.01, eps=1e-4)


def step(model, optimizer, batch):
    loss = model(batch)
    loss.backward()
    optimizer.step()
    optimizer.zero_grad()
    return loss


def hang(*_):
    """Never returns. signal.pause would, on a SIGCHLD, for which a DataLoader leaves a handler."""
    threading.Event().wait()


def children():
    return set(map(int, Path("/proc/thread-self/children").read_text().split()))


class Run(harness.Cluster):
    leases = False

    def __init__(self, model=None, workers=1, rounds=5, **change):
        super().__init__(workers)
        del self.settings["data"], self.settings["eval"]
        self.settings["model"] = {"from": "initial.safetensors"}
        tokens = rounds * workers * INTERVAL * TOKENS
        self.settings["train"] = {"tokens": tokens, "batch_tokens": TOKENS}
        self.settings["sync"]["interval"] = INTERVAL
        self.settings = harness.merged(self.settings, change)
        self.address = f"127.0.0.1:{self.port}"
        self.initial = self.path("initial.safetensors")
        self._model = model
        self._forks = []

    def __enter__(self):
        if self._model is not None:
            diloco.save_initial(self._model, self.initial)
            self.start_coordinator()
        return self

    def __exit__(self, *_):
        for process in self._forks:
            process.kill()
            process.join()
        super().__exit__()

    def start_coordinator(self):
        """Waits for its log, which costs less than asking with dilococtl."""
        super().start_coordinator(ready=False)
        self.wait_log(self.coordinator, " serving ")
        return self.coordinator

    def ctl(self, *arguments, **more):
        if "security" in self.settings:
            arguments = ("--credentials", self.path("state", "operator"), *arguments)
        return super().ctl(*arguments, **more)

    def must(self, *arguments):
        done = self.ctl(*arguments)
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout

    def initial_tensors(self):
        found = load_file(self.initial)
        return {name: found[name] for name in found if not name.startswith("diloco.file.")}

    def history(self) -> list[diloco.Round]:
        done = harness.run([harness.CTL, "history", self.path("state"), "--csv"])
        return parse_history(done.stdout)

    def folded(self):
        return int(self.status().get("folded_tokens", 0))

    def worker(self, model, optimizer, site=0, **options):
        name = f"site-{site}"
        defaults = {"coordinator": self.address, "name": name, "scratch": self.path(name)}
        return diloco.Worker(model, optimizer, **{**defaults, **options})

    def fork(self, function, *arguments):
        process = multiprocessing.get_context("fork").Process(target=function, args=arguments)
        process.start()
        self._forks.append(process)
        return process

    def fork_ranks(self, function, site, size):
        def rank_main(rank):
            store = "file://" + self.path(f"store-{site}")
            dist.init_process_group("gloo", store, rank=rank, world_size=size)
            function(site, rank)
            dist.barrier()

        for rank in range(size):
            self.fork(rank_main, rank)

    def join_forks(self):
        def ended():
            codes = [process.exitcode for process in self._forks]
            if any(codes):
                self.fail(f"the forked workers ended with {codes}")
            return None not in codes

        self.wait(ended, "the forked workers end")

    def export(self, *flags, out="export"):
        self.must("export", "--out", self.path(out), *flags)
        return load_file(self.path(out, "model.safetensors"))


def assert_holds(model, tensors, atol=0):
    state = model.state_dict()
    for name, wanted in tensors.items():
        found = state[name]
        found = found.full_tensor() if hasattr(found, "full_tensor") else found
        torch.testing.assert_close({name: found}, {name: wanted}, rtol=0, atol=atol)
