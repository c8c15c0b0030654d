"""Starts each system of link_bench.py on a link_network.Links, and times all in the same way."""

import contextlib
import json
import statistics
import sys
import tempfile
import time
from pathlib import Path

import psutil

sys.path.insert(0, str(Path(__file__).resolve().parents[1] / "e2e"))
import config_print
import harness
from link_network import local_page
from routed_run import NAME, RoutedRun
from sync_bench import number_after

# The models by their millions of parameters. The baselines have the first one's size.
MODELS = {
    10: {"layers": 8, "hidden": 320, "heads": 5, "ffn": 864},
    60: {"layers": 8, "hidden": 784, "heads": 7, "ffn": 2128},
}
PARAMETERS = 9_999_680
PACED_WORKER = Path(harness.BIN, "bench_paced_worker")
METRICS_PORT = 9600
# Syncs before the measured ones. The coordinator's limit begins during our first.
OUR_WARM_UP, BASELINE_WARM_UP = 2, 1
POLL_SECONDS = 0.05
# A system that begins no sync for this long has hung. Under CUBIC with loss, a sync takes minutes.
PATIENCE = 600


def usage(links, processes):
    """The counters whose growth over the measured syncs is reported."""
    up, down, drops = links.counters()
    machine = psutil.cpu_times()
    return {
        "cpu_seconds": sum(sum(psutil.Process(each.pid).cpu_times()[:2]) for each in processes),
        "idle_cpu_seconds": machine.idle + machine.iowait,
        "wire_up_mb": up / 1e6,
        "wire_down_mb": down / 1e6,
        "dropped_packets": drops,
    }


def time_syncs(links, processes, progress, warm_up, rounds, started=lambda: None):
    """Returns the figures of one sync, as means over `rounds` syncs after the first `warm_up`.

    `progress(site)` gives the syncs that a site has begun and its seconds in inner steps. The
    time is that of the site that waited least. `started` runs once all sites have begun a sync.
    """
    marks = [[] for _ in links.sites]
    usages = []
    deadline = time.monotonic() + PATIENCE
    while len(usages) <= warm_up + rounds:
        time.sleep(POLL_SECONDS)
        for site, seen in enumerate(marks):
            begun, busy = progress(site)
            seen += [time.monotonic() - busy] * (begun - len(seen))
        ended = [each for each in processes if each.code() is not None]
        if ended or time.monotonic() > deadline:
            logs = "".join(harness.tail(each.log_path) for each in ended or processes[:2])
            raise AssertionError(f"the syncs have stopped\n{logs}")
        if min(map(len, marks)) > len(usages):
            if not usages:
                started()
            usages.append(usage(links, processes))
            deadline = time.monotonic() + PATIENCE
    measured = (seen[warm_up : warm_up + rounds + 1] for seen in marks)
    least = min(measured, key=lambda seen: seen[-1] - seen[0])
    syncs = [least[index + 1] - least[index] for index in range(rounds)]
    first, last = usages[warm_up], usages[-1]
    return {
        "seconds": round(statistics.mean(syncs), 2),
        "syncs": [round(seconds, 2) for seconds in syncs],
        **{name: round((last[name] - first[name]) / rounds, 2) for name in first},
    }


def measure_baseline(links, system, rounds, idle):
    script = Path(__file__).with_name("link_baselines.py")
    env = ["env", "GLOO_SOCKET_IFNAME=eth0", "TORCHFT_USE_OTEL=false", "no_proxy=*"]
    # Concurrent all-reduces keep the link busy, but each adds round trips. With a delay, Gloo is
    # faster with two than with eight, and torchft is faster with eight than with one.
    pieces = 2 if system == "gloo" and links.round_trip_ms else 8
    processes = []
    for rank, site in enumerate(links.sites):
        arguments = system, rank, len(links.sites), PARAMETERS, pieces, site.ip, links.sites[0].ip
        command = site.command(*env, sys.executable, script, *arguments, idle)
        processes.append(links.start(f"{system}-{rank}", command))

    def progress(site):
        begun = processes[site].log().count("a sync begins")
        return begun, begun * idle

    return time_syncs(links, processes, progress, BASELINE_WARM_UP, rounds)


