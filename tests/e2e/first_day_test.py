"""Follows the steps of docs/quickstart.md, and compares what the programs print with first_day.txt.

With DILOCO_WRITE_TRANSCRIPT=1, it trains the guide's run at full length and rewrites that file.
"""

import os
import re
import signal
from pathlib import Path
from unittest import mock

import guide
import harness

TRANSCRIPT = Path(__file__).with_name("first_day.txt")
WRITES = bool(os.environ.get("DILOCO_WRITE_TRANSCRIPT"))
GUIDE = guide.several_machines(guide.page("docs/quickstart.md"))
TWENTY_ROUNDS = "12800 --seq-len 32 --batch-tokens 64"
# Whether these lines appear depends on the machine or its speed.
INCIDENTAL = re.compile(
    r"the coordinator says|settings changed by|applied changed settings|inner step (?!1 )"
    r"|loading the global model|micro-batches|^  time |health=|healthy again|BBR|for data"
    r"|validation round=.* version=.* loss=.*run=|the probe of|^  limit "
)
PRIVATE_WORDS = re.compile(r"\b(epoch|slice|windows?|leased|fold\w*|theta|fragment|beat|spool)\b")
NUMBER = re.compile(r"\d[\d.:,eTZ+-]*(?:m\d+s| ?(?:[kMG]?B|ms|[kMs])\b)?")


def shape(line):
    """Returns the line without its time, its numbers and what else differs between runs."""
    line = re.sub(r"^\S+Z ", "", line.strip())
    line = re.sub(r"site-[ab]|vm\.example\.org|(?<=digest=)\w+|(?<=TOKEN=)\S+", "0", line)
    line = line.removesuffix("; a higher sync.min_interval lowers both.").removesuffix(".")
    line = re.sub(r"(probe passed .*step_seconds=\S+).*", r"\1", line)
    return " ".join(NUMBER.sub("N", line).split())


def usual_lines(text):
    return [line for line in text.splitlines() if line and not INCIDENTAL.search(line)]


def shapes(text):
    return {shape(line) for line in usual_lines(text)}


def stored():
    """Returns each program's output, by the heading that stands above it."""
    _, *parts = re.split(r"(?m)^### (.*)\n", TRANSCRIPT.read_text())
    return dict(zip(parts[::2], parts[1::2], strict=True))


class FirstDay(guide.Case):
    def follow(self, cluster):
        """Returns what each program has printed."""
        changes = {"vm.example.org": "127.0.0.1"} | ({} if WRITES else {"1M": TWENTY_ROUNDS})
        page = self.replaced(GUIDE, changes)
        init, serve, invite, train, *_ = guide.blocks("sh", page)
        for machine in ("coordinator", "site-a", "site-b"):
            os.mkdir(cluster.path(machine))
        home = Path(cluster.path("coordinator"))
        corpus = guide.write_corpus(home / "corpus.txt")
        if WRITES:
            corpus.write_text(harness.run(["bible", "-f", "Ge1:1-Re22:21"]).stdout)

        def ctl(script):
            return self.shell("exec 2>&1; " + script, home)

        printed = {"config init": ctl(init)}
        patient = "{join: {wait_for: 2, lease: 10m}, sync: {deadline: 10m, steps: equal}}"
        metrics = {"listen": {"metrics": f"127.0.0.1:{harness.free_port()}"}}
        guide.edit(home / "run.yaml", patient, guide.on_loopback(cluster), metrics)
        self.serve(cluster, serve)
        cluster.coordinator.signal(signal.SIGHUP)
        printed["invite"] = ctl(invite.replace("site-a", "site-a >/dev/null"))
        self.train(cluster, invite, {"site-a": train, "site-b": train})
        printed["status"] = ctl("dilococtl status")
        printed["plan"] = ctl("dilococtl plan run.yaml --step 500ms --link 100 --port 1000")
        printed["export"] = ctl("dilococtl export --out model")
        bound = re.search(r"sends up to (\S+) MB", printed["config init"])[1]
        self.assertLess(
            float(re.search(r"(\S+) MB to workers", printed["status"])[1]), float(bound)
        )
        self.assertEqual(cluster.coordinator.terminate(), 0)
        logs = {"coordinator": cluster.coordinator, "worker": cluster.workers["site-a"]}
        return printed | {name: process.log() for name, process in logs.items()}

    def test_the_programs_print_the_stored_transcript(self):
        with harness.Cluster() as cluster, mock.patch.dict(os.environ, DILOCO_RECOVERY_KEY=""):
            printed = self.follow(cluster)
        if WRITES:
            whole = "".join(f"### {name}\n{text}" for name, text in printed.items())
            TRANSCRIPT.write_text(whole)
            return
        for name, text in stored().items():
            with self.subTest(name):
                self.assertEqual(shapes(printed[name]), shapes(text), printed[name])
                self.assertNotRegex("\n".join(usual_lines(printed[name])), PRIVATE_WORDS)
        self.assertIn("round 20 closed", printed["coordinator"])
        for name, most in (("coordinator", 40), ("worker", 40), ("status", 12), ("plan", 16)):
            self.assertLessEqual(len(usual_lines(printed[name])), most, printed[name])

    def test_the_manual_shows_parts_of_the_transcript(self):
        known = set(map(shape, TRANSCRIPT.read_text().splitlines()))
        for name in ("README.md", "docs/quickstart.md"):
            outputs = re.findall(
                r"<!-- transcript -->\n\n```text\n(.*?)```", guide.page(name), re.S
            )
            self.assertTrue(outputs, name)
            for line in "".join(outputs).splitlines():
                self.assertIn(shape(line), known | {shape("..."), ""}, name)


if __name__ == "__main__":
    harness.main()
