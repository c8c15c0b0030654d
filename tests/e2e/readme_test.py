"""Runs the commands of the README and the steps of docs/quickstart.md as written, with a
directory for each machine. Only addresses and the length of training change."""
import os
from pathlib import Path

import guide
import harness
from guide import blocks

README = guide.page("README.md")
GUIDE = guide.several_machines(guide.page("docs/quickstart.md"))


class Readme(guide.Case):

    def test_readme_commands(self):
        commands = blocks("sh", README)[0]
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
        _, commands, real = blocks("sh", README)
        self.assertEqual(real, blocks("sh", GUIDE)[-1])
        self.assertEqual(
            [line.partition("#")[0].strip() for line in commands.splitlines()],
            [line.strip() for line in "".join(blocks("sh", GUIDE)[:4]).splitlines()]
            + ["dilococtl export --out model"])

    def test_several_machines_as_written(self):
        with harness.Cluster() as cluster:
            guide.write_corpus(cluster.path("corpus.txt"))
            self.shell("diloco-worker train-tokenizer --in corpus.txt --vocab 400 --out t.model",
                       cluster.dir)
            self.follow_several_machines(cluster, GUIDE, {
                "HuggingFaceTB/SmolLM2-135M": "tiny --tokenizer ../t.model",
                "hf://datasets/HuggingFaceFW/fineweb/sample/10BT": "../corpus.txt",
                "4B": "20480"})
            self.assertTrue(os.path.isdir(cluster.path("site-a", "scratch", "credentials")))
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
