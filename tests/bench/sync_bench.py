#!/usr/bin/env python3
"""Times a synchronisation of the real daemons beside a gloo all-reduce.

Two workers train on loopback with tiny batches. A sync is an interval's time minus its
inner steps, for the worker that waited less. The baseline is OpenDiLoCo's: two processes
subtract, all-reduce in fp32 and take a Nesterov step. Also prints a worker's disk writes
and peak memory, beside `dilococtl plan`. Exits with 1 if a sync takes more than three
times the baseline, or with overlap, if the training thread's own work takes more than
0.3 times. With --link, it compares a pipelined sync with a plain one instead, and exits
with 1 above 0.6 times.
"""

import argparse
import contextlib
import json
import os
import re
import statistics
import subprocess
import sys
import time
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import harness
import proxy

WARM_UP = 2


def gloo_rank(rank, parameters, store):
    import torch
    import torch.distributed as dist

    torch.set_num_threads(1)
    dist.init_process_group("gloo", f"file://{store}", rank=rank, world_size=2)
    # Cache-sized tensors are faster than one flat buffer.
    thetas, locals_ = (torch.ones(parameters).split(1 << 20) for _ in range(2))
    for theta in thetas:
        theta.grad = torch.zeros_like(theta)
    outer = torch.optim.SGD(thetas, lr=0.7, momentum=0.9, nesterov=True)
    times = []
    for _ in range(WARM_UP + 5):
        dist.barrier()
        begin = time.perf_counter()
        for theta, local in zip(thetas, locals_, strict=True):
            dist.all_reduce(torch.sub(theta, local, out=theta.grad))
            theta.grad /= 2
        outer.step()
        for theta, local in zip(thetas, locals_, strict=True):
            local.copy_(theta)
        times.append(time.perf_counter() - begin)
    dist.destroy_process_group()
    print(statistics.median(times[WARM_UP:]))


def gloo_seconds(parameters, store):
    command = [sys.executable, __file__, "--gloo", str(parameters), store]
    env = {**os.environ, "GLOO_SOCKET_IFNAME": "lo"}
    ranks = [subprocess.Popen([*command, r], stdout=subprocess.PIPE, env=env) for r in "01"]
    return max(float(rank.communicate()[0]) for rank in ranks)


def number_after(name, text):
    return float(re.search(rf"^{name}:?\s+(\S+)", text, re.MULTILINE)[1])


def proc(process, file, name):
    return number_after(name, Path(f"/proc/{process.pid}/{file}").read_text())


def metric(port, name):
    return number_after(name, harness.get(f"http://127.0.0.1:{port}/metrics")[1])


def start(cluster, ports, tls, links=()):
    if tls:
        os.environ["DILOCO_CREDENTIALS"] = cluster.path("state", "operator")
    cluster.start_coordinator()
    for number, port in enumerate(ports):
        token = cluster.ctl("invite", f"worker-{number}").stdout if tls else ""
        change = {
            "checkpoint": {"every": "1h", "with_update": False},
            "listen": {"metrics": f"127.0.0.1:{port}"},
        }
        if links:
            change["coordinator"] = links[number].address
        cluster.start_worker(number, env={"DILOCO_JOIN_TOKEN": token}, change=change)


def time_syncs(cluster, ports, interval, rounds):
    """Each interval's seconds without steps. For a mean interval, worker 0's bytes written and own
    work, and the daemons' CPU time less the time in steps, which needs an idle machine."""
    marks = [[], []]  # Taken just after the first step of each interval.
    for worker in cluster.workers.values():
        cluster.wait_log(worker, "has the global model")

    def measured():
        for number, seen in enumerate(marks):
            page = harness.get(f"http://127.0.0.1:{ports[number]}/metrics")[1]
            steps = number_after("diloco_worker_step_duration_seconds_count", page)
            if steps > (1 + len(seen)) * interval:
                busy = number_after("diloco_worker_step_duration_seconds_sum", page)
                written = proc(cluster.workers[number], "io", "write_bytes")
                own = number_after("diloco_worker_sync_work_seconds_total", page)
                daemons = [cluster.workers[number], *[cluster.coordinator] * number]
                cpu = sum(sum(psutil.Process(each.pid).cpu_times()[:2]) for each in daemons)
                seen.append((time.monotonic() - busy, written, own, cpu - busy))
        return min(map(len, marks)) > rounds

    cluster.wait(measured, "the measured rounds", timeout=900, pause=0.05)
    syncs = [min(seen[i + 1][0] - seen[i][0] for seen in marks) for i in range(rounds)]
    cpu = sum(seen[rounds][3] - seen[0][3] for seen in marks) / rounds
    return syncs, *((marks[0][rounds][i] - marks[0][0][i]) / rounds for i in (1, 2)), cpu


