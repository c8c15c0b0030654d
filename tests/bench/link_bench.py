#!/usr/bin/env python3
"""Times a sync over rate-limited links, beside Gloo's all-reduce and torchft.

Each site is a network namespace whose link `tc tbf` limits in both directions. The systems are:

  ours       the real daemons with TLS, and the default `sync` settings
  ours-fp16  the same in fp16 both ways; only at four sites with a fast coordinator
  ours-int2  the same in two bits both ways, in the same cases
  gloo       an all-reduce in fp16 and a Nesterov step, as in OpenDiLoCo
  torchft    its DiLoCo in fp32, since it quantises only on a GPU

A sync is an interval's time minus its inner steps, for the site that waited least. The targets
apply at four sites of 50 Mbit/s, with a coordinator at 500 and no delay. The benchmark exits
with 1 if `ours` is less than 2.3 times as fast as `gloo` there, or if `ours-fp16` reaches less
than 85% of the link's limit, or if `ours-int2` takes over 0.7 of the time of `ours`. It also exits
with 1 if the long link of `--publish` takes more than 1.7 times its physical limit. Only times of
the same invocation are compared.

It needs root. DILOCO_BIN names the directory of the programs.
"""

import argparse
import importlib.util
import itertools
import json
import signal
import sys
import unittest

import link_results
import link_systems
from link_network import Links

BASELINES = ("gloo", "torchft")
SYSTEMS = (*BASELINES, "ours", "ours-fp16", "ours-int2")
CODECS = {"ours-fp16": "fp16", "ours-int2": "int2"}
MOST_SHARE_OF_FOUR_BITS = 0.7
TARGET_CASE = {"site_mbit": 50, "coordinator_mbit": 500, "round_trip_ms": 0, "sites": 4}
LEAST_SPEED_UP = 2.3
GOODPUT = 1448 / 1500  # The share of a packet that is left after the headers of IP and TCP.
LEAST_SHARE = 0.85
LONG_LINK = {"site_mbit": 200, "round_trip_ms": 150, "sites": 1, "millions": 60, "loss_percent": 0}
MOST_LIMITS = 1.7
# The flags of the manual's cases.
PUBLISHED = (
    "--systems gloo torchft ours ours-fp16 --sites 4 --coordinator 500 --round-trip 100 --idle 1 "
    "--loss 0 0.1 --congestion cubic bbr",
    "--sites 8 --coordinator 500 50 --round-trip 100 --idle 1 --congestion bbr",
    "--systems ours --sites 1 --link 200 --coordinator 2000 --millions 60 --round-trip 150 "
    "--idle 2 --congestion bbr",
)


def cases(args):
    """Yields the key of each row to measure. Gloo comes first, since ours is compared with it."""
    systems = [system for system in SYSTEMS if system in args.systems]
    links = args.sites, args.round_trip, args.loss, args.congestion
    for sites, round_trip, loss, congestion, system in itertools.product(*links, systems):
        conditions = loss, args.idle, congestion, args.millions
        for coordinator in [0] if system in BASELINES else args.coordinator:
            if system not in CODECS or (sites == 4 and coordinator >= sites * args.link):
                key = system, args.link, coordinator, round_trip, *conditions, sites
                yield dict(zip(link_results.KEY, key, strict=True))


def measure(case, args):
    system, sites, coordinator = case["system"], case["sites"], case["coordinator_mbit"]
    round_trip, loss, congestion = case["round_trip_ms"], case["loss_percent"], case["congestion"]
    with Links(sites, args.link, round_trip, args.queue, loss, congestion) as links:
        if system in BASELINES:
            return case | link_systems.measure_baseline(links, system, args.rounds, args.idle)
        change = args.sync if system == "ours" else dict.fromkeys(("up", "down"), CODECS[system])
        sync = link_systems.first_sync_settings() | change
        row = case | link_systems.measure_ours(
            links, sync, coordinator, args.rounds, args.idle, args.millions
        )
    megabits = min(args.link, coordinator / sites)
    sending = 8 * row["payload_mb"] / megabits
    limit = sending / GOODPUT + round_trip / 1000
    return row | {"share": round(sending / row["seconds"], 3), "limit_seconds": round(limit, 3)}


def speed_up(row, known):
    """How many times as fast as the all-reduce on the same links a row is, if that is known."""
    gloo = known.get(link_results.key_of(row | {"system": "gloo", "coordinator_mbit": 0}))
    return gloo and gloo["seconds"] / row["seconds"]


