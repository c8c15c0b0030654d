"""The driver's guard for unfinished copies and its hung collective, as PyTorch sees them."""

import signal
import sys

from support import VALUES, Case, harness

# Each case runs in a forked process, so that torch is imported once.
COPIES = """
import multiprocessing, resource, torch

def download(host, device):
    host.copy_(device, non_blocking=True)

def upload(host, device):
    device.copy_(host, non_blocking=True)

def nothing():
    pass

def poll():
    event = torch.cuda.Event()
    event.record()
    assert event.query()

def case(copy, wait, touch):
    host, device = torch.zeros(1 << 16, pin_memory=True), torch.ones(1 << 16, device="cuda")
    copy(host, device)
    copy(host[100:], device[100:])
    wait()
    touch(host)

resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
for copy in (download, upload):
    for wait in (nothing, torch.cuda.synchronize, poll):
        for touch in (torch.sum, torch.zero_):
            process = multiprocessing.get_context("fork").Process(
                target=case, args=(copy, wait, touch)
            )
            process.start()
            process.join()
            if process.exitcode:
                print(copy.__name__, wait.__name__, touch.__name__, process.exitcode, flush=True)
"""
HANG = """
import os, torch, torch.distributed as dist

dist.init_process_group("nccl", store=dist.HashStore(), rank=0, world_size=1)
values, stream = torch.ones(8, device="cuda"), torch.cuda.current_stream()
dist.all_reduce(values)
before = stream.record_event()
work = dist.all_reduce(values, async_op=True)
assert stream.query() and not work.is_completed()
work.wait()
assert before.query() and not stream.query() and not stream.record_event().query()
os._exit(0)
"""
STRICT_VALUES = """
import ctypes, os, resource, signal, torch, torch.distributed as dist

assert torch.empty(8, device="cuda").isnan().all()
dist.init_process_group("nccl", store=dist.HashStore(), rank=0, world_size=1)
values = torch.ones(8, device="cuda")
work = dist.all_reduce(values, async_op=True)
assert values.isnan().all()
work.wait()
assert values.sum() == 8
resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
if os.fork():
    assert os.WTERMSIG(os.wait()[1]) == signal.SIGSEGV
else:
    ctypes.string_at(values.data_ptr(), 4)
os._exit(0)
"""


class Driver(Case):
    def python(self, script, **settings):
        env = {**self.machine(**settings).env, "OMP_NUM_THREADS": "1"}
        done = harness.run([sys.executable, "-c", script], env=env)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout.splitlines()

    def test_only_a_host_that_races_with_a_copy_faults(self):
        races = ("download nothing sum", "download nothing zero_", "upload nothing zero_")
        self.assertEqual(self.python(COPIES), [f"{race} {-signal.SIGSEGV}" for race in races])

    def test_what_follows_a_hung_collective_is_not_ready(self):
        self.python(HANG, hung_collective=2)

    def test_values_are_hidden_from_the_host_and_until_a_collective_is_awaited(self):
        self.python(STRICT_VALUES, values=VALUES)


if __name__ == "__main__":
    harness.main()
