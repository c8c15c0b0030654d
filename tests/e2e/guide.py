"""Runs the code blocks of the manual's pages, with a directory for each machine."""

import os
import re
import shlex
import shutil
import unittest
from pathlib import Path
from typing import Any

import harness
import yaml

ENV = {
    "PATH": f"{harness.BIN}:{os.environ['PATH']}",
    "DILOCO_BIN": harness.BIN,
    "OMP_NUM_THREADS": "1",
}
# Round 2 of `watch --rounds`: tokens, two updates, both losses and bits per byte.
SECOND_ROUND = r"(?m)^ +2  \S+ +2 +[\d.]+ +[\d.]+ +[\d.]+ "


def page(name):
    return Path(harness.ROOT, name).read_text(encoding="utf-8")


def section(text: str, heading: str) -> str:
    """Returns the text under a heading of a page, with its subsections."""
    # A comment in a fenced block looks like a heading, so the pattern consumes such blocks.
    found = re.finditer(r"(?m)^ *```(?s:.*?)^ *```|^(#+) (.*)\n", text)
    headings = [match for match in found if match[1]]
    (own,) = (match for match in headings if match[2] == heading)
    later = headings[headings.index(own) + 1 :]
    ends = (match.start() for match in later if len(match[1]) <= len(own[1]))
    return text[own.end() : next(ends, len(text))]


def one_machine(first_run: str) -> str:
    """Returns the part of the page "First run" that uses the quickstart script."""
    return section(first_run, "On one machine")


def several_machines(first_run: str) -> str:
    """Returns the numbered steps of the page "First run"."""
    return section(first_run, "On several machines")


def blocks(language, text):
    return re.findall(rf"```{language}\n(.*?)```", text, re.DOTALL)


def write_corpus(path):
    verses = harness.run(["bible", "-f", "Ge1:1-Ex20:26"]).stdout
    Path(path).write_text(re.sub(r"(?m)^\S+ ", "", verses).replace(".\n", ".\n\n"))
    return path


def edit(path: Path, block: str, *changes: dict[str, Any]) -> None:
    """Changes the keys that a page's YAML block shows, and then those of `changes`."""
    settings = yaml.safe_load(path.read_text())
    for change in (yaml.safe_load(block), *changes):
        if "from" in change.get("model", {}):
            del settings["model"]
        settings = harness.merged(settings, change)
    path.write_text(yaml.safe_dump(settings))


def on_loopback(cluster: harness.Cluster) -> dict[str, Any]:
    """Returns the change to a guide's run file that keeps the coordinator on this machine."""
    return {
        "listen": {"control": f"127.0.0.1:{cluster.port}", "metrics": "none"},
        "security": {"hosts": ["127.0.0.1"]},
    }


def start(cluster, machine, script):
    command = ["env", "-C", cluster.path(machine), "bash", "-ec", script]
    return cluster.start_program(command, machine, ENV)


def copy_prometheus_files(home: Path, target: str) -> Path:
    """Returns a copy of the supplied configuration that scrapes `target` every second."""
    shutil.copytree(Path(harness.ROOT, "deploy/prometheus"), home / "prometheus")
    config = home / "prometheus/prometheus.yml"
    config.write_text(config.read_text().replace("127.0.0.1:7601", target).replace("15s", "1s"))
    return config


class Case(unittest.TestCase):
    def replaced(self, text, changes):
        for old, new in changes.items():
            self.assertIn(old, text)
            text = text.replace(old, new)
        return text

    def shell(self, script, directory, env=ENV):
        done = harness.run(["bash", "-ec", script], cwd=directory, env=os.environ | env)
        self.assertEqual(done.returncode, 0, script + done.stdout + done.stderr)
        return done.stdout

    def serve(self, cluster, script):
        cluster.coordinator = start(cluster, "coordinator", "exec " + script)
        cluster.wait_log(cluster.coordinator, "serving run=")

    def train(self, cluster, invite, scripts):
        """Invites each site, and runs its script with the token until the run ends."""
        for site, script in scripts.items():
            again = self.replaced(invite, {"site-a": f"{site} --replace"})
            token = self.shell(again, cluster.path("coordinator"))
            # With exec, the worker ends with the test even when that is killed.
            changes = {"...": token.strip(), "diloco-worker run": "exec diloco-worker run"}
            cluster.workers[site] = start(cluster, site, self.replaced(script, changes))
        for worker in cluster.workers.values():
            self.assertEqual(worker.wait(), 0, worker.log())

    def check_prometheus(self, cluster, target, serve, queries):
        """The run has finished, so the answers do not depend on when Prometheus scrapes."""
        home = Path(cluster.path("coordinator"))
        copy_prometheus_files(home, target)
        server = start(cluster, "coordinator", "exec " + serve)
        cluster.wait(lambda: server.code() or "Server is ready" in server.log(), "Prometheus")
        self.assertIsNone(server.code(), server.log())

        def agrees_with_the_coordinator():
            page = harness.get(f"http://{target}/metrics")[1]
            served = dict(line.rsplit(" ", 1) for line in page.splitlines())
            series = [shlex.split(line)[-1] for line in queries.splitlines()]
            answers = re.findall(r"=> (\S+)", self.shell(queries, home))
            return list(map(float, answers)) == [float(served.get(s, "nan")) for s in series]

        cluster.wait(agrees_with_the_coordinator, "Prometheus answers the queries", pause=1)
        self.assertEqual(server.terminate(), 0, server.log())

    def follow_several_machines(self, cluster, guide, changes, second_site="--ranks auto"):
        """Runs `guide`, the text from several_machines(), on empty sites, from its command for a
        real size. Returns the run's home."""
        metrics, web = (f"127.0.0.1:{harness.free_port()}" for _ in range(2))
        text = self.replaced(guide, changes | {"127.0.0.1:7690": web})
        _, serve, invite, train, watch, plan, prometheus, queries, use, real = blocks("sh", text)
        for machine in ("coordinator", "site-a", "site-b"):
            os.mkdir(cluster.path(machine))
        home = Path(cluster.path("coordinator"))
        self.shell(real, home)
        # A site that came late to so short a run, or was slow, would miss it.
        patient = "{join: {wait_for: 2}, sync: {deadline: 10m, steps: equal}}"
        edit(home / "run.yaml", patient, on_loopback(cluster), {"listen": {"metrics": metrics}})
        self.serve(cluster, serve)
        self.assertIn(train.partition("...")[2], self.shell("exec 2>&1; " + invite, home))
        second = self.replaced(train, {"--ranks auto": second_site})
        self.train(cluster, invite, {"site-a": train, "site-b": second})
        self.assertRegex(self.shell(watch, home), SECOND_ROUND)
        self.assertIn("takes a computed", self.shell(plan, home))
        self.check_prometheus(cluster, metrics, prometheus, queries)
        self.assertRegex(self.shell(use, home), r"In the beginning\s*\S")
        return home