def describe(row, ratio):
    case = f"{row['system']}, {row['sites']} sites, {row['round_trip_ms']} ms"
    case += f", {row['loss_percent']:g}% loss, {row['congestion']}, idle {row['idle_seconds']:g} s"
    if row["coordinator_mbit"]:
        case += f", coordinator at {row['coordinator_mbit']} Mbit/s"
    time = f"{row['seconds']:.2f} s ({' '.join(f'{each:.2f}' for each in row['syncs'])})"
    if ratio and row["system"] != "gloo":
        time += f", {ratio:.2f} times as fast as gloo"
    lines = [
        f"{case}: {time}",
        f"CPU {row['cpu_seconds']:.2f} s, with {row['idle_cpu_seconds']:.2f} s left idle; "
        f"a site's wire {row['wire_up_mb']:.2f} MB up, {row['wire_down_mb']:.2f} MB down; "
        f"{row['dropped_packets']:.0f} packets dropped",
    ]
    if "share" in row:
        lines.append(
            f"{row['share']:.0%} of the link's limit for {row['payload_mb']:.2f} MB; "
            f"{row['seconds'] / row['limit_seconds']:.2f} times the physical limit of "
            f"{row['limit_seconds']:.2f} s; sync: {json.dumps(row['sync'])}"
        )
    return "\n  ".join(lines)


def missed_target(row, ratio, known):
    """Says which target a row misses, if any."""
    if LONG_LINK.items() <= row.items() and row["congestion"] == "bbr":
        slow = row["seconds"] > MOST_LIMITS * row["limit_seconds"]
        return slow and f"at most {MOST_LIMITS} times the physical limit"
    if any(row[name] != value for name, value in (TARGET_CASE | link_results.CONDITIONS).items()):
        return None
    if row["system"] == "ours-fp16":
        return row["share"] < LEAST_SHARE and f"at least {LEAST_SHARE:.0%} of the link's limit"
    if row["system"] == "ours-int2":
        four = known.get(link_results.key_of(row | {"system": "ours"}))
        slow = not four or row["seconds"] > MOST_SHARE_OF_FOUR_BITS * four["seconds"]
        return slow and f"at most {MOST_SHARE_OF_FOUR_BITS} of ours, which --systems must include"
    if not ratio or ratio < LEAST_SPEED_UP:
        return f"at least {LEAST_SPEED_UP} times as fast as gloo, which --systems must include"
    return None


def parse_arguments(flags):
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("--systems", nargs="+", choices=SYSTEMS, default=SYSTEMS)
    add("--sites", type=int, nargs="+", default=[2, 4, 8])
    add("--round-trip", type=int, nargs="+", default=[0, 100], help="ms between any two hosts")
    add("--coordinator", type=int, nargs="+", default=[500, 50], help="Mbit/s each way")
    add("--link", type=int, default=50, help="a site's Mbit/s each way")
    add("--queue", type=int, default=100, help="ms of traffic that a link's queue holds")
    add("--loss", type=float, nargs="+", default=[0], help="percent of packets lost each way")
    add("--idle", type=float, default=0, help="seconds for which the links idle before each sync")
    add("--congestion", nargs="+", choices=("cubic", "bbr"), default=["cubic"])
    add("--millions", type=int, choices=link_systems.MODELS, default=10, help="of parameters")
    add("--rounds", type=int, default=3, help="how many syncs are measured")
    add("--sync", type=json.loads, default={}, help="run-file keys to change in `ours`, as JSON")
    add("--publish", action="store_true", help="replace link_results.json with the manual's cases")
    args = parser.parse_args(flags)
    if args.publish and len(flags) > 1:
        parser.error("--publish has its own cases, and takes no other flag")
    if min(*args.sites, args.rounds, args.link, args.queue, *args.coordinator) < 1:
        parser.error("sites, rates, queues and rounds must be positive")
    if set(args.systems) & set(BASELINES) and (min(args.sites) < 2 or args.millions != 10):
        parser.error("a baseline needs at least two sites, and has 10 M parameters")
    if not all(0 <= loss < 100 for loss in args.loss) or args.idle < 0:
        parser.error("--loss must be at least 0 and under 100, and --idle at least 0")
    if args.idle and not link_systems.PACED_WORKER.exists():
        parser.error(f"--idle needs {link_systems.PACED_WORKER}: build that target")
    if not any(cases(args)):
        parser.error("those systems need four sites, and a coordinator as fast as all of them")
    if "torchft" in args.systems and not importlib.util.find_spec("torchft"):
        parser.error("torchft is missing: see tests/bench/README.md, or choose --systems")
    return args


def main():
    given = parse_arguments(sys.argv[1:])
    groups = [parse_arguments(flags.split()) for flags in PUBLISHED] if given.publish else [given]
    # Unwinding removes the namespaces and the run's files.
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    known = {}
    failed = False
    for case, args in [(case, group) for group in groups for case in cases(group)]:
        row = known[link_results.key_of(case)] = measure(case, args)
        ratio = speed_up(row, known)
        print(describe(row, ratio), flush=True)
        if target := missed_target(row, ratio, known):
            print(f"  misses its target: {target}", flush=True)
            failed = True
    if given.publish:
        link_results.save(known.values())
    return int(failed)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except unittest.SkipTest as reason:
        sys.exit(str(reason))
