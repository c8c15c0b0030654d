#!/usr/bin/env python3
"""Measures what diloco.Worker adds to a step, and its sync beside the native worker's.

A step's cost is the difference between loops with and without a Worker, on a tiny model.
Syncs are timed as in sync_bench.py, with two workers on loopback. If torchft is installed,
its DiLoCo runs on the same tensors. The checks of the model and the optimiser are also measured
alone, in CPU time, so --checks suits a busy machine.

Exits with 1 if a step costs 200 us or more, a sync more than 1.2 times the native worker's, or
the checks 5% of a sync or more.
"""

import argparse
import contextlib
import importlib.util
import itertools
import logging
import statistics
import sys
import time
from pathlib import Path
from unittest import mock

import psutil
import torch

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "python"))
import sync_bench
from support import Run, diloco, harness

from diloco._worker.drift import Drift
from diloco._worker.trained_tensors import Membership

INTERVAL = 2
SETTINGS = {"sync": {"interval": INTERVAL}, "state": {"image_every": 8}}


def step_cost(steps=5000):
    model = torch.nn.Linear(2, 2)
    optimizer = torch.optim.SGD(model.parameters())
    loss = torch.tensor(1.0)

    def seconds(batches, log):
        begin = time.perf_counter()
        for _ in itertools.islice(batches, steps):
            optimizer.step()
            log(loss=loss, tokens=8)
        return (time.perf_counter() - begin) / steps

    plain = statistics.median(seconds(itertools.count(), dict) for _ in range(3))
    with Run(model, rounds=steps, sync={"interval": 4 * steps}) as run:
        with run.worker(model, optimizer) as worker:
            batches = worker.batches(itertools.count())
            return statistics.median(seconds(batches, worker.log) for _ in range(3)) - plain


def llama_tensors(layers):
    block = 4 * [(1024, 1024)] + 3 * [(2736, 1024)] + 2 * [(1024,)]
    shapes = [(harness.VOCAB, 1024), (1024,), *layers * block]
    return torch.nn.ParameterList(torch.zeros(shape) for shape in shapes)


def fill_gradients(model):
    for parameter in model.parameters():
        parameter.grad = torch.randn(1024).expand_as(parameter).contiguous()


@contextlib.contextmanager
def cpu_time_in(*methods):
    """Yields a list to which each call adds its thread's CPU time."""
    spent = []

    def timed(method):
        def call(*arguments):
            begin = time.thread_time()
            method(*arguments)
            spent.append(time.thread_time() - begin)

        return call

    with contextlib.ExitStack() as stack:
        for owner, name in methods:
            stack.enter_context(mock.patch.object(owner, name, timed(getattr(owner, name))))
        yield spent


def check_costs(layers, rounds, interval=300):
    """The checks' seconds in a step and in a sync, and the worker's seconds in that sync."""
    model = llama_tensors(layers)
    fill_gradients(model)
    optimizer = torch.optim.SGD(model.parameters())
    gradients = [parameter.grad for parameter in model.parameters()]
    # Only the last step of a round changes all the tensors, so that the others are quick.
    few = [each if each.dim() == 1 else None for each in gradients]
    in_step = (Drift, "before_step"), (Drift, "after_step"), (Drift, "check_step")
    in_sync = (Drift, "lend"), (Drift, "take_back"), (Membership, "check")
    steps, checks, syncs = [], [], []
    with Run(model, rounds=100 * interval, sync={"interval": interval}) as run:
        with run.worker(model, optimizer) as worker:
            processes = psutil.Process(), psutil.Process(worker._session._bridge._process.pid)
            batches = worker.batches(itertools.count())
            next(batches)
            for _ in range(1 + rounds):
                with cpu_time_in(*in_step) as step, cpu_time_in(*in_sync) as sync:
                    for left in reversed(range(interval)):
                        for tensor, gradient in zip(model, few if left else gradients, strict=True):
                            tensor.grad = gradient
                        optimizer.step()
                        if left:
                            next(batches)
                    begin = sum(sum(each.cpu_times()[:2]) for each in processes)
                    next(batches)
                    syncs.append(sum(sum(each.cpu_times()[:2]) for each in processes) - begin)
                steps.append(sum(step) / interval)
                checks.append(sum(sync))
    return [statistics.median(each[1:]) for each in (steps, checks, syncs)]


def python_worker(layers, config):
    logging.basicConfig(level=logging.INFO)
    model = llama_tensors(layers)
    optimizer = torch.optim.AdamW(model.parameters(), lr=1e-4, fused=True)
    with diloco.Worker(model, optimizer, config=config) as worker:
        for _ in worker.batches([None]):
            fill_gradients(model)
            optimizer.step()


