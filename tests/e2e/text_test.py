"""Runs that name their text, which workers fetch and tokenize. A token is a byte here."""

import array
import gzip
import io
import json
import os
import re
import shutil
import unittest
from pathlib import Path

from pyarrow import ipc, parquet, table

import first_run
import harness
import journal
import mock_hub
import unused_columns
from leased_test import folded_windows
from security_test import SecureCluster
from text_run import TextRun, check_first_epoch, documents, json_lines, lines_of

DATASET = f"hf://datasets/{mock_hub.NAME}"


class Text(unittest.TestCase):
    def test_each_sequence_is_trained_once_through_kills_and_a_lost_disk(self):
        with TextRun(change=first_run.text_settings()) as run:
            run.write_corpus()
            run.start_all()
            run.train(2)
            run.workers[0].kill()
            shutil.rmtree(run.path("scratch-0"))
            run.start_worker(0, flags=["--take-over"])
            run.train(2)
            run.coordinator.kill()
            run.start_coordinator()
            run.workers[1].kill()
            run.start_worker(1)
            run.train(2)
            self.assertEqual(run.workers.pop(0).terminate(), 0)
            run.wait_epoch(1)
            run.train(3)
            run.wait_epoch(1)
            run.stop()
            journal.check(self, run)
            check_first_epoch(self, run, folded_windows(run.journal_records()))

    def test_a_rollback_trains_the_discarded_sequences_again(self):
        with TextRun(change={"keep": {"every": 1}}) as run:
            run.write_corpus()
            run.start_all()
            run.wait_version(8)
            run.coordinator.terminate()
            run.ctl("rollback", run.path("state"), "--to", "3").check_returncode()
            run.start_coordinator()
            run.wait_epoch(1)
            run.train(3)
            run.stop()
            check_first_epoch(self, run, folded_windows(run.journal_records()))

    def test_text_and_its_shard_have_the_same_loss(self):
        with TextRun(workers=1, rounds=1) as run:
            run.write_corpus(files=2)
            run.start_all()
            run.finish()
            run.ctl("export", "--out", run.path("model")).check_returncode()
            run.write("some.txt", "\r\n\r\n".join(documents("\xe9", 40)).encode())

            def tool(*arguments):
                done = harness.run([harness.WORKER, *arguments], cwd=run.dir)
                self.assertEqual(done.returncode, 0, done.stderr)
                return done.stdout

            tool("tokenize", "--in", "some.txt", "--out", "data")
            text, shard = (
                json.loads(tool("eval", "--model=model", "--tokens=640", "--json", *data))["loss"]
                for data in (["--text", "some.txt"], ["--data", "data/train-0.bin"])
            )
            self.assertEqual(text, shard)

    def test_a_fork_continues_the_epoch_and_can_add_a_text(self):
        with TextRun(workers=1, rounds=4) as run:
            run.write_corpus()
            run.write_corpus("more", files=3)
            run.start_all()
            run.finish()
            run.coordinator.terminate()
            trunk = {s["fingerprint"]: int(s.get("piece", 0)) for s in run.records("text_prepared")}
            before = folded_windows(run.journal_records())
            run.settings["data"]["text"] = "[{name: more, path: more}, {name: old, path: corpus}]"
            run.settings["train"]["tokens"] = "1B"
            run.settings["state"]["dir"] = "fork"
            run.write("corpus/late.jsonl", json_lines(documents("late", 80)))
            fork = ["fork", run.path("state"), "--at=4", "--continue"]
            done = run.ctl(*fork, "--config", run.write_run_file())
            self.assertEqual(done.returncode, 0, done.stderr)
            self.assertIn("13 files, but the run and its forks keep to the 12", done.stderr)
            run.start_all()
            run.wait_epoch(1)
            run.train(2)
            run.stop()
            now = {trunk.get(s["fingerprint"]): s["piece"] for s in run.records("text_prepared")}
            folded = folded_windows(run.journal_records())
            folded.update((int(now[piece]), epoch, place) for piece, epoch, place in before)
            check_first_epoch(self, run, folded)

    def test_the_pieces_of_a_large_file_have_every_document_except_validation(self):
        texts = documents("large", 4000, noise=2200)
        rows, stream = io.BytesIO(), io.BytesIO()
        half = table({"text": texts[:2000]})
        parquet.write_table(half, rows, row_group_size=70, compression="none")
        with ipc.new_stream(stream, half.schema) as writer:
            writer.write_table(half, max_chunksize=70)
        for name, content, count in (
            ("a.jsonl.gz", gzip.compress(json_lines(texts), 1), 4000),
            ("a.parquet", rows.getvalue(), 2000),
            ("a.arrow", stream.getvalue(), 2000),
            ("a.csv", "\n".join(["text", *texts[:2000]]).encode(), 2000),
        ):
            # The worker makes its first three pieces, and waits for a second worker.
            waits = {"join": {"wait_for": 2}, "eval": {"tokens": 30_000}}
            with self.subTest(name), TextRun(f'"{DATASET}/{name}"', 1, change=waits) as run:
                mock_hub.serve(self, run.path("hub")).publish({name: content})
                run.start_all()
                self.assertEqual(run.status()["data"]["files"], 2)
                run.wait_status(lambda now: not now["data"].get("unprepared"), "both shards")
                first, second = (lines_of(shard) for shard in run.shards(0))
                self.assertGreater(min(len(first), len(second)), count / 4)
                self.assertEqual(len({*first, *second}), len(first) + len(second))
                valid = run.validation()
                marks = re.findall("[0-9a-f]{16}", valid)[::8]
                held = {text for text in texts[:count] if any(mark in text for mark in marks)}
                self.assertTrue(held)
                self.assertTrue({*first, *second} == set(texts[:count]) - held)

    def test_no_other_column_leaves_the_coordinator(self):
        with TextRun(workers=1) as run, unused_columns.Recorder(run.port) as wire:
            unused_columns.write_marked_texts(run)
            run.start_coordinator()
            run.start_worker(0, change={"coordinator": wire.address})
            run.wait_epoch(1)
            run.train(2)
            run.workers.pop(0).terminate()
            run.coordinator.terminate()
            run.ctl("backup", run.path("state"), "--out", run.path("copy")).check_returncode()
            received = wire.received()
            for name in unused_columns.FORMATS:
                self.assertTrue(documents(f"in-{name}", 80)[-1].encode() in received, name)
            self.assertFalse(unused_columns.has_marker(received))
            for name in ("scratch-0", "state", "copy"):
                self.assertEqual(unused_columns.marked_files(run.path(name)), [])

    def test_validation_has_all_parts_of_long_documents(self):
        with TextRun(change={"eval": {"tokens": 6400}}) as run:
            texts = (f"{i} {'h' * 300}{'b' * 2700}" for i in range(800))
            run.write("corpus/a.jsonl", json_lines(texts))
            run.start_coordinator()
            valid = run.validation()
            self.assertAlmostEqual(valid.count("b") / len(valid), 0.9, delta=0.15)

    def test_a_site_fetches_few_files_and_outlasts_an_outage_of_the_hub(self):
        with TextRun(f'"{DATASET}"', workers=1) as run:
            hub = mock_hub.serve(self, run.path("hub"))
            hub.page = 1000
            hub.publish({f"{i}.jsonl": json_lines(documents(f"t{i}", 80)) for i in range(1000)})
            run.start_coordinator()
            run.ctl("pause")
            hub.publish({"0.jsonl": b"a later commit"})
            run.start_worker(0)
            run.wait_status(lambda now: now["data"]["unprepared"] <= 997, "the first shards")
            fetched = {r.path.rpartition("/")[2] for r in hub.requests if ".jsonl" in r.path}
            self.assertEqual(len(fetched), 3)
            run.ctl("resume")
            run.wait_status(lambda now: now["data"]["unprepared"] <= 960, "forty shards")
            hub.down = True
            self.assertRegex(run.finding(), r"worker-0 .* \d+\.jsonl: .*503")
            self.assertLessEqual(len(run.shards(0)), 24)
            run.coordinator.terminate()
            run.start_coordinator()
            left = run.status()["data"]["unprepared"]
            hub.down = False
            run.wait_status(lambda now: now["data"]["unprepared"] < left - 16, "new shards")
            run.stop()
            self.assertEqual(max(folded_windows(run.journal_records()).values()), 1)

    def test_a_site_without_permission_ends_and_gets_no_token_from_the_run(self):
        with TextRun(f'"{DATASET}"', workers=1) as run:
            hub = mock_hub.serve(self, run.path("hub"))
            hub.publish({"train.jsonl": json_lines(documents("t", 300))})
            hub.token = os.environ["HF_TOKEN"] = "hf_secret"
            run.start_coordinator()
            run.write("login/token", b"hf_secret")
            stranger = {"HF_TOKEN": "", "HF_HOME": run.path("login")}
            doctor = [harness.WORKER, "doctor", f"--coordinator=127.0.0.1:{run.port}"]
            for env, code, words in ((stranger, 1, "FAILED.*HF_TOKEN"), ({}, 0, "can be read")):
                done = harness.run(doctor, cwd=run.dir, env=os.environ | env)
                self.assertRegex(done.stdout, "text .*" + words)
                self.assertEqual(done.returncode, code, done.stdout)
            self.assertEqual(run.start_worker(0, env=stranger).wait(), 2)
            self.assertRegex(run.workers.pop(0).log(), "train.jsonl: .*gated.*HF_TOKEN")
            run.start_worker(1)
            run.train(2)
            run.stop()

    def test_a_changed_file_is_named_until_it_is_put_back(self):
        with TextRun(workers=1) as run:
            run.write_corpus(files=4)
            run.start_coordinator()
            original = Path(run.path("corpus/2.jsonl")).read_bytes()
            run.write("corpus/2.jsonl", original.upper())
            run.start_worker(0)
            self.assertRegex(run.finding(), "worker-0 .*2.jsonl has changed")
            run.train(2)
            run.write("corpus/2.jsonl", original)
            run.wait_status(lambda now: not now["data"].get("unprepared"), "the last shard")

    def test_skip_bad_can_be_set_when_a_bad_record_turns_up(self):
        with TextRun(workers=1, change={"eval": {"every": "never"}}) as run:
            run.write("corpus/a.jsonl", json_lines([*documents("a", 900), 5, "last"]))
            run.start_all()
            self.assertRegex(run.finding(), "a.jsonl.*skip_bad.*restart")
            self.assertRegex(run.coordinator.log(), "a.jsonl.*: text: not a string")
            run.workers[0].terminate()
            run.coordinator.terminate()
            run.settings["data"]["text"] = "{path: corpus, skip_bad: true}"
            run.start_all()
            run.wait_status(lambda now: not now["data"].get("unprepared"), "the last shard")

    def test_a_mixture_waits_for_a_lost_text_until_it_has_no_weight(self):
        texts = "[{name: web, path: web}, {name: code, path: code}]"
        change = first_run.text_settings({"data": {"mixture": {"web": 1, "code": 1}}})
        with TextRun(texts, workers=1, change=change) as run:
            for name in ("web", "code"):
                run.write_corpus(name, files=100)
            run.start_all()
            run.train(3)
            run.workers[0].kill()
            shutil.rmtree(run.path("scratch-0/text-shards"))
            shutil.rmtree(run.path("code"))
            checked = harness.run([harness.CTL, "config", "check", run.path("run.yaml")])
            self.assertEqual(checked.returncode, 2)
            self.assertIn("data.text is missing", checked.stderr)
            run.start_worker(0)
            self.assertIn("put the original back", run.finding('waits for the text "code"'))
            run.ctl("set", "data.mixture", "{web: 1, code: 0}").check_returncode()
            run.train(12)
            run.stop()
            journal.check(self, run)
            self.assertEqual(max(folded_windows(run.journal_records()).values()), 1)

    def test_open_settings_follow_the_sites_that_join(self) -> None:
        def in_force(run: TextRun) -> dict[str, str]:
            listed = json.loads(run.ctl("set", "--list", "--json").stdout)["accepted"]
            return {each["key"]: each["value"] for each in listed}

        keys = ("outer.lr", "outer.momentum", "train.optimizer.lr")
        left_open = {
            "join": {"wait_for": None},
            "sync": {"steps": None},
            "outer": {"momentum": None},
        }
        change = first_run.text_settings(left_open)
        with TextRun(change=harness.merged(change, {"join": {"expected": 2}})) as planned:
            planned.write_corpus()
            planned.start_coordinator()
            for_two = [in_force(planned)[key] for key in keys]
        with TextRun(change=change) as run:
            run.write_corpus()
            run.start_coordinator()
            run.write("own.jsonl", json_lines(documents("confidential", 400)))
            run.start_worker(0, flags=["--text", run.path("own.jsonl")])
            run.wait(lambda: in_force(run)["sync.min_updates"] == "2", "the run waits for two")
            self.assertEqual(in_force(run)["sync.steps"], "equal")
            self.assertNotEqual([in_force(run)[key] for key in keys], for_two)
            run.start_worker(1)
            run.wait(lambda: [in_force(run)[key] for key in keys] == for_two, "the rates suit two")

    def test_a_mixture_beside_a_site_with_private_text(self):
        texts = "[{name: web, path: web}, {name: code, path: code}]"
        change = {"data": {"mixture": {"web": 3, "code": 1}}, "join": {"wait_for": 2}}
        with TextRun(texts, rounds=6, change=change) as run:
            for name in ("web", "code"):
                run.write_corpus(name, files=3, count=180)
            run.write("own/notes.jsonl", json_lines(documents("confidential", 400), "body"))
            run.start_coordinator()
            run.start_worker(0)
            run.start_worker(1, flags=["--text", run.path("own"), "--field", "body"])
            run.finish()
            trained = json.loads(run.ctl("ledger", run.path("state"), "--json").stdout)["mixture"]
            self.assertEqual(trained, {"web": 4608, "code": 1536, "the text of worker-1": 6144})
            for path in Path(run.path("state")).rglob("*"):
                self.assertFalse(path.is_file() and b"confidential" in path.read_bytes(), path)

    def test_config_check_names_what_is_wrong(self):
        with TextRun() as run:
            mock_hub.serve(self, run.path("hub"))
            run.write_corpus(files=2)
            run.write("short.txt", b"few bytes")
            run.write("state/key.jsonl", json_lines(["a key"]))
            for text, cause in (
                ("{path: corpus, field: body}", r"\d\.jsonl:1: missing key body.*`field`: text"),
                ("{path: corpus, feild: body}", "feild"),
                ("[corpus, corpus]", "a name of its own"),
                ('"hf://datasets/no/such"', "check the name"),
                ("missing", "missing"),
                ("short.txt", "too few"),
                (".", "workers must not read"),
                ('"*/*.jsonl"', "workers must not read"),
                ("[{name: a, path: corpus}, {name: b, path: corpus}]", "named twice"),
            ):
                with self.subTest(text):
                    run.settings["data"]["text"] = text
                    done = run.check()
                    self.assertEqual(done.returncode, 2)
                    self.assertRegex(done.stderr, "data.text: .*" + cause)

    def test_a_stored_run_makes_the_same_shards_again(self):
        self.continue_stored_run("text", {})

    def test_a_stored_run_with_excerpts_makes_the_same_shards_again(self):
        self.continue_stored_run("continuous_text", {"data": {"plain_text": "continuous"}})

    def continue_stored_run(self, name, change):
        with TextRun(workers=1, change=change) as run:
            shutil.copytree(Path(harness.ROOT, "tests/golden", name), run.dir, dirs_exist_ok=True)
            run.settings["model"].update(layers=1, hidden=8, heads=1, ffn=16)
            run.start_all()
            run.wait_epoch(1)
            run.train(2)
            run.stop()
            self.assertNotIn("cannot prepare", run.workers[0].log())
            check_first_epoch(self, run, folded_windows(run.journal_records()))

    def test_one_directory_serves_two_runs_and_keeps_both_keys(self):
        with TextRun() as site:
            site.write_corpus()
            keys = []
            for _ in range(2):
                change = {"data": {"text": site.path("corpus")}}
                with SecureCluster(workers=1, rounds=1, change=change) as run:
                    run.start_coordinator()
                    token = harness.run([harness.CTL, "invite", "a"], cwd=run.dir).stdout
                    env = os.environ | {"DILOCO_JOIN_TOKEN": token}
                    done = harness.run([harness.WORKER, "run"], cwd=site.dir, env=env)
                    self.assertEqual(done.returncode, 0, done.stderr)
                files = Path(site.dir).glob("scratch/credentials/*")
                keys.append({file.name: file.read_bytes() for file in files})
            self.assertTrue(keys[0])
            self.assertEqual(keys[0], keys[1])

    def test_workers_get_only_what_they_evaluate_of_a_large_shard(self):
        change = {"eval": {"shard": "large.bin", "every": "1 round"}}
        with TextRun(workers=1, rounds=1, change=change) as run:
            run.write_corpus()
            run.write("large.bin", array.array("H", range(1, 251)).tobytes() * 140_000)
            run.start_all()
            run.finish()
            self.assertTrue(run.records("eval_reported"))
            self.assertLess(os.path.getsize(run.path("state/inputs/eval/large.bin")), 2000)
            run.coordinator.terminate()
            os.remove(run.path("large.bin"))
            run.start_coordinator()


if __name__ == "__main__":
    harness.main()
