"""A long run from `config init` fits an ordinary VM, as `plan` and the manual say."""

import json
import re
import tempfile
import unittest
from pathlib import Path

import config_print
import first_run
import harness
import llama_runs
import yaml
from paper_settings import PAPER


class Plans(unittest.TestCase):
    def init(self, shape, sites):
        self.file = Path(self.enterContext(tempfile.TemporaryDirectory()), "run.yaml")
        self.flags = f"--ranks 8 --step {llama_runs.STEP_SECONDS[shape]}s --link 1000 --port 5000"
        return llama_runs.two_weeks(self.file.parent, shape, sites)

    def plan(self, flags):
        command = [harness.CTL, "plan", self.file, *f"--details {self.flags} {flags}".split()]
        text = harness.run(command, check=True).stdout
        return json.loads(text) if "--json" in flags else text

    def test_the_table_of_the_manual(self):
        manual = Path(harness.ROOT, "docs/planning.md").read_text()
        section = manual.split("\n## Which VM to rent")[1].split("\n#")[0]
        rows = re.findall(r"(?m)^\| (\d+ [MB]) \|(.*)", section)
        self.assertEqual(len(rows), 6)
        for shape, row in rows:
            with self.subTest(shape + row):
                sites, cores, memory, disk, *figures = map(int, re.findall(r"\d+", row))
                self.init(shape, sites)
                plan = self.plan(f"--disk 125 --cores {cores} --json")
                self.assertLess(plan["coordinator_bytes"], 0.8e9 * memory)
                self.assertTrue(0.5e9 * disk < plan["disk_bytes"] + 20e9 < 1e9 * disk)
                self.assertLess(plan["cpu_seconds"] / cores, plan["disk_seconds"])
                interval = plan["inner_steps"] / plan["rounds"]
                planned = interval, 100 * plan["pauses"]["share_in_steps"], plan["egress"] / 1e12
                self.assertEqual(figures, [round(figure) for figure in planned])

    def test_disk_and_traffic_are_bounded_however_fast_the_disk_is(self):
        launcher = Path(harness.ROOT, "deploy/skypilot/coordinator.yaml").read_text()
        for sites in (2, 8):
            printed = self.init("1 B", sites)
            self.assertRegex(printed, "GB of disk.* it sends .* TB .* TB.*sync.min_interval")
            plan = self.plan("--disk 100000 --cores 64 --json")
            self.assertLess(plan["disk_bytes"], 256e9)
            disk_size = yaml.safe_load(launcher)["resources"]["disk_size"]
            self.assertLess(plan["disk_bytes"] + 50e9, 1e9 * disk_size)
            self.assertLess(plan["egress"], 110e12)
            self.assertAlmostEqual(plan["egress_cost"], 0.05e-9 * plan["egress"])
            self.assertNotRegex(self.plan("--disk 125"), "ADVISED|  change ")

    def test_a_file_that_overrides_these_defaults_is_advised_to_change(self):
        self.init("1 B", 2)
        run = config_print.pinned(self.file)
        run |= {"state": PAPER["state"], "keep": PAPER["keep"]}
        run["sync"]["min_interval"] = "auto"
        self.file.write_text(yaml.safe_dump(run))
        self.assertLess(self.plan("--disk 125 --json")["pauses"]["share_in_steps"], 0.8)
        *_, traffic, change = self.plan("--disk 125").split("\n\n")[0].splitlines()
        self.assertIn("times the traffic", traffic)
        self.assertRegex(change, "min_interval to 100.*keep.every to .*state.spread to true")
        self.assertNotIn("state.spread", self.plan("--disk 100000"))
        self.assertIn("the coordinator's CPU", self.plan("--disk 100000 --cores 0.5"))

    def test_a_slow_link_costs_quality_and_the_named_one_does_not(self):
        self.init("1 B", 8)
        run = config_print.pinned(self.file)
        run["train"]["tokens"] = run["train"]["batch_tokens"] * 8 * 19_000
        run["train"]["schedule"] = {"warmup_tokens": 0}
        run["model"] = {"layers": 16, "hidden": 2048, "heads": 32, "ffn": 7168, "vocab": 32768}
        run["sync"]["min_interval"] = "auto"
        self.file.write_text(yaml.safe_dump(run))
        self.flags = "--step 300ms --disk 10000 --cores 64"
        slow = self.plan("--link 100")
        self.assertRegex(slow, r"alone +one site would take 12h40m")
        self.assertRegex(slow, r"estimate, 8 sites .* [12]\.\d to [34]\.\d .*\n.*only \d\d rounds")
        self.assertNotIn("quality", self.plan(" ".join(re.findall(r"--\w+ \d+", slow)[:2])))
        plan = self.plan("--link 100 --json")
        # The sites download three of the 16 parts, and build the others from the seed.
        whole = plan["parameters"] * 32 / 100e6
        self.assertAlmostEqual(plan["first_download_seconds"] / whole, 3 / 16, delta=0.01)


class Runs(unittest.TestCase):
    def must(self, run, *arguments):
        done = run.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done.stdout

    def test_the_shortest_interval_can_be_set_and_unset(self):
        change = first_run.settings({"sync": {"interval": "auto", "overlap": "auto"}})
        with harness.Cluster(rounds=10_000, change=change) as run:
            run.start_coordinator()
            for value in ("80", "auto"):
                self.must(run, "set", "sync.min_interval", value)
                run.coordinator.kill()
                run.start_coordinator()
                printed = self.must(run, "config", "print", run.path("run.yaml"))
                self.assertIn(f"min_interval: {value}", printed)

    def test_a_spread_run_exports_and_continues_from_a_backup_without_history(self):
        change = first_run.settings({"export": {"every": "5 rounds"}})
        with harness.Cluster(rounds=14, change=change) as run:
            run.start_all()
            digests = first_run.finish(run)
            run.wait(Path(run.path("export/genesis-v000224")).exists, "the last export")
            self.must(run, "export", "--version", "round:5", "--out", run.path("fifth"))
            backup = ("backup", run.path("state"), "--strict", "--json", "--out")
            whole = json.loads(self.must(run, *backup, run.path("whole")))
            small = json.loads(self.must(run, *backup, run.path("small"), "--no-history"))
            self.assertLess(2 * small["files"], whole["files"])
            restore = ("restore", run.path("small"), "--access-from", run.path("state"))
            self.must(run, *restore, "--out", run.path("restored"))
            run.coordinator.kill()
            run.settings["state"]["dir"] = "restored"
            run.start_coordinator()
            self.assertEqual([part["digest"] for part in run.status()["rounds"]], digests)
            self.must(run, "verify", run.path("restored"))


if __name__ == "__main__":
    harness.main()
