#!/usr/bin/env python3
"""Measures runs in an object store, with real daemons whose workers do not train.

links: Times a sync with and without the store. Each worker has its own rate-limited link, and
the coordinator has one of the same rate. The store and the aggregators have no limit. Exits with
1 unless the store makes a sync 4 times as fast, with under 1% of the bytes at the coordinator.

sizes: Gives the round time and the peak memory of the coordinator and of an aggregator for each
model size. Exits with 1 if either process grows by 100 MB from the first size to the last, or if
the time grows by more than 1.2 times the ratio of the sizes.

takeover: Kills the leader of a tiny run of native workers in mid-round, and times the standby until
it serves. Exits with 1 above 45 s.

In the first two, a worker is diloco-bridge, the daemon of the Python package, with a thread of this
script in place of the training loop. A sync lasts from the moment when all workers finish their
step until the last one is granted its next. The store and the workers' files are below TMPDIR.
"""

import argparse
import concurrent.futures
import contextlib
import json
import mmap
import os
import random
import re
import secrets
import shutil
import socket
import statistics
import struct
import subprocess
import sys
import threading
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness
import proxy
import store_server
from store_proxies import ConnectProxy
from store_run import KEYS, LocalRun, StoreRun

TENSOR = (1000, 1000)
WINDOW_BYTES = 16 << 20
PATIENCE = 3600


def tensor_names(millions):
    return [f"tensor{number:05}" for number in range(millions)]


def write_zeros(path, names):
    """Writes the starting weights as a sparse safetensors file."""
    size = 4 * TENSOR[0] * TENSOR[1]
    header = {
        name: {"dtype": "F32", "shape": TENSOR, "data_offsets": [n * size, (n + 1) * size]}
        for n, name in enumerate(names)
    }
    text = json.dumps(header).encode()
    text += b" " * (-len(text) % 8)
    with open(path, "wb") as out:
        out.write(struct.pack("<Q", len(text)) + text)
        out.truncate(out.tell() + size * len(names))


