"""How a run's text and private text are read, sampled and simulated."""

import gzip
import io
import json
import re
import shutil
import unittest
from pathlib import Path

from pyarrow import array, ipc, parquet, table

import harness
import mock_hub
from text_run import TextRun, documents, json_lines, lines_of
from text_samples import CHAT, arrow, use_private_chats

DATASET = f"hf://datasets/{mock_hub.NAME}"
TOPICS = ("first", "second", "third")


def as_parquet(rows, group=None):
    out = io.BytesIO()
    parquet.write_table(rows, out, group, compression="none", use_dictionary=False)
    return out.getvalue()


def sorted_rows(count, padding):
    texts = [text for topic in TOPICS for text in documents(topic, count)]
    return table({"text": texts, "padding": [bytes(padding)] * len(texts)})


class TextReading(unittest.TestCase):
    def test_private_text_gets_the_options_that_config_init_would_choose(self):
        for text, packing, expected in (
            ("chats.jsonl", None, r'tokens=true separator="<.endoftext.>".*15000 tokens'),
            ("{path: chats.jsonl, special_tokens: false}", None, "special_tokens=false"),
            ("late.jsonl", None, "special_tokens=true"),
            ("code", None, "documents=files special_tokens=false"),
            ("code", "masked", "separator=auto"),
        ):
            with self.subTest(text), TextRun(workers=1) as run:
                use_private_chats(run)
                run.settings["eval"] = {"every": "never"}  # The site then holds nothing out.
                run.settings["data"] |= {"packing": packing, "eos_id": 257} if packing else {}
                late = [*documents("prose", 2000, noise=200), *map(CHAT.format, range(3000))]
                run.write("late.jsonl", json_lines(late))
                for file in range(25):
                    run.write(f"code/{file}.py", "\n\n".join(documents(file, 5)).encode())
                run.start_coordinator()
                worker = run.start_worker(0, change={"text": text})
                run.wait_log(worker, " joined ")
                self.assertRegex(worker.log(), "(?s)" + expected)

    def test_private_text_keeps_the_tokens_that_its_run_began_with(self):
        with TextRun(workers=1) as run:
            use_private_chats(run)
            run.settings["eval"] = {"every": "never"}  # The site then holds nothing out.
            run.start_coordinator()

            def train():
                worker = run.start_worker(0, change={"text": "chats.jsonl"})
                run.train(2)
                worker.terminate()
                return worker.log()

            self.assertIn("15000 tokens", train())
            run.coordinator.terminate()
            run.start_coordinator()
            shutil.rmtree(run.path("scratch-0/private-shards"))
            self.assertIn("15000 tokens", train())

            # A run of release 0.6.0 has no mark, and spells the special tokens out.
            Path(run.path("state/inputs/text-defaults")).unlink()
            self.assertRegex(train(), "(?s)keeps its tokens.*35000 tokens")

    def test_records_with_a_nul_or_a_null_are_left_out(self):
        good = documents("a", 30)
        texts = [None, *good[:9], "a\0b", *good[9:]]
        rows = as_parquet(table({"text": texts}))
        for name, content in (("a.jsonl", json_lines(texts)), ("a.parquet", rows)):
            change = {"eval": {"every": "never"}}
            with self.subTest(name), TextRun(name, 1, rounds=1, change=change) as run:
                run.write(name, content)
                run.start_all()
                run.finish()
                [shard] = run.records("text_prepared")
                self.assertEqual(int(shard["tokens"]), len("\n".join(good)) + 1)
                self.assertIn(f"{name}:11: a NUL character; left out", run.workers[0].log())

    def test_a_repository_with_only_a_loading_script_is_refused(self):
        lists = {"urls/v1.txt": "\n\n".join(documents("https://", 200)).encode()}
        script = {"load.py": b"class Corpus(datasets.GeneratorBasedBuilder): pass"}
        with TextRun(f'"{DATASET}"') as run:
            hub = mock_hub.serve(self, run.path("hub"))
            for files, refused in (
                (lists | script, True),
                (lists | script | {"README.md": b"---\nlicense: mit\n---\n"}, True),
                (lists | {"plot.py": b"print(1)"}, False),
                (script | {"train.jsonl": json_lines(documents("a", 200))}, False),
            ):
                hub.publish(files)
                done = run.check()
                self.assertEqual(done.returncode, 2 if refused else 0, done.stderr)
                self.assertEqual("loading script" in done.stderr, refused)

    def test_the_pieces_of_an_arrow_file_have_each_row_once(self):
        rows = sorted_rows(300, 15_000)
        texts = rows["text"].to_pylist()
        coded = array(texts).dictionary_encode()
        nested = [arrow(table({"text": 100 * ["a row of another table" * 7]}), 10)] * len(texts)
        for name, content in {
            "small batches": arrow(rows, 7),
            "large batches": arrow(rows, 400),
            "with an index": arrow(rows, 7, ipc.new_file),
            "a dictionary": arrow(rows.set_column(0, "text", coded), 7),
            "another dictionary": arrow(rows.append_column("label", coded), 7),
            "streams in a column": arrow(rows.set_column(1, "padding", array(nested)), 7),
        }.items():
            waits = {"join": {"wait_for": 2}, "eval": {"every": "never"}}
            with self.subTest(name), TextRun("a.arrow", 1, change=waits) as run:
                run.write("a.arrow", content)
                run.start_all()
                run.wait_status(lambda now: not now["data"].get("unprepared"), "all shards")
                self.assertEqual(run.status()["data"]["files"], 3)
                self.assertCountEqual([line for s in run.shards(0) for line in lines_of(s)], texts)

    def test_a_piece_of_an_arrow_stream_needs_little_of_the_file(self):
        waits = {"join": {"wait_for": 2}, "eval": {"every": "never"}}
        with TextRun(f'"{DATASET}"', 1, change=waits) as run:
            hub = mock_hub.serve(self, run.path("hub"))
            hub.publish({"a.arrow": arrow(sorted_rows(500, 80_000), 5)})
            run.start_coordinator()
            hub.requests.clear()
            run.start_worker(0)
            run.wait(lambda: len(run.records("text_prepared")) == 3, "three shards")
            ranges = [[int(n) for n in r.range[6:].split("-")] for r in hub.weight_requests()]
            self.assertGreater(max(last for _, last in ranges), 60e6)
            self.assertLess(sum(last - first for first, last in ranges), 40e6)

    def test_validation_has_every_topic_of_a_sorted_text(self):
        split = {f"validation-{t}.jsonl": json_lines(documents(t, 300)) for t in TOPICS}
        train = {"train.jsonl": json_lines(documents("other", 200))}
        padded = "".join(
            json.dumps({"text": text, "padding": " " * 20_000}) + "\n"
            for text in sorted_rows(400, 0)["text"].to_pylist()
        )
        for files in (
            {"a.arrow": arrow(sorted_rows(900, 10_000), 20)},
            {"a.parquet": as_parquet(sorted_rows(5000, 0))},
            {"a.jsonl.gz": gzip.compress(padded.encode(), 0)},
            train | split,
            train | {"validation.jsonl": b"".join(split.values())},
        ):
            change = {"eval": {"tokens": 1500}}
            with self.subTest(list(files)), TextRun(f'"{DATASET}"', change=change) as run:
                mock_hub.serve(self, run.path("hub")).publish(files)
                run.start_coordinator()
                counts = [run.validation().count(topic) for topic in TOPICS]
                self.assertGreater(min(counts), sum(counts) / 6, counts)

    def test_config_check_warns_of_poor_pieces(self):
        rows = sorted_rows(300, 80_000)
        lines = json_lines(documents("t", 3300, noise=2000))
        for name, content, warnings in (
            ("a.jsonl.gz", gzip.compress(lines, 0), ["in order"]),
            ("a.jsonl", lines, []),
            ("a.parquet", as_parquet(rows), ["pieces of up to 72 MB"]),
            ("a.parquet", as_parquet(rows, 20), []),
            ("a.arrow", arrow(rows, None), ["pieces of up to 72 MB"]),
        ):
            with self.subTest(name), TextRun(name) as run:
                run.write(name, content)
                done = run.check()
                self.assertEqual(done.returncode, 0, done.stderr)
                self.assertEqual(re.findall("in order|pieces of.*MB", done.stderr), warnings)

    def test_the_length_of_a_text_does_not_count_escapes_or_other_columns(self):
        texts = documents("\u0436" * 40, 3000)
        wide = table({"text": texts, "embedding": [bytes(4000)] * len(texts)})
        for name, content in (
            ("a.jsonl", json_lines(texts)),
            ("a.parquet", as_parquet(wide, 50)),
            ("a.txt", "\n\n".join(texts).encode("utf-16")),
        ):
            with self.subTest(name), TextRun(name, change={"eval": {"every": "never"}}) as run:
                run.write(name, content)
                run.start_coordinator()
                tokens = int(run.status()["data"]["windows"]) * harness.SEQ_LEN
                self.assertAlmostEqual(tokens / len("\n".join(texts).encode()), 1, delta=0.05)

    def test_simulate_repeats_the_run_of_config_init(self):
        with TextRun() as run:
            run.write("a.jsonl", json_lines(documents("a", 2000)))
            init = [harness.CTL, "config", "init", "new.yaml", "--text=a.jsonl", "--tokens=50k"]
            harness.run(init, cwd=run.dir).check_returncode()
            reports = []
            for out in ("one", "two"):
                flags = ["--config=new.yaml", "--links=20M/20ms", "--kill=w2@2", "--out", out]
                done = harness.run([harness.WORKER, "simulate", *flags], cwd=run.dir)
                self.assertEqual(done.returncode, 0, done.stderr)
                reports.append(json.loads(Path(run.path(out, "report.json")).read_text()))
            self.assertEqual(reports[0], reports[1])
            self.assertLess(reports[0]["eval_loss"], 4)


if __name__ == "__main__":
    harness.main()
