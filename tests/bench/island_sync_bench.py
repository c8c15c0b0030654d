#!/usr/bin/env python3
"""Measures what a blocking sync and a checkpoint cost each rank of an island on Gloo.

One worker trains on loopback with tiny batches. A sync lasts from the end of an interval's last
step until the new version is applied. For each rank, this prints the median CPU time of a sync and
the peak of the memory that is not a mapped file. It then asks for checkpoints, and prints how long
training pauses for one. Set DILOCO_BIN to measure another build.
"""

import argparse
import contextlib
import json
import os
import re
import signal
import statistics
import sys
import time
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness

STEPS = "diloco_worker_step_duration_seconds"
MERGES = "diloco_worker_stall_seconds_count"
POLL_SECONDS = 0.02


def cpu_seconds(pid: int) -> float:
    """Leaves out the threads that serve metrics, since only this script keeps them busy."""

    def ticks(stat: str) -> int:
        return sum(map(int, stat.rsplit(")", 1)[1].split()[11:13]))

    total = ticks(Path(f"/proc/{pid}/stat").read_text())
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with contextlib.suppress(OSError):  # The thread may have ended.
            stat = (thread / "stat").read_text()
            total -= ticks(stat) if "(civetweb" in stat else 0
    return total / os.sysconf("SC_CLK_TCK")


def figure(name: str, text: str) -> float:
    return float(re.search(rf"^{name}:?\s+(\S+)", text, re.MULTILINE)[1])


class Island:
    """A running worker, whose memory is sampled whenever something is awaited."""

    def __init__(self, cluster: harness.Cluster, ranks: int, shard: str) -> None:
        self.cluster, self.port = cluster, harness.free_port()
        change = {
            "checkpoint": {"every": "1h", "with_update": False},
            "listen": {"metrics": f"127.0.0.1:{self.port}"},
        }
        flags = [f"--ranks={ranks}", f"--island-shard={shard}"] if ranks > 1 else []
        self.worker = cluster.start_worker(0, flags=flags, change=change)
        cluster.wait_log(self.worker, "has the global model", timeout=900)
        found = dict(re.findall(r"rank=(\d+) ranks=\d+ pid=(\d+)", self.worker.log()))
        self.pids = [int(found.get(str(rank), self.worker.pid)) for rank in range(ranks)]
        self.peaks = [0.0] * ranks

    def metric(self, name: str) -> float:
        return figure(name, harness.get(f"http://127.0.0.1:{self.port}/metrics")[1])

    def cpu_at(self, name: str, count: float) -> list[float]:
        """Waits until a metric reaches `count`, and returns each rank's CPU time."""

        def reached() -> bool:
            for rank, pid in enumerate(self.pids):
                held = 1024 * figure("RssAnon", Path(f"/proc/{pid}/status").read_text())
                self.peaks[rank] = max(self.peaks[rank], held)
            return self.metric(name) >= count

        self.cluster.wait(reached, name, timeout=900, pause=POLL_SECONDS)
        return [cpu_seconds(pid) for pid in self.pids]


def measure_syncs(island: Island, rounds: int) -> None:
    costs = []
    for number in range(1, rounds + 2):
        before = island.cpu_at(f"{STEPS}_count", number)
        after = island.cpu_at(MERGES, number)
        costs.append([end - begin for begin, end in zip(before, after, strict=True)])
    for rank, seconds in enumerate(zip(*costs[1:], strict=True)):
        each = " ".join(f"{value:.2f}" for value in seconds)
        print(
            f"rank {rank}: {statistics.median(seconds):.2f} s of CPU a sync ({each}),"
            f" peak {island.peaks[rank] / 1e6:.0f} MB"
        )


def measure_checkpoints(island: Island, count: int) -> None:
    """A pause is the time outside steps, from the request until two more steps have ended."""
    pauses = []

    def idle_at(steps: float) -> float:
        island.cpu_at(f"{STEPS}_count", steps)
        return time.monotonic() - island.metric(f"{STEPS}_sum")

    for number in range(1, count + 1):
        steps = island.metric(f"{STEPS}_count") + 1
        before = idle_at(steps)
        os.kill(island.pids[0], signal.SIGUSR1)
        pauses.append(idle_at(steps + 2) - before)
        written = Path(island.cluster.path("scratch-0", f"checkpoint-{number:06}.ckpt"))
        island.cluster.wait(written.exists, "the checkpoint", timeout=900)
    each = " ".join(f"{value:.2f}" for value in pauses)
    print(f"training pauses {statistics.median(pauses):.2f} s for a checkpoint ({each})")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--ranks", type=int, default=4)
    parser.add_argument("--shard", default="optimizer")
    parser.add_argument("--layers", type=int, default=8, help="12.6 M parameters each")
    parser.add_argument("--rounds", type=int, default=3, help="0 measures no sync")
    parser.add_argument("--checkpoints", type=int, default=3)
    parser.add_argument("--sync", type=json.loads, default={}, help="run-file keys, as JSON")
    args = parser.parse_args()
    for measure, count, interval in (
        (measure_syncs, args.rounds, 1),
        (measure_checkpoints, args.checkpoints, 1000),
    ):
        if count == 0:
            continue
        change = {
            "model": {"layers": args.layers, "hidden": 1024, "heads": 16, "ffn": 2736},
            "data": {"seq_len": 8},
            "train": {"batch_tokens": 8 * args.ranks, "optimizer": {"lr": 0.0001}},
            "sync": {**args.sync, "interval": interval},
            "join": {"probe": False},
            "state": {"image_every": 100},
        }
        with harness.Cluster(workers=1, rounds=1000, change=change) as cluster:
            cluster.start_coordinator()
            measure(Island(cluster, args.ranks, args.shard), count)


if __name__ == "__main__":
    main()
