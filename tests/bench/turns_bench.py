#!/usr/bin/env python3
"""Compares syncs whose parts take turns with blocking ones, on links with delay and loss.

Build `bench_paced_worker` first, and run this as root. Exits with 1 if turns lengthen the sync by
more than 10%, or if the overlap of the last rounds is more than a step above that of the first.
"""

import argparse
import dataclasses
import json
import statistics

import link_systems
import psutil
from link_network import Links

INTERVAL, STEP_SECONDS = 12, 0.25
MILLIONS = 10
WARM_UP = 3  # These rounds measure the link, and their parts take no turns.
MAX_SLOWDOWN = 1.1


@dataclasses.dataclass
class Sample:
    """Holds one site's reports at the end of a round."""

    sync_seconds: float
    train_seconds: float
    stalled_seconds: float
    megabytes: float


def measure(overlap: str | int, rounds: int) -> tuple[list[Sample], list[int]]:
    """Returns a sample for each round that was seen, and the overlap of every round."""
    sync = link_systems.first_sync_settings() | {"interval": INTERVAL, "overlap": overlap}
    samples: dict[int, Sample] = {}
    with (
        Links(2, 50, round_trip_ms=100, queue_ms=100, loss_percent=0.1, congestion="bbr") as links,
        link_systems.LinkRun(links, sync, INTERVAL * STEP_SECONDS, MILLIONS) as run,
    ):
        run.lead()
        workers = [run.work(n, site, change={"bulk": {}}) for n, site in enumerate(links.sites)]

        def sample() -> bool:
            report = run.row(0).get("progress", {})
            if number := int(report.get("sync_round", 0)):
                samples[number] = Sample(
                    report["sync_seconds"],
                    report["train_seconds"],
                    report["transfer_seconds"] + report["wait_seconds"],
                    psutil.Process(workers[0].pid).memory_info().rss / 1e6,
                )
            return number >= rounds

        run.wait(sample, "the last round", timeout=30 * rounds, pause=1)
        state = run.path(f"state-{links.coordinator.name}")
        lines = run.ctl("inspect", state, "--records", "--json").stdout.splitlines()
    opened = [json.loads(line)["record"].get("round_opened") for line in lines]
    leases = [each["leases"][0] for each in opened if each and each["fragment"] == 0]
    overlaps = [lease["overlap"] for lease in leases]
    if overlap == "auto":
        print(f"{sum(lease['turn_steps'] > 0 for lease in leases)} of {len(leases)} rounds in turn")
    return [samples[number] for number in sorted(samples) if number > WARM_UP], overlaps


def report(name: str, samples: list[Sample]) -> float:
    """Prints a row, and returns the median sync."""
    sync = statistics.median(sample.sync_seconds for sample in samples)
    trained = samples[-1].train_seconds - samples[0].train_seconds
    stalled = samples[-1].stalled_seconds - samples[0].stalled_seconds
    memory = statistics.median(sample.megabytes for sample in samples)
    share = trained / (trained + stalled)
    print(f"{name}: a sync of {sync:.2f} s, {share:.1%} in steps, {memory:.0f} MB at a site")
    return sync


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=100, help="rounds with turns")
    rounds = parser.parse_args().rounds
    blocking = report("blocking", measure(0, WARM_UP + 12)[0])
    samples, overlaps = measure("auto", WARM_UP + rounds)
    in_turn = report("in turn", samples)
    overlaps = overlaps[WARM_UP : WARM_UP + rounds]
    first, last = (statistics.mean(part) for part in (overlaps[:20], overlaps[-20:]))
    print(f"the overlap has {first:.1f} steps in the first 20 rounds, and {last:.1f} in the last")
    raise SystemExit(in_turn > MAX_SLOWDOWN * blocking or last > first + 1)


if __name__ == "__main__":
    main()