def print_footprint(cluster, written):
    for worker in cluster.workers.values():
        worker.freeze()
    cluster.settings["train"]["tokens"] = cluster.status()["folded_tokens"]
    cluster.write_run_file()
    plan = json.loads(cluster.ctl("plan", cluster.path("run.yaml"), "--json").stdout)
    count = plan["parameters"]
    peak = 1024 * proc(cluster.workers[0], "status", "VmHWM")
    held = 1024 * proc(cluster.coordinator, "status", "RssAnon")
    print(f"{count / 1e6:.1f} M parameters; bytes a parameter:")
    print(f"  worker writes {written / count:.1f} an interval")
    print(f"  worker peak {peak / count:.1f} (plan {plan['worker_bytes'] / count:.1f})")
    print(f"  coordinator {held / count:.1f} (plan {plan['coordinator_bytes'] / count:.1f})")
    stored = sum(f.stat().st_size for f in Path(cluster.path("state")).rglob("*") if f.is_file())
    print(f"  state directory {stored / count:.1f} (plan {plan['disk_bytes'] / count:.1f})")
    return count


def print_phases(cluster, port):
    beat = cluster.status()["workers"][0]["progress"]
    name = "diloco_coordinator_fold_seconds"
    print("phases, in seconds; the upload is the rest:")
    print(f"  outer step {metric(port, name + '_sum') / metric(port, name + '_count'):.2f}")
    for phase in ("encode", "download", "apply"):
        print(f"  {phase} {beat[phase + '_seconds']:.2f}")


def compare_on_link(change, ports, megabits, rounds):
    means = []
    for stagger in (True, False):
        sync = {"down": "fp16", **change["sync"], "stagger": stagger}
        with contextlib.ExitStack() as stack:
            cluster = harness.Cluster(rounds=100, change=change | {"sync": sync})
            stack.enter_context(cluster)
            rate = int(megabits * 1e6 / 8)
            links = [
                stack.enter_context(proxy.Proxy(cluster.port, rate=rate, delay_ms=10))
                for _ in ports
            ]
            start(cluster, ports, False, links)
            means.append(statistics.mean(time_syncs(cluster, ports, sync["interval"], rounds)[0]))
    print(f"one fragment {means[0]:.2f} s, pipelined {means[1]:.2f} s: {means[1] / means[0]:.2f}x")
    return int(means[1] > 0.6 * means[0])


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--layers", type=int, default=8, help="12.6 M parameters each")
    parser.add_argument("--rounds", type=int, default=8, help="every eighth writes a snapshot")
    parser.add_argument("--sync", type=json.loads, default={}, help="run-file keys, as JSON")
    parser.add_argument("--tls", action="store_true")
    parser.add_argument("--link", type=float, help="Mbit/s of each worker's link")
    parser.add_argument("--gloo", nargs=3, help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.gloo:
        return gloo_rank(int(args.gloo[2]), int(args.gloo[0]), args.gloo[1])
    page, *ports = (harness.free_port() for _ in range(3))
    sync = {"interval": 2, **args.sync}
    change = {
        "model": {"layers": args.layers, "hidden": 1024, "heads": 16, "ffn": 2736},
        "data": {"seq_len": 8},
        "train": {"batch_tokens": 8, "optimizer": {"lr": 0.0001}},
        "sync": sync,
        "join": {"probe": False},
        "state": {"image_every": 8},
        "listen": {"metrics": f"127.0.0.1:{page}"},
        **({"security": {"tls": "auto"}} if args.tls else {}),
    }
    if args.link:
        return compare_on_link(change, ports, args.link, args.rounds)
    with harness.Cluster(rounds=100, change=change) as cluster:
        start(cluster, ports, args.tls)
        syncs, written, own, cpu = time_syncs(cluster, ports, sync["interval"], args.rounds)
        parameters = print_footprint(cluster, written)
        print_phases(cluster, page)
        for process in (cluster.coordinator, *cluster.workers.values()):
            process.kill()
        gloo = gloo_seconds(parameters, cluster.path("gloo"))
    mean = statistics.mean(syncs)
    print("syncs:", *(f"{seconds:.2f}" for seconds in syncs))
    print(f"mean {mean:.2f} s, gloo {gloo:.2f} s: {mean / gloo:.2f}x; {cpu:.2f} CPU s a sync")
    if not sync.get("overlap", sync.get("preset") in ("streaming", "decoupled")):
        return int(mean > 3 * gloo)
    print(f"the training thread's own work {own:.2f} s: {own / gloo:.2f}x")
    return int(own > 0.3 * gloo)


if __name__ == "__main__":
    sys.exit(main())
