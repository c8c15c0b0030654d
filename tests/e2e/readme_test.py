"""Runs the commands of the README and of docs/multi-machine.md as written, with a
directory for each machine. Only addresses and the length of training change."""
import os
import re
import shutil
import unittest
from pathlib import Path

import harness

README = Path(harness.ROOT, "README.md").read_text(encoding="utf-8")
GUIDE = Path(harness.ROOT, "docs", "multi-machine.md").read_text(encoding="utf-8")
ENV = {"PATH": f"{harness.BIN}:{os.environ['PATH']}", "DILOCO_BIN": harness.BIN}


def blocks(language, page):
    return re.findall(rf"```{language}\n(.*?)```", page, re.DOTALL)


def write_corpus(cluster):
    verses = harness.run(["bible", "-f", "Ge1:1-Ex20:26"]).stdout
    Path(cluster.path("corpus.txt")).write_text(
        re.sub(r"(?m)^\S+ ", "", verses).replace(".\n", ".\n\n"))
    return cluster.path("corpus.txt")


def copy_data(cluster, machine):
    """Gives a machine the files that the guide's table lists for it."""
    os.makedirs(cluster.path(machine, "data"))
    row = re.search(rf"(?m)^\| {machine} \|.*", GUIDE)[0]
    for name in re.findall(r"`(.*?)`", row):
        shutil.copy(cluster.path("data", name), cluster.path(machine, "data"))


def start(cluster, machine, command):
    return cluster.start_program(
        ["env", "-C", cluster.path(machine), *command.split()], machine, ENV)


class Readme(unittest.TestCase):

    def replaced(self, text, changes):
        for old, new in changes.items():
            self.assertIn(old, text)
            text = text.replace(old, new)
        return text

    def shell(self, script, directory):
        done = harness.run(["bash", "-ec", script], cwd=directory, env={**os.environ, **ENV})
        self.assertEqual(done.returncode, 0, script + done.stdout + done.stderr)
        return done.stdout

    def test_readme_commands(self):
        (commands,) = blocks("sh", README)
        with harness.Cluster() as cluster:
            printed = self.shell(self.replaced(commands, {
                "deploy/quickstart ":
                    f"deploy/quickstart --rounds 1 --workers 1 --text {write_corpus(cluster)} "
                    f"--dir {cluster.path('out')} --port {cluster.port} ",
                # tests/run is what runs this test.
                "tests/run ": "tests/run --help "}), harness.ROOT)
            self.assertEqual(len(list(Path(cluster.dir).glob("out/*/model/*.safetensors"))), 1)
            self.assertIn("usage: tests/run", printed)

    def test_several_machines_as_written(self):
        prepare, check, serve, invite, train, use = blocks("sh", GUIDE)
        run_file, worker_file = blocks("yaml", GUIDE)
        with harness.Cluster() as cluster:
            address = f"127.0.0.1:{cluster.port}"
            write_corpus(cluster)
            self.shell(prepare, cluster.dir)

            copy_data(cluster, "coordinator")
            # Two rounds of one step on one sequence.
            Path(cluster.path("coordinator", "run.yaml")).write_text(self.replaced(run_file, {
                "[10.0.0.5]}": f"[127.0.0.1]}}\nlisten: {{control: {address}, metrics: none}}",
                "tokens: 4M, batch_tokens: 1024": "tokens: 512, batch_tokens: 128",
                "interval: 25": "interval: 1", "tokens: 32k": "tokens: 256"}))
            self.assertIn("sync.interval", self.shell(check, cluster.path("coordinator")))
            cluster.coordinator = start(cluster, "coordinator", serve)
            cluster.wait_log(cluster.coordinator, "serving run=")
            home = cluster.path("coordinator")

            for number, site in enumerate(("site-a", "site-b")):
                copy_data(cluster, site)
                Path(cluster.path(site, "worker.yaml")).write_text(self.replaced(worker_file, {
                    "threads: auto": "threads: 1",
                    "train-0.bin": f"train-{number}.bin"}))
                token = self.shell(self.replaced(invite, {"site-a": site}), home).strip()
                cluster.workers[number] = start(cluster, site, train.replace("...", token))
            for worker in cluster.workers.values():
                self.assertEqual(worker.wait(), 0, worker.log())

            printed = self.shell(use, home)
            # Round, tokens, updates, losses, and bits per byte: a number.
            self.assertRegex(printed, r"(?m)^ +2  \S+ +2 +[\d.]+ +[\d.]+ +[\d.]+ ")
            self.assertRegex(printed, r"In the beginning\s*\S")
            self.assertEqual(
                sorted(os.listdir(cluster.path("coordinator", "model"))),
                ["README.md", "config.json", "generation_config.json",
                 "model.safetensors", "tokenizer.json", "tokenizer.model",
                 "tokenizer_config.json"])

    def check_run_file(self, path):
        done = harness.run([harness.CTL, "config", "check", path])
        self.assertEqual(done.returncode, 0, done.stderr)

    def test_annotated_examples_are_accepted(self):
        examples = os.path.join(harness.ROOT, "deploy", "examples")
        self.check_run_file(os.path.join(examples, "run.yaml"))
        with harness.Cluster() as cluster:
            worker = cluster.start_program(
                [harness.WORKER, "run", "--config",
                 os.path.join(examples, "worker.yaml")], "worker")
            # The file is good; what it names is not here.
            self.assertEqual(worker.wait(), 2)
            self.assertTrue(harness.one_line(worker.log()), worker.log())
            self.assertIn("no such token file", worker.log())


if __name__ == "__main__":
    harness.main()