def python_syncs(layers, rounds):
    ports = [harness.free_port() for _ in range(2)]
    with Run(llama_tensors(layers), workers=2, rounds=100, **SETTINGS) as run:
        for number, port in enumerate(ports):
            change = {
                "checkpoint": {"every": "1h", "with_update": False},
                "listen": {"metrics": f"127.0.0.1:{port}"},
            }
            config = run.write_worker_file(number, change)
            command = [sys.executable, __file__, "--layers", str(layers), "--worker", config]
            run.workers[number] = run.start_program(command, f"worker-{number}")
        return sync_bench.time_syncs(run, ports, INTERVAL, rounds)[0]


def native_syncs(layers, rounds):
    ports = [harness.free_port() for _ in range(2)]
    change = {
        "model": {"layers": layers, "hidden": 1024, "heads": 16, "ffn": 2736},
        "data": {"seq_len": 8},
        "train": {"batch_tokens": 8, "optimizer": {"lr": 0.0001}},
        "join": {"probe": False},
        **SETTINGS,
    }
    with harness.Cluster(rounds=100, change=change) as cluster:
        sync_bench.start(cluster, ports, tls=False)
        return sync_bench.time_syncs(cluster, ports, INTERVAL, rounds)[0]


def torchft_replica(number, port, layers, seconds):
    from torchft import Manager, ProcessGroupGloo
    from torchft.coordination import LighthouseServer
    from torchft.local_sgd import DiLoCo

    with contextlib.ExitStack() as stack:
        if number == 0:
            stack.callback(LighthouseServer(bind=f"127.0.0.1:{port}", min_replicas=2).shutdown)
        model = llama_tensors(layers)
        store = torch.distributed.TCPStore("127.0.0.1", 0, is_master=True, wait_for_workers=False)
        manager = Manager(
            ProcessGroupGloo(),
            model.load_state_dict,
            model.state_dict,
            min_replica_size=2,
            use_async_quorum=False,
            rank=0,
            world_size=1,
            store_addr="127.0.0.1",
            store_port=store.port,
            lighthouse_addr=f"http://127.0.0.1:{port}",
            replica_id=str(number),
            hostname="127.0.0.1",
            init_sync=False,
        )
        stack.callback(manager.shutdown)
        inner = torch.optim.SGD(model.parameters())
        outer = torch.optim.SGD(model.parameters(), lr=0.7, momentum=0.9, nesterov=True)
        stack.enter_context(DiLoCo(manager, [model], inner, outer, 1, pin_memory=False))
        for index in range(len(seconds)):
            inner.zero_grad()  # The step is then nothing but the sync.
            begin = time.perf_counter()
            inner.step()
            seconds[index] = time.perf_counter() - begin
        assert manager.current_step() == len(seconds)


def torchft_syncs(layers, rounds):
    seconds = torch.zeros(2, 1 + rounds).share_memory_()
    with Run() as run:
        for number in range(2):
            run.fork(torchft_replica, number, run.port, layers, seconds[number])
        run.join_forks()
    return seconds.amin(0)[1:].tolist()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--layers", type=int, default=8, help="12.6 M parameters each")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--checks", action="store_true", help="measure only the checks")
    parser.add_argument("--worker", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if args.worker:
        return python_worker(args.layers, args.worker)
    step, checks, sync = check_costs(args.layers, args.rounds)
    print(f"checks in a step: {step * 1e6:.0f} us")
    print(f"checks in a sync: {checks * 1e3:.1f} ms of {sync * 1e3:.0f} ms, {checks / sync:.1%}")
    slow_checks = step >= 200e-6 or checks >= 0.05 * (sync - checks)
    if args.checks:
        return int(slow_checks)
    cost = step_cost()
    print(f"added to a step: {cost * 1e6:.0f} us", flush=True)
    systems = {"native": native_syncs, "python": python_syncs}
    if importlib.util.find_spec("torchft"):
        systems["torchft"] = torchft_syncs
    medians = {}
    for name, measure in systems.items():
        syncs = measure(args.layers, args.rounds)
        median = medians[name] = statistics.median(syncs)
        each = " ".join(f"{seconds:.2f}" for seconds in syncs)
        print(f"{name}: {median:.2f} s, {median / medians['native']:.2f}x ({each})", flush=True)
    return int(slow_checks or cost >= 200e-6 or medians["python"] > 1.2 * medians["native"])


if __name__ == "__main__":
    sys.exit(main())
