"""The same ids in every format that people have give the same theta, in real
processes and simulated ones, for training and evaluation; and files that hold
no ids end a worker by name before it trains."""
import array
import os
import unittest

import harness
from token_shards import ids_of, llm_c, megatron_index, numpy, write

LARGE = 66_000  # More ids than 16 bits hold.


class TokenFormats(unittest.TestCase):

    def theta(self, valid, shard, content, index=None, dtype="uint16",
              vocab=harness.VOCAB):
        """Of a run of real processes, whose shard has these bytes; the same as
        the simulated one's."""
        change = {"model": {"vocab": vocab}, "sync": {"interval": 2},
                  "train": {"tokens": 4 * harness.BATCH_TOKENS}}
        with harness.Cluster(workers=1, change=change) as cluster:
            os.makedirs(cluster.path("data"))
            shard = cluster.path("data", shard)
            write(shard, content)
            if index is not None:
                write(os.path.splitext(shard)[0] + ".idx", index)
            name, bytes_, evaluation = valid
            write(cluster.path("data", name), bytes_)
            cluster.settings["eval"] = {
                "shard": cluster.path("data", name), "dtype": evaluation,
                "every": "1 round", "tokens": 640}
            done = harness.run([
                harness.WORKER, "simulate", "--config",
                cluster.write_run_file(), "--data", shard, "--dtype", dtype,
                "--names", "worker-0", "--out", cluster.path("simulated")])
            self.assertEqual(done.returncode, 0, done.stderr)
            cluster.start_coordinator()
            cluster.start_worker(0, change={"data_dir": cluster.path("data"),
                                            "shard": shard, "dtype": dtype})
            digest = cluster.finish()
            losses = {event["record"]["eval_reported"]["version"]:
                      event["record"]["eval_reported"]["loss_sum"]
                      for event in cluster.events()
                      if "eval_reported" in event["record"]}
            self.assertIn(digest[:12], done.stdout)
            return digest, losses

    def test_every_format_gives_the_same_theta_and_losses(self):
        ids = ids_of("train-0.bin")
        valid = ids_of("valid.bin")
        bare = ("v.bin", valid.tobytes(), "uint16")
        wide = ("v.bin", array.array("I", valid).tobytes(), "uint32")
        reference = self.theta(bare, "t.bin", ids.tobytes())
        self.assertGreaterEqual(len(reference[1]), 2)
        for name, arguments in {
                "uint32": (wide, "t.bin", array.array("I", ids).tobytes(), None,
                           "uint32"),
                "llm.c of GPT-2": (
                    ("v.bin", llm_c(20240801, 7, "I", valid), "uint16"),
                    "t.bin", llm_c(20240520, 1, "H", ids)),
                "llm.c of Llama-3": (bare, "t.bin",
                                     llm_c(20240801, 7, "I", ids)),
                "npy": (("v.npy", numpy("<i8", "q", valid), "uint16"),
                        "t.npy", numpy("<u4", "I", ids)),
                "megatron": (bare, "t_text_document.bin",
                             array.array("i", ids).tobytes(),
                             megatron_index(4, 4, ids)),
        }.items():
            with self.subTest(name):
                self.assertEqual(self.theta(*arguments), reference)

    def test_a_worker_mixes_its_own_data_and_goes_on_after_a_kill(self):
        digests = []
        for kill in (False, True):
            with harness.Cluster(workers=1) as cluster:
                mixture = {"data_dir": harness.data_dir(), "shard": "none",
                           "mixture": {"train-0.bin": 0.75,
                                       '"train-[12].bin"': 0.25}}
                cluster.start_coordinator()
                worker = cluster.start_worker(0, change=mixture)
                if kill:
                    cluster.wait_version(2)
                    worker.kill()
                    worker = cluster.start_worker(0, change=mixture)
                digests.append(cluster.finish())
                self.assertIn("3 files", worker.log())
                done = harness.run([harness.CTL, "ledger",
                                    cluster.path("state")])
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.assertEqual(*digests)

    def test_inspect_tells_what_a_file_is(self):
        with harness.Cluster() as cluster:
            os.makedirs(cluster.path("data"))
            path = cluster.path("data", "a.bin")
            write(path, llm_c(20240801, 7, "I",
                              array.array("I", list(b"one two"))))
            done = harness.run([harness.CTL, "data", "inspect", path,
                                "--tokenizer", "bytes"])
            self.assertEqual(done.returncode, 0, done.stderr)
            for words in ("llm.c", "7 tokens of 4 bytes", "ids 32 to 119",
                          '"one two"'):
                self.assertIn(words, done.stdout)

    def test_an_id_beyond_16_bits_is_itself(self):
        ids = array.array("I", ids_of("train-0.bin"))
        low = ("v.bin", ids_of("valid.bin").tobytes(), "uint16")
        same = self.theta(low, "t.bin", ids.tobytes(), None, "uint32", LARGE)
        # The lowest 16 bits are those of another.
        changed = array.array("I", (value + 65536 if value == ord("e") else value
                                    for value in ids))
        self.assertNotEqual(
            same, self.theta(low, "t.bin", changed.tobytes(), None, "uint32",
                             LARGE))

    def test_a_pattern_draws_from_all_its_files(self):
        with harness.Cluster(workers=1, rounds=2) as cluster:
            cluster.start_coordinator()
            worker = cluster.start_worker(0, change={"shard": "train-[02].bin"})
            cluster.finish()
            tokens = len(ids_of("train-0.bin")) + len(ids_of("train-2.bin"))
            self.assertIn(f"(2 files, {tokens} tokens", worker.log())
            worker = cluster.start_worker(0, change={"shard": "train-[7].bin"})
            self.assertEqual(worker.wait(), 2)
            self.assertIn("train-[7].bin", worker.log())
            self.assertIn("none of the", worker.log())

    def test_what_holds_no_ids_is_refused_by_name(self):
        ids = ids_of("train-0.bin")
        with harness.Cluster(workers=1, rounds=2) as cluster:
            cluster.start_coordinator()
            for name, content, words in (
                    ("a.parquet", ids.tobytes(), "Parquet"),
                    ("a.jsonl", b"{}\n", "tokenize"),
                    ("a.npy", numpy("<f4", "f", range(100)), "descr"),
                    ("a.bin", llm_c(20240520, 1, "H", ids)[:-2], "states")):
                with self.subTest(name):
                    path = cluster.path(name)
                    write(path, content)
                    worker = cluster.start_worker(0, change={"shard": path})
                    self.assertEqual(worker.wait(), 2)
                    self.assertIn(words, worker.log())
                    self.assertIn(path, worker.log())
            path = cluster.path("a.bin")
            write(path, ids.tobytes())
            write(cluster.path("a.idx"), megatron_index(8, 2, ids[:-1]))
            worker = cluster.start_worker(0, change={"shard": path})
            self.assertEqual(worker.wait(), 2)
            self.assertIn("a.idx", worker.log())


if __name__ == "__main__":
    harness.main()
