"""A run that names its text. A token is a byte here."""

import array
import collections
import json
import random
from pathlib import Path

import harness


def documents(topic, count, noise=8):
    draw = random.Random(topic)
    return [f"{topic} {number} {draw.randbytes(noise).hex()}" for number in range(count)]


def json_lines(texts, field="text"):
    return "".join(json.dumps({field: text}) + "\n" for text in texts).encode()


def lines_of(shard, header=0):
    return bytes(list(array.array("I", Path(shard).read_bytes()[header:]))).decode().splitlines()


def check_first_epoch(case, run, folded):
    case.assertEqual(max(folded.values()), 1)
    lengths = {
        int(shard.get("piece", 0)): max(0, int(shard["tokens"]) - 1) // harness.SEQ_LEN
        for shard in run.records("text_prepared")
    }
    case.assertEqual(len(lengths), run.status()["data"]["files"])
    trained = collections.Counter(piece for piece, epoch, _ in folded if epoch == 0)
    case.assertEqual(trained, collections.Counter(lengths))  # A piece may be empty.


class TextRun(harness.Cluster):
    def __init__(self, text="corpus", workers=2, rounds=harness.ENDLESS, change=None):
        own = {"data": {"text": text}, "eval": {"every": "4 rounds", "tokens": 400}}
        own["join"] = {"wait_for": 1}
        super().__init__(workers, rounds, change=harness.merged(own, change or {}))

    def write(self, name, content):
        path = Path(self.path(name))
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)

    def write_corpus(self, directory="corpus", files=12, count=80):
        for file in range(files):
            texts = documents(f"{directory}{file}", count)
            self.write(f"{directory}/{file}.jsonl", json_lines(texts))

    def write_worker_file(self, number, change=None):
        without_data = {"data_dir": ".", "shard": "none", "checkpoint": {"with_update": False}}
        return super().write_worker_file(number, without_data | (change or {}))

    def records(self, kind):
        return [e["record"][kind] for e in self.journal_records() if kind in e["record"]]

    def train(self, rounds):
        self.wait_version(int(self.status()["rounds"][0].get("version", 0)) + rounds)

    def wait_epoch(self, epoch):
        self.wait_status(lambda now: int(now["data"].get("epoch", 0)) >= epoch, f"epoch {epoch}")

    def finding(self, words=""):
        def texts(status):
            health = status.get("health", [])
            return [one["text"] for one in health if one["kind"] == "text" and words in one["text"]]

        return self.wait_status(texts, f"a finding on the text {words}")[0]

    def wait_metric(self, sample):
        """Returns the coordinator's metrics, once they contain `sample`."""

        def scrape():
            page = harness.get(f"http://{self.settings['listen']['metrics']}/metrics")[1]
            return sample in page and page

        return self.wait(scrape, sample)

    def validation(self):
        return "\n".join(lines_of(self.path("state/inputs/text/valid.npy"), header=128))

    def check(self):
        return harness.run([harness.CTL, "config", "check", self.write_run_file()])

    def shards(self, number):
        return list(Path(self.dir).glob(f"scratch-{number}/text-shards/*"))


class PrivateRun(TextRun):
    """A run whose sites can have private text."""

    def __init__(self, workers=2, rounds=6, change=None):
        own = {"eval": {"every": "1 round", "tokens": 8192}, "join": {"wait_for": workers}}
        own["keep"] = {"every": "1 round"}
        super().__init__("none", workers, rounds, harness.merged(own, change or {}))

    def start_site(self, number, texts=None, name="text.jsonl"):
        path = f"own-{number}/{name}"
        if texts is not None:
            self.write(path, json_lines(texts) if name.endswith("jsonl") else texts.encode())
        return self.start_worker(number, flags=["--text", self.path(path)])

    def site_file(self, number, name):
        [path] = Path(self.dir).glob(f"scratch-{number}/private-shards/*/{name}")
        return path

    def held_out(self, number):
        ids = array.array("I", self.site_file(number, "validation.npy").read_bytes()[128:])
        return bytes(list(ids)).decode()

    def trained(self, number):
        ids = array.array("H", self.site_file(number, "train-0.bin").read_bytes())
        return bytes(list(ids)).decode()

    def curve(self, site):
        return {
            int(record.get("version", 0)): record["loss_sum"] / int(record["tokens"])
            for record in self.records("site_evaluated")
            if record["worker"] == site
        }

    def summary(self, site):
        [row] = [row for row in self.status()["workers"] if row["name"] == site]
        return row.get("validation")

    def worsening(self):
        health = self.status().get("health", [])
        return {one["worker"]: one["text"] for one in health if one["kind"] == "worsening_site"}

    def must(self, *arguments):
        done = self.ctl(*arguments)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def loss_of_export(self, version, number):
        out = self.path(f"export-{version}")
        self.must("export", "--version", str(version), "--out", out)
        shard = self.site_file(number, "validation.npy")
        flags = ["--model", out, "--data", shard, f"--seq-len={harness.SEQ_LEN}", "--json"]
        done = harness.run([harness.WORKER, "eval", *flags])
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["loss"]
