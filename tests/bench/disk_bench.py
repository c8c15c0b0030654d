#!/usr/bin/env python3
"""Measures the sites' time in steps when the coordinator has an ordinary cloud disk.

Build `bench_slow_disk` first. The run has the default `sync`, `state` and `keep` settings
for two weeks of 1.24 B parameters. The model shrinks to 4.2 M parameters with the same
largest part, a step from 0.6 to 0.3 s, and the disk's speed in proportion. With these settings, no
threshold in bytes affects snapshots at either size. The window holds two snapshots of every part,
and a kept model. A run with a fast disk goes on at the same time, under the same load.

Exits with 1 if the slow disk costs over 2 points, or if `plan` is off by 5 points or by 15% of the
bytes. The run has no validation and loses no site, so the plan's reserve for those is left out.
"""

import argparse
import contextlib
import json
import multiprocessing
import re
import sys
import time
from concurrent.futures import ProcessPoolExecutor
from pathlib import Path
from typing import Any

import torch
import torch._dynamo  # Otherwise each site's optimiser imports it again.
import yaml

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "python"))
from support import diloco, harness

# isort: split
import config_print
import llama_runs

STEP, WARM_UP_ROUNDS, FAST_DISK = 0.3, 4, 100_000
WIDTH, ROWS = 512, [1742] + 15 * [430]
SCALE = WIDTH * sum(ROWS) / 1.236e9 * llama_runs.STEP_SECONDS["1 B"] / STEP
FORK = multiprocessing.get_context("fork")


def train(run: harness.Cluster, model: torch.nn.ParameterList, site: int, in_steps: Any) -> None:
    torch.manual_seed(site)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    name, address = f"site-{site}", f"127.0.0.1:{run.port}"
    with diloco.Worker(model, optimizer, coordinator=address, name=name, scratch=run.path(name)):
        while True:
            began = time.monotonic()
            with torch.no_grad():
                for weights in model:
                    weights[0].add_(torch.randn(WIDTH), alpha=1e-3)
            time.sleep(max(0, began + STEP - time.monotonic()))
            in_steps[site] += time.monotonic() - began
            optimizer.step()


def describe(run: harness.Cluster, args: argparse.Namespace) -> int:
    """Fills in the run's settings, and returns the number of rounds to run."""
    llama_runs.two_weeks(run.path("large"), "1 B", args.sites)
    file = run.path("large/run.yaml")
    large = config_print.values(file)
    window = max(12, 2 * large["state"]["image_every"])
    small = {
        "run": large["run"],
        "sync": config_print.rounds(file),
        "state": {key: large["state"][key] for key in ("spread", "image_every")},
        "keep": {"last": large["keep"]["last"], "every": f"{window} rounds"},
        "join": {"wait_for": args.sites},
    }
    small["model"] = {"from": "initial.safetensors"}
    small["train"] = {"tokens": "2M steps", "batch_tokens": 1}
    run.settings = harness.merged(small | {"listen": run.settings["listen"]}, args.change)
    return WARM_UP_ROUNDS + window


def kept_bytes(run: harness.Cluster) -> int:
    du = harness.run(["du", "-sbc", run.path("state"), run.path("export")])
    return int(du.stdout.split()[-2])


def plan(run: harness.Cluster, disk: float) -> dict[str, Any]:
    flags = f"--json --step {STEP}s --port 10000 --round-trip 0 --disk {disk * SCALE}"
    return json.loads(run.ctl("plan", run.write_run_file(), *flags.split()).stdout)


def measure(args: argparse.Namespace, disk: float) -> dict[str, tuple[float, float]]:
    """Returns the measured and the planned value of each figure."""
    with harness.Cluster() as run, contextlib.ExitStack() as sites:
        rounds = describe(run, args)
        model = torch.nn.ParameterList(0.02 * torch.randn(rows, WIDTH) for rows in ROWS)
        diloco.save_initial(model, run.path("initial.safetensors"))
        library = Path(harness.BIN, "libbench_slow_disk.so").resolve(strict=True)
        env = {"LD_PRELOAD": str(library), "DISK_RATE": str(1e6 * disk * SCALE)}
        command = [harness.COORDINATOR, "--config", run.write_run_file()]
        run.coordinator = run.start_program(command, "coordinator", env)
        run.wait_log(run.coordinator, "serving run=")
        in_steps = FORK.Array("d", args.sites)
        for site in range(args.sites):
            process = FORK.Process(target=train, args=(run, model, site, in_steps))
            process.start()
            sites.callback(process.kill)
        samples, kept = [], 0
        for number in range(1, rounds + 1):
            run.wait(lambda n=number: (run.last_round() or 0) > n, "a round", pause=0.2)
            samples.append((time.monotonic(), sum(in_steps) / args.sites))
            kept = max(kept, kept_bytes(run))
        counters = Path(f"/proc/{run.coordinator.pid}/io").read_text()
        written = int(re.findall(r"wchar: (\d+)", counters)[0])
        (began, before), (ended, after) = samples[WARM_UP_ROUNDS - 1], samples[-1]
        share = plan(run, disk)["pauses"]["share_in_steps"]
        run.settings["sync"]["interval"] = 100
        run.settings["train"]["tokens"] = f"{100 * rounds} steps"
        short = plan(run, disk)
        return {
            "% in steps": (100 * (after - before) / (ended - began), 100 * share),
            "MB written": (written / 1e6, short["written_bytes"] / 1e6),
            "MB kept": (kept / 1e6, (short["disk_bytes"] - short["disk_bytes_reserve"]) / 1e6),
        }


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--sites", type=int, default=2)
    parser.add_argument("--disk", type=float, nargs="+", default=[125], help="MB/s at full size")
    parser.add_argument("--change", type=yaml.safe_load, default={}, help="keys of the run file")
    args = parser.parse_args()
    torch.set_num_threads(1)
    disks = [FAST_DISK, *args.disk]
    with ProcessPoolExecutor(len(disks), FORK) as pool:
        results = list(pool.map(measure, len(disks) * [args], disks))
    missed = False
    for disk, result in zip(disks, results, strict=True):
        for unit, (measured, planned) in result.items():
            print(f"{args.sites} sites, {disk:g} MB/s: {measured:.1f} {unit}, plan {planned:.1f}")
            missed |= abs(measured - planned) > (5 if "%" in unit else 0.15 * measured)
        missed |= result["% in steps"][0] < results[0]["% in steps"][0] - 2
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
