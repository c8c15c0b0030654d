"""The README's commands train three unequal sites, with the default `sync` settings."""

import contextlib
import json
import re
import signal
import threading
import time
from pathlib import Path

import config_print
import guide
import harness
import journal
from proxy import Proxy

SYNC = {
    "preset": "spectral",
    "transfer": "fast",
    "interval": "auto",
    "overlap": "auto",
    "steps": "by_speed",
    "weight": "normalised",
    "min_interval": 20,
}
# The share of a core that each site gets. Together they leave room for the coordinator.
SITES = {"fast": 0.5, "slow": 0.15, "thin": 0.5}
THIN_BYTES_PER_SECOND = 40_000
PERIOD_SECONDS = 0.02
ROUNDS_TO_SETTLE = 5
ROUNDS_TO_MEASURE = 5


@contextlib.contextmanager
def paced(process, share):
    """Lets a process run for only a share of each period."""
    done = threading.Event()

    def pace():
        while not done.wait(share * PERIOD_SECONDS):
            process.signal(signal.SIGSTOP)
            time.sleep((1 - share) * PERIOD_SECONDS)
            process.signal(signal.SIGCONT)

    thread = threading.Thread(target=pace)
    thread.start()
    try:
        yield
    finally:
        done.set()
        thread.join()


class ReadmeRun(harness.Cluster):
    def __init__(self):
        super().__init__(change={"state": {"dir": "coordinator/state"}})
        self.home = Path(self.path("coordinator"))
        for machine in ("coordinator", *SITES):
            Path(self.path(machine)).mkdir()

    def ctl(self, *arguments):
        return super().ctl("--credentials", self.home / "state/operator", *arguments)

    def train(self, rounds):
        """Returns the status after so many more rounds."""
        opened = self.last_round() or 1
        self.wait(lambda: (self.last_round() or 0) >= opened + rounds, f"{rounds} more rounds")
        return self.status()

    def interval_changes(self):
        return [
            change["after"]
            for event in self.journal_records()
            for change in event["record"].get("settings_changed", {}).get("changes", [])
            if change["key"] == "sync.interval"
        ]


def print_shares(settled, last):
    def share(begin, end):
        keys = ("train_seconds", "transfer_seconds", "wait_seconds")
        seconds = [end.get(key, 0) - begin.get(key, 0) for key in keys]
        return seconds[0] / (sum(seconds) or 1)

    for before, site in zip(settled["workers"], last["workers"], strict=True):
        end = site["progress"]
        print(
            f"{site['name']}: {end.get('inner_steps', 0)} steps of "
            f"{1000 * end.get('step_seconds', 0):.0f} ms; time in steps {share({}, end):.0%}, and "
            f"{share(before['progress'], end):.0%} in the last {ROUNDS_TO_MEASURE} rounds"
        )


@harness.long
class UnequalSites(guide.Case):
    def start(self, run, link):
        script = self.replaced(
            guide.blocks("sh", guide.page("README.md"))[1],
            {
                "1M": "4M",
                "vm.example.org": "127.0.0.1",
            },
        )
        init, serve, invite, work, _ = (line.partition("#")[0] for line in script.splitlines())
        guide.write_corpus(run.home / "corpus.txt")
        self.shell(init, run.home)
        sync = config_print.values(run.home / "run.yaml")["sync"]
        self.assertEqual({key: sync[key] for key in SYNC}, SYNC)
        # A smaller model makes steps cheap, and the test ends the run long before its budget.
        cheap = "{model: {hidden: 32, heads: 2, ffn: 64}, train: {tokens: 1B}}"
        together = {"join": {"expected": len(SITES), "wait_for": len(SITES)}}
        rounds = {"sync": {"min_interval": SYNC["min_interval"]}}  # It would follow the budget.
        guide.edit(run.home / "run.yaml", cheap, rounds, together, guide.on_loopback(run))
        self.serve(run, serve)
        self.assertLessEqual(int(run.status()["interval"]), 25)
        for site in SITES:
            token = self.shell(self.replaced(invite, {"site-a": site}), run.home).strip()
            command = self.replaced(work, {"...": f"{token} exec"})
            if site == "thin":
                command += f" --coordinator {link.address}"
            run.workers[site] = guide.start(run, site, command)
        for worker in run.workers.values():
            run.wait_log(worker, "joined run")

    def test_a_slow_site_and_one_on_a_thin_link_both_contribute(self):
        with ReadmeRun() as run, Proxy(run.port, rate=THIN_BYTES_PER_SECOND, delay_ms=25) as link:
            self.start(run, link)
            with contextlib.ExitStack() as pacing:
                for site, share in SITES.items():
                    pacing.enter_context(paced(run.workers[site], share))
                settled = run.train(ROUNDS_TO_SETTLE)
                last = run.train(ROUNDS_TO_MEASURE)
                print(f"\nintervals: {run.interval_changes()}; {last['interval_reason']}")
                print_shares(settled, last)
                run.wait_status(
                    lambda now: all(int(site.get("tokens_folded", 0)) for site in now["workers"]),
                    "every site's work is in the model",
                )
            run.stop()
            self.assertTrue(last["interval_reason"])
            self.check_intervals(run, int(last["interval"]))
            self.check_training(run)

    def check_intervals(self, run, reported):
        """How far the interval has to grow depends on the machine."""
        intervals = []
        for value in run.interval_changes():
            self.assertRegex(value, r"^auto\(\d+\)$")
            intervals.append(int(re.sub(r"\D", "", value)))
            self.assertLessEqual(intervals[-1], 500)
        self.assertIn(reported, [*range(1, 26), *intervals])

    def check_training(self, run):
        journal.check(self, run)
        done = run.ctl("verify", run.home / "state")
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        ledger = json.loads(run.ctl("ledger", run.home / "state", "--json").stdout)
        self.assertEqual({fragment["again"] for fragment in ledger["fragments"]}, {0})
        losses = re.findall(r"synchronised .* loss=(\S+)", run.workers["fast"].log())
        self.assertLess(float(losses[-1]), float(losses[0]))


if __name__ == "__main__":
    harness.main()