def plan_of(run_file):
    done = harness.run([harness.CTL, "plan", run_file, "--json"])
    if done.returncode:
        raise AssertionError(done.stderr)
    return json.loads(done.stdout)


def first_sync_settings():
    """The preset and the transfer of a first run file. An overlap would hide the sync."""
    with tempfile.TemporaryDirectory() as directory:
        path = Path(directory, "run.yaml")
        harness.run([harness.CTL, "config", "init", path], check=True)
        printed = config_print.values(path)["sync"]
        plan = plan_of(path)
    sync = {key: printed[key] for key in ("preset", "transfer")}
    # `flatten: auto` follows the inner optimiser. The benchmark takes AdamW for its cheap steps,
    # so it needs the value that the first run file gets with its own optimiser.
    for advice in plan["advice"]:
        if advice["key"] == "sync.flatten":
            sync["flatten"] = advice["file"]
    return sync


class LinkRun(RoutedRun):
    """A run with TLS and tiny batches, on a network that the caller owns."""

    def __init__(self, links, sync, idle, millions):
        self._idle = idle
        self._millions = millions
        change = {
            "model": MODELS[millions],
            "data": {"seq_len": 8},
            "train": {"batch_tokens": 8, "optimizer": {"lr": 0.0001}},
            "sync": {"interval": 1, "deadline": "10m", **sync},
            "join": {"lease": "2m"},
            "state": {"image_every": 8},
        }
        super().__init__(len(links.sites), change=change)
        self.network, self.leader = links, links.coordinator
        links.name(NAME, self.leader.ip)

    def __enter__(self):
        self.stack.callback(harness.Cluster.__exit__, self)
        return self

    def worker_command(self, path: str) -> list[str]:
        if not self._idle:
            return super().worker_command(path)
        return [str(PACED_WORKER), path, f"{self._idle / self.settings['sync']['interval']}s"]

    def progress(self, site):
        with contextlib.suppress(ConnectionError):  # The worker is still starting.
            page = local_page(self.network.sites[site], METRICS_PORT, "/metrics")
            name = "diloco_worker_step_duration_seconds"
            if name in page:
                steps, busy = (number_after(name + end, page) for end in ("_count", "_sum"))
                return int(steps) // self.settings["sync"]["interval"], busy
        return 0, 0

    def payload_bytes(self):
        """The bytes that one site must move in the busier direction in one sync."""
        plan = plan_of(self.write_run_file())
        assert abs(plan["parameters"] / 1e6 / self._millions - 1) < 0.01, plan["parameters"]
        fragments = plan["fragments"]
        return max(sum(each[key] for each in fragments) for key in ("bytes_up", "bytes_down"))


def measure_ours(links, sync, coordinator_megabits, rounds, idle, millions):
    with LinkRun(links, sync, idle, millions) as run:
        payload = run.payload_bytes()
        run.lead()
        change = {"bulk": {}, "listen": {"metrics": f"127.0.0.1:{METRICS_PORT}"}}
        workers = [run.work(number, site, change=change) for number, site in enumerate(links.sites)]
        # The coordinator's limit comes after the downloads of the starting weights, to save time.
        figures = time_syncs(
            links,
            [run.coordinator, *workers],
            run.progress,
            OUR_WARM_UP,
            rounds,
            started=lambda: links.limit(links.coordinator, coordinator_megabits),
        )
        counted = [int(row.get("rounds_folded", 0)) for row in run.status()["workers"]]
        if min(counted) < OUR_WARM_UP + rounds:
            run.fail("some updates were not aggregated")
    return figures | {"payload_mb": round(payload / 1e6, 2), "sync": sync}