class IdleWorker:
    """Speaks the messages of worker/python/bridge/README.md. Its parameters are fixed noise."""

    def __init__(self, run, number, names, env):
        draw = random.Random(number)
        tile = struct.pack("4096f", *(draw.gauss(0, 0.01) for _ in range(4096)))
        self._noise = memoryview(tile * (WINDOW_BYTES // len(tile)))
        memory = os.memfd_create("window")
        os.ftruncate(memory, WINDOW_BYTES)
        self._window = mmap.mmap(memory, 0)
        ours, theirs = socket.socketpair()
        self._log = run.path(f"worker-{number}.log")
        with theirs, open(self._log, "wb") as log:
            self._process = subprocess.Popen(
                [Path(harness.BIN, "diloco-bridge"), str(theirs.fileno()), str(memory)],
                pass_fds=(theirs.fileno(), memory),
                stdin=subprocess.PIPE,
                stderr=log,
                env=os.environ | env,
            )
        os.close(memory)
        with ours:
            self._lines = ours.makefile("rwb")
        self._answer = {
            "coordinator": run.address,
            "name": f"worker-{number}",
            "scratch": run.path(f"scratch-{number}"),
            "rank": 0,
            "ranks": 1,
            "local_ranks": 1,
            "host": "127.0.0.1",
            "secret": secrets.token_hex(16),
            "tensors": [(name, TENSOR, "parameter") for name in names],
            "dtypes": dict.fromkeys(names, "torch.float32"),
            "hidden": {},
        }

    def close(self):
        self._process.kill()
        self._process.wait()

    def advance(self):
        """Joins or finishes a step, and returns when the next step is granted."""
        while True:
            self._lines.write(json.dumps(self._answer).encode() + b"\n")
            self._lines.flush()
            request = json.loads(self._lines.readline() or '{"op": "gone"}')
            if request["op"] == "step":
                self._answer = {"loss": 1.0, "tokens": request["tokens"], "lr": 0.001}
                return
            if request["op"] not in ("read", "write", "version"):
                raise AssertionError(f"{request}\n{harness.tail(self._log)}")
            for _, _, at, count in request["slices"][0] if request["op"] == "read" else ():
                self._window[4 * at : 4 * (at + count)] = self._noise[: 4 * count]
            self._answer = {"show": False} if request["op"] == "version" else {}


def configure(run, args, millions):
    names = tensor_names(millions)
    write_zeros(run.path("initial.safetensors"), names)
    del run.settings["data"], run.settings["train"]["optimizer"]
    run.settings["model"] = {"from": "initial.safetensors"}
    run.settings["sync"] = {"interval": 1, "deadline": "2h", "up": args.up, "down": args.down}
    run.settings["screen"] = {"replay": False}
    run.settings["join"]["lease"] = "10m"
    run.settings["keep"] = {"last": 2, "every": 0}
    return names


@contextlib.contextmanager
def fleet(run, names, envs):
    """Yields a function that takes all workers to their next step and returns the seconds."""
    with concurrent.futures.ThreadPoolExecutor(len(envs)) as pool, contextlib.ExitStack() as stack:
        workers = [
            stack.enter_context(contextlib.closing(IdleWorker(run, number, names, env)))
            for number, env in enumerate(envs)
        ]

        def advance():
            begin = time.monotonic()
            calls = [pool.submit(worker.advance) for worker in workers]
            for call in concurrent.futures.as_completed(calls, PATIENCE):
                call.result()
            return time.monotonic() - begin

        advance()
        yield advance


def carried(links):
    return sum(stats["up"] + stats["down"] for stats in (link.stats() for link in links))


def time_on_links(args, server):
    """Returns a sync's seconds, and its bytes on the workers' links and on the coordinator's."""
    settings = {"workers": args.workers, "rounds": harness.ENDLESS}
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        front_door = harness.free_port()
        run = StoreRun(server, **settings) if server else LocalRun(**settings)
        routes = {front_door: None} | ({server.port: server.port} if server else {})
        gateway = enter(ConnectProxy(routes))
        # The coordinator's requests to the store have a second link, which it hardly uses.
        inbound, outbound = enter(proxy.Proxy(run.port)), enter(proxy.Proxy(gateway.port))
        routes[front_door] = int(inbound.address.rpartition(":")[2])
        links = [enter(proxy.Proxy(gateway.port)) for _ in range(args.workers)]
        names = configure(enter(run), args, args.millions)
        if server:
            run.start_coordinator(env=KEYS | {"DILOCO_PROXY": outbound.address})
            run.address = inbound.address
            run.start_aggregators(args.aggregators)
        else:
            run.start_coordinator()
        run.address = f"127.0.0.1:{front_door}"
        advance = enter(fleet(run, names, [{"DILOCO_PROXY": link.address} for link in links]))
        advance()
        for link in (inbound, outbound, *links):
            link.set("rate", int(args.link * 1e6 / 8))
        groups = links, (inbound, outbound)
        before = [carried(group) for group in groups]
        seconds = statistics.median(advance() for _ in range(args.rounds))
        moved = [(carried(g) - old) / args.rounds for g, old in zip(groups, before, strict=True)]
    print(
        f"{'store' if server else 'local'}: {seconds:.2f} s a sync; {moved[0] / 1e6:.1f} MB on the "
        f"workers' links, {moved[1] / 1e6:.3f} MB on the coordinator's",
        flush=True,
    )
    return seconds, *moved


def compare_links(args):
    print(f"{args.millions} M parameters, {args.workers} workers, {args.link:g} Mbit/s", flush=True)
    local = time_on_links(args, None)[0]
    with store_server.Server(args.server) as server:
        seconds, workers, coordinator = time_on_links(args, server)
    ratio, share = local / seconds, coordinator / workers
    print(f"{ratio:.2f} times as fast with the store; the coordinator has {share:.3%} of the bytes")
    return int(ratio < 4 or share >= 0.01)


def status_bytes(process, *names):
    text = Path(f"/proc/{process.pid}/status").read_text()
    return sum(1024 * int(re.search(rf"{name}:\s+(\d+)", text)[1]) for name in names)


@contextlib.contextmanager
def sampled(sample):
    """Yields a list with the largest value of `sample` so far."""
    peak, done = [sample()], threading.Event()

    def watch():
        while not done.wait(0.5):
            peak[0] = max(peak[0], sample())

    thread = threading.Thread(target=watch)
    thread.start()
    try:
        yield peak
    finally:
        done.set()
        thread.join()


def measure_size(args, millions):
    """Returns a round's seconds, and the peak bytes of the coordinator and of an aggregator."""
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        server = enter(store_server.Server(args.server))
        run = enter(StoreRun(server, workers=args.workers, rounds=harness.ENDLESS))
        unused = shutil.disk_usage(run.dir).used
        disk = enter(sampled(lambda: shutil.disk_usage(run.dir).used - unused))
        names = configure(run, args, millions)
        run.wait_log(run.start_coordinator(ready=False), "serving run=", PATIENCE)
        at_start = status_bytes(run.coordinator, "VmHWM")
        # The start reads the starting weights. Its peak is reported apart.
        Path(f"/proc/{run.coordinator.pid}/clear_refs").write_text("5")
        aggregators = run.start_aggregators(args.aggregators)
        advance = enter(fleet(run, names, [{}] * args.workers))
        seconds = statistics.median(advance() for _ in range(args.rounds))
        coordinator = status_bytes(run.coordinator, "VmHWM")
        aggregator = max((status_bytes(each, "VmHWM") for each in aggregators), default=0)
        own_tasks = run.tasks_done("coordinator")
    print(
        f"{millions} M: {seconds:.2f} s a round; peak resident MB: coordinator "
        f"{coordinator / 1e6:.0f} ({at_start / 1e6:.0f} while creating the run), aggregator "
        f"{aggregator / 1e6:.0f}; {own_tasks:.0f} outer-step tasks in the coordinator; "
        f"{disk[0] / 1e9:.1f} GB of disk",
        flush=True,
    )
    return seconds, coordinator, aggregator


def compare_sizes(args):
    print(f"{args.workers} workers, {args.up} up, {args.down} down", flush=True)
    results = [measure_size(args, millions) for millions in args.millions]
    first, last = results[0], results[-1]
    ratio, growth = last[0] / first[0], [(last[i] - first[i]) / 1e6 for i in (1, 2)]
    print(f"time {ratio:.1f}x; coordinator {growth[0]:+.0f} MB, aggregator {growth[1]:+.0f} MB")
    return int(max(growth) >= 100 or ratio > 1.2 * args.millions[-1] / args.millions[0])


def time_takeover(_):
    with store_server.Server("minio") as server, StoreRun(server, front=True) as run:
        hold = run.front.hold("PUT .*/uploads/f00/r000002/")
        run.start_all()
        run.wait_held(hold)
        leader = run.coordinator
        run.move("standby")
        standby = run.start_coordinator(ready=False, flags=["--standby"])
        run.wait_log(standby, "standing by")
        began = time.monotonic()
        leader.kill()
        hold.release()
        run.wait_log(standby, "serving run=")
        seconds = time.monotonic() - began
        run.finish()
    print(f"the standby serves {seconds:.1f} s after the leader was killed")
    return int(seconds > 45)


def main():
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    modes = parser.add_subparsers(required=True)
    links, sizes = modes.add_parser("links"), modes.add_parser("sizes")
    links.add_argument("--millions", type=int, default=8, help="parameters")
    links.add_argument("--link", type=float, default=40, help="Mbit/s in each direction")
    sizes.add_argument("--millions", type=int, nargs="+", default=[100, 1000], help="parameters")
    for mode in (links, sizes):
        mode.add_argument("--server", choices=store_server.PROGRAMS, default="minio")
        mode.add_argument("--rounds", type=int, default=2, help="how many are measured")
        for flag in ("--workers", "--aggregators"):
            mode.add_argument(flag, type=int)
        for flag in ("--up", "--down"):
            mode.add_argument(flag, help="a codec")
    links.set_defaults(run=compare_links, workers=8, aggregators=2, up="fp16", down="fp16")
    sizes.set_defaults(run=compare_sizes, workers=1, aggregators=1, up="fp16", down="fp32")
    modes.add_parser("takeover").set_defaults(run=time_takeover)
    args = parser.parse_args()
    return args.run(args)


if __name__ == "__main__":
    sys.exit(main())
