"""Runs the commands of the README and of docs/multi-machine.md as written, with a
directory for each machine. Only addresses and the length of training change."""
import os
import re
import shutil
from pathlib import Path

import guide
import harness
from guide import blocks

README = guide.page("README.md")
GUIDE = guide.page("docs/multi-machine.md")


def copy_data(cluster, machine):
    """Gives a machine the files that the guide's table lists for it."""
    os.makedirs(cluster.path(machine, "data"))
    row = re.search(rf"(?m)^\| {machine} \|.*", GUIDE)[0]
    for name in re.findall(r"`(.*?)`", row):
        shutil.copy(cluster.path("data", name), cluster.path(machine, "data"))


class Readme(guide.Case):

    def test_readme_commands(self):
        commands, _ = blocks("sh", README)
        with harness.Cluster() as cluster:
            corpus = guide.write_corpus(cluster.path("corpus.txt"))
            printed = self.shell(self.replaced(commands, {
                "deploy/quickstart ":
                    f"deploy/quickstart --rounds 1 --workers 1 --text {corpus} "
                    f"--dir {cluster.path('out')} --port {cluster.port} ",
                # tests/run is what runs this test.
                "tests/run ": "tests/run --help "}), harness.ROOT)
            self.assertEqual(len(list(Path(cluster.dir).glob("out/*/model/*.safetensors"))), 1)
            self.assertIn("usage: tests/run", printed)

    def test_readme_joins_a_machine_as_the_guide_does(self):
        _, commands = blocks("sh", README)
        self.assertEqual(
            [line.partition("#")[0].strip() for line in commands.splitlines()],
            [block.strip() for block in blocks("sh", GUIDE)[4:7]])

    def test_several_machines_as_written(self):
        prepare, init, measure, check, serve, invite, train, watch, use = blocks("sh", GUIDE)
        (edits,) = blocks("yaml", GUIDE)
        with harness.Cluster() as cluster:
            home = cluster.path("coordinator")
            guide.write_corpus(cluster.path("corpus.txt"))
            self.shell(prepare, cluster.dir)
            for machine in ("coordinator", "site-a", "site-b"):
                copy_data(cluster, machine)

            self.shell(init, home)
            guide.edit(
                Path(home, "run.yaml"), edits, guide.on_loopback(cluster), guide.two_rounds(128))
            brief = self.replaced(measure, {"--batch 8": "--batch 1", "--steps 10": "--steps 1"})
            self.assertRegex(self.shell("exec 2>&1; " + brief, cluster.path("site-a")), r"\d ms")
            self.assertIn("sync.interval", self.shell(check, home))

            self.serve(cluster, serve)
            self.train(cluster, invite, {
                "site-a": train, "site-b": self.replaced(train, {"train-0": "train-1"})})
            self.assertTrue(os.path.isdir(cluster.path("site-a", "scratch", "credentials")))

            self.assertRegex(self.shell(watch, home), guide.SECOND_ROUND)
            self.assertRegex(self.shell(use, home), r"In the beginning\s*\S")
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
