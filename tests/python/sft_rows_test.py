"""The rows that `diloco.sft` reads, and how many of them reach the model. Also the DPO example."""

import contextlib
import errno
import gzip
import io
import logging
import os
import shutil
import signal
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest import mock

import torch
from support import Run, harness

from diloco.sft import __main__ as sft
from diloco.sft import check, labels
from diloco.sft.cache import close_downloads
from diloco.sft.files import Decoder
from diloco.sft.plan import PLAN_FORMAT

import sft_support
import tokenizers
import transformers
from examples_test import run_example
from sft_support import Case, chat, serve, start_run, tiny, without_overlap, write_rows
from transformers import AutoModelForCausalLM

BOOK = "".join(f"Part {n} begins,\n  and goes on.\n\n" for n in range(60)) + "The end.\n"


class Rows(Case):
    def setUp(self) -> None:
        super().setUp()
        self.flags = f"--model_name_or_path {tiny(self.home.path('base'))} --max_steps 1"

    def prepared(self, flags: str, plan: Any = None) -> Any:
        """Returns the trainer of a site that is about to join."""
        with (
            mock.patch("diloco.sft.plan._fetch_plan", return_value=plan or {"format": PLAN_FORMAT}),
            mock.patch("diloco.huggingface.train") as train,
            mock.patch.object(sft, "save_model"),
        ):
            self.assertEqual(sft.main(f"{self.flags} {flags}".split()), 0)
        return train.call_args.args[0]

    def texts(self, rows: Any) -> list[str]:
        return [bytes(row["input_ids"]).decode() for row in rows]

    def test_the_settings_file_may_follow_an_equals_sign(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a")] * 8)
        Path("a=b.yaml").write_text("dataset_name: rows.jsonl\nlearning_rate: 0.125\n")
        self.assertEqual(self.prepared("--config=a=b.yaml").args.learning_rate, 0.125)

    def test_a_text_gives_the_same_rows_however_it_is_saved(self) -> None:
        windows = "\ufeff" + BOOK.replace("\n", "\r\n")
        files = {
            "plain.txt": BOOK.encode(),
            "open.txt": BOOK.rstrip().encode(),
            "mac.TXT": BOOK.replace("\n", "\r").encode(),
            "book[1].md": (BOOK + "\n\n").encode(),
            "book.txt.gz": gzip.compress(windows.encode("utf-16-le")),
            **{f"{e}.txt": windows.encode(e) for e in ("utf-8", "utf-16-be", "utf-32-le")},
        }
        text = BOOK + "\x03"
        wanted = [text[start : start + 64] for start in range(0, len(text), 64)]
        self.flags += " --max_length 64 --train_sampling_strategy sequential"
        self.enterContext(mock.patch("diloco.sft.text._PIECE_CHARACTERS", 100))
        for name, contents in files.items():
            Path(name).write_bytes(contents)
            with self.subTest(name):
                rows = self.prepared(f"--dataset_name {name}").train_dataset
                self.assertEqual(self.texts(rows), wanted)
        for flags in ("--dataset_streaming", "--packing --packing_strategy wrapped"):
            rows = self.prepared(f"--dataset_name utf-8.txt {flags}").train_dataset
            self.assertEqual(self.texts(rows), wanted)

    def test_a_long_line_is_read_in_parts_and_keeps_its_tokens(self) -> None:
        words = " ".join(BOOK.split())
        inner = tokenizers.SentencePieceBPETokenizer()
        inner.train_from_iterator([words], vocab_size=60, special_tokens=["<unk>"])
        tokenizer = transformers.PreTrainedTokenizerFast(tokenizer_object=inner, eos_token="<end>")
        tokenizer.save_pretrained("base")
        self.enterContext(mock.patch.multiple("diloco.sft.files", _LONG_LINE=200, _PART=50))
        self.enterContext(mock.patch("diloco.sft.text._PIECE_CHARACTERS", 50))
        flags = "--dataset_name line.txt --max_length 4096"
        # Without spaces, the cuts fall inside tokens. Short lines follow the long one.
        for line in (words, words.replace(" ", "")):
            Path("line.txt").write_text(f"{line}\n{BOOK[:180]}")
            self.assertLessEqual(max(map(len, Decoder().lines("line.txt", cuts=True))), 51)
            whole = self.prepared(flags, {"format": 3}).train_dataset[0]["input_ids"]
            first = tokenizer.encode(f"{line}\n")
            self.assertEqual(whole[: len(first)], first)
            self.assertEqual(self.prepared(flags).train_dataset[0]["input_ids"], whole)
        # A run that has started keeps its division, in which the line is in one part.
        rows = self.prepared(f"{flags} --dataset_part 1/2", {"format": 3}).train_dataset
        self.assertEqual(rows[0]["input_ids"][: len(first)], first)
        Path("line.txt").write_text(f"{words}\xe9", "cp1252")
        self.assertIn(f"1, character {len(words) + 1} ", self.refusal("--dataset_name line.txt"))

    def test_a_restart_reuses_the_rows_until_a_file_or_a_setting_changes(self) -> None:
        def cached() -> set[Path]:
            return set(Path(self.home.path("cache")).rglob("*.arrow"))

        flags = "--dataset_name rows.jsonl --test_split_size 0.1 --eval_strategy steps"
        flags += " --dataset_num_proc 2"
        for answer in "ab":  # The second file has the size and the time of the first.
            write_rows("rows.jsonl", [chat(str(n), answer) for n in range(4)])
            os.utime("rows.jsonl", (0, 0))
            rows = self.prepared(flags).train_dataset
            self.assertEqual({text[2] for text in self.texts(rows)}, {answer})
        before = cached()
        self.assertEqual(self.texts(self.prepared(flags).train_dataset), self.texts(rows))
        self.assertEqual(cached(), before)
        self.assertIn("--accept_rows cut", self.refusal(f"{flags} --max_length 3"))
        tiny(self.home.path("base"), template=sft_support.TEMPLATE.replace(">", "?"))
        self.assertEqual(self.texts(self.prepared(flags).train_dataset)[0][1], "?")

    def test_a_mixture_is_read_again_when_its_second_file_changes(self) -> None:
        write_rows("first.jsonl", [chat("q", "a")])
        entries = [f"{{path: json, data_files: {name}.jsonl}}" for name in ("first", "second")]
        Path("mixture.yaml").write_text(f"datasets: [{', '.join(entries)}]")
        for answer in "bc":
            write_rows("second.jsonl", [chat("q", answer)])
            os.utime("second.jsonl", (0, 0))
            rows = self.prepared("--config mixture.yaml").train_dataset
            self.assertEqual(self.texts(rows), ["q>a\x04", f"q>{answer}\x04"])

    def test_a_full_cache_is_not_blamed_on_the_rows(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a")])
        with mock.patch("datasets.load_dataset", side_effect=OSError(errno.ENOSPC, "full")):
            self.assertIn("set HF_DATASETS_CACHE", self.refusal("--dataset_name rows.jsonl"))

    def test_the_calls_of_a_chat_are_checked_with_one_rendering(self) -> None:
        template = sft_support.TEMPLATE.replace("\x04", "{{ turn.tool_calls }}\x04")
        tokenizer = transformers.AutoTokenizer.from_pretrained(tiny("calls", template=template))
        row = chat(*"qa" * 20)
        for turn in row["messages"][1::2]:
            turn["tool_calls"] = [{"function": {"name": "shell", "arguments": "{}"}}]
        row["input_ids"] = row["labels"] = tokenizer.apply_chat_template(row["messages"]).input_ids
        render = tokenizer.apply_chat_template
        with mock.patch.object(tokenizer, "apply_chat_template", wraps=render) as rendered:
            self.assertEqual(list(check._omissions(row, 1, tokenizer)), [])
        rendered.assert_called_once()

    def test_the_labels_equal_those_of_trl_without_its_loop_over_each_row(self) -> None:
        chats = [chat("q" * n, "a", "r", "b" * n) for n in range(1, 6)]
        pairs = [{"prompt": c["messages"][:3], "completion": c["messages"][3:]} for c in chats]
        tokens = [{"input_ids": [5, 6, 7], "assistant_masks": [0, 1, 1]}] * 3
        short_mask = {"input_ids": [5, 6, 7], "assistant_masks": [0, 1]}
        self.enterContext(mock.patch("diloco.sft.labels._BATCH_ROWS", 2))
        for rows, flags in (
            (chats, ""),
            (chats, "--assistant_only_loss false --dataset_part 1/2"),
            (pairs, "--assistant_only_loss true"),
            ([*tokens, short_mask], ""),
        ):
            write_rows("rows.jsonl", rows)
            flags += " --dataset_name rows.jsonl"
            with mock.patch.object(check, "fast_labels", contextlib.nullcontext):
                wanted = self.prepared(flags).train_dataset
            with mock.patch.object(labels, "_labels", wraps=labels._labels) as built:
                found = self.prepared(flags).train_dataset
            built.assert_called()
            self.assertEqual((found.features, [*found]), (wanted.features, [*wanted]))
        batch = sft.datasets.Dataset.from_list(tokens).data.table
        build = mock.Mock(return_value={"labels": [-100, 6, 7]})
        self.assertEqual(labels._labels(batch, build).to_pylist(), [[-100, 6, 7]] * 3)
        build.assert_called_once()
        other_rule = mock.Mock(return_value={"labels": [1]})
        self.assertEqual(labels._labels(batch, other_rule).to_pylist(), [[1]] * 3)

    def test_a_record_beyond_a_limit_is_named(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a"), chat("q", "a" * 200)])
        for limit, place in ("files._MAX_RECORD", "line 2"), ("rows._MAX_ROW_CHARACTERS", "row 2"):
            with mock.patch(f"diloco.sft.{limit}", 150):
                self.assertRegex(self.refusal("--dataset_name rows.jsonl"), f"jsonl: .*{place} has")

    def test_other_users_cannot_reach_the_cached_rows(self) -> None:
        self.addCleanup(os.umask, os.umask(0o022))
        write_rows("rows.jsonl", [chat("q", "a")])
        Path("book.txt.gz").write_bytes(gzip.compress(BOOK.encode()))
        for name in ("rows.jsonl", "book.txt.gz"):
            self.assertTrue(self.prepared(f"--dataset_name {name}").train_dataset.cache_files)
        [own] = Path(self.home.path("cache")).iterdir()
        self.assertEqual(own.stat().st_mode & 0o777, 0o700)

    def test_an_offline_mixture_finds_hub_data_in_the_shared_cache_and_adds_nothing(self) -> None:
        write_rows("hub.jsonl", [chat("q", "hub")])
        write_rows("own.jsonl", [chat("q", "own")])
        shared = Path(self.home.path("cache"), "team___chats")
        prepared = sft.datasets.load_dataset("json", data_files="hub.jsonl", split="train")
        files = Path(prepared.cache_files[0]["filename"]).parent
        shutil.copytree(files, version := shared / "default/0.0.0/abc")
        (version / "json-train.arrow").rename(version / "chats-train.arrow")
        before = sorted(shared.rglob("*"))
        sources = "[{path: team/chats}, {path: json, data_files: own.jsonl}]"
        Path("mixture.yaml").write_text(f"datasets: {sources}\n")
        rows = self.prepared("--config mixture.yaml").train_dataset
        self.assertCountEqual(self.texts(rows), ["q>hub\x04", "q>own\x04"])
        self.assertEqual(sorted(shared.rglob("*")), before)

    def test_the_downloads_of_a_private_dataset_are_closed(self) -> None:
        hub = Path(self.home.path("hub"))
        self.enterContext(mock.patch("datasets.config.HF_HUB_OFFLINE", False))
        self.enterContext(mock.patch("huggingface_hub.constants.HF_HUB_CACHE", hub))
        self.enterContext(mock.patch("huggingface_hub.get_token"))
        for name in ("public", "private"):
            about = mock.Mock(private=name == "private", gated=False)
            with mock.patch("huggingface_hub.dataset_info", return_value=about):
                close_downloads(mock.Mock(repo_id=f"team/{name}"))
        modes = {each.name: each.stat().st_mode & 0o777 for each in hub.iterdir()}
        self.assertEqual(modes, {"datasets--team--private": 0o700})

    def test_each_file_of_a_directory_is_a_text_and_is_read_again_after_an_edit(self) -> None:
        os.mkdir("books")
        Path("books/a.txt").write_text("one\r\ntwo", "utf-16")
        Path("books/empty.txt").touch()
        for text in ("three\n", "three\nfour\n"):
            Path("books/b.txt").write_text(text)
            rows = self.prepared("--dataset_name books").train_dataset
            self.assertEqual(self.texts(rows), [f"one\ntwo\n\x03{text}\x03"])

    def test_tables_may_have_a_byte_order_mark(self) -> None:
        tables = {"CSV": "text\r\none\r\ntwo", "jsonl": '{"text": "one"}\r\n{"text": "two"}'}
        for suffix, encoding in ((s, e) for s in tables for e in ("utf-8-sig", "utf-16")):
            Path(name := f"{encoding}.{suffix}").write_text(tables[suffix], encoding)
            with self.subTest(name):
                rows = self.prepared(f"--dataset_name {name}").train_dataset
                self.assertEqual(self.texts(rows), ["one\x03", "two\x03"])

    def refusal(self, flags: str) -> str:
        with contextlib.redirect_stderr(io.StringIO()) as said:
            self.assertEqual(sft.main(f"{self.flags} {flags}".split()), 1)
        return said.getvalue()

    def test_an_empty_text_is_refused(self) -> None:
        Path("book.txt").write_text("\n")
        self.assertIn("empty", self.refusal("--dataset_name book.txt"))

    def test_invalid_bytes_are_refused_until_they_are_explained_or_skipped(self) -> None:
        def read(flags: str) -> list[str]:
            with mock.patch.object(sft, "_trainer", side_effect=sft.DilocoError) as built:
                self.refusal(flags)
            return [row["text"].strip() for row in built.call_args.args[3]]

        words = ["one", "caf\xe9"]
        for name, text, place in (
            ("a.txt", "one\ncaf\xe9\n", "line 2, character 4"),
            ("a.csv", "text\r\none\r\ncaf\xe9\r\n", "line 3, character 4"),
            ("a.jsonl", '{"text": "one"}\n{"text": "caf\xe9"}\n', "line 2, character 14"),
            ("a.json", '[{"text": "one"},\n{"text": "caf\xe9"}]', "row 2"),
        ):
            Path(name).write_text(text, "cp1252", newline="")
            kind = {"txt": "text", "csv": "csv"}.get(name[2:], "json")
            Path("list.yaml").write_text(f"datasets: [{{path: {kind}, data_files: {name}}}]")
            for flags in (f"--dataset_name {name}", "--config list.yaml"):
                with self.subTest(flags, name=name):
                    self.assertRegex(self.refusal(flags), f"{name}: {place}.*--encoding.*skip_bad")
                    self.assertEqual("\n".join(read(f"{flags} --encoding cp1252")).split(), words)
                    self.assertEqual(read(f"{flags} --skip_bad"), words[:1])
        Path("unmarked.txt").write_text("one", "utf-16-le")
        self.assertIn("--encoding", self.refusal("--dataset_name unmarked.txt"))
        self.assertEqual(read("--dataset_name unmarked.txt --encoding utf-16-le"), ["one"])

    def test_every_file_of_a_directory_or_pattern_needs_a_clear_split(self) -> None:
        for number, (names, outcome) in enumerate(
            (
                ("a.jsonl b.jsonl README.md", 2),
                ("train.jsonl test.jsonl validation-00000-of-00001.jsonl", 1),
                ("train/a.jsonl train/dev-notes.jsonl test/a.jsonl", 2),
                ("chats_train.jsonl chats_val.jsonl", 1),
                ("staff-training.jsonl c.jsonl", "not be read: .*c.jsonl"),
                ("a.jsonl b.jsonl c.csv", "not be read: .*c.csv"),
                ("train.jsonl test_reports.jsonl", "may mix.*test_reports.jsonl"),
                ("Train.jsonl Test.jsonl", "may mix.*Test.jsonl"),
                ("trainData.jsonl testData.jsonl", "may mix.*testData.jsonl"),
                ("trainset.jsonl testset.jsonl", "may mix.*testset.jsonl"),
                ("testament.jsonl developer.jsonl valley.jsonl", 3),
            )
        ):
            for name in names.split():
                Path(f"d{number}", name).parent.mkdir(parents=True, exist_ok=True)
                write_rows(f"d{number}/{name}", [chat("q", name)])
            with self.subTest(names):
                flags = f"--dataset_name d{number}"
                if isinstance(outcome, str):
                    self.assertRegex(self.refusal(flags), outcome)
                else:
                    self.assertEqual(len(self.prepared(flags).train_dataset), outcome)
        Path("list.yaml").write_text("datasets: [{path: json, data_files: d1/*.jsonl}]")
        self.assertRegex(self.refusal("--config list.yaml"), "may mix.*test.jsonl")
        files = "[d6/train.jsonl, d6/test_reports.jsonl]"
        Path("list.yaml").write_text(f"datasets: [{{path: json, data_files: {files}}}]")
        self.assertEqual(len(self.prepared("--config list.yaml").train_dataset), 2)

    def test_copies_of_validation_rows_are_not_trained_in_a_new_run(self) -> None:
        os.mkdir("data")
        write_rows("data/train.jsonl", [chat("q", "a"), chat("q", "b")])
        write_rows("data/test.jsonl", [chat("q", "b")])
        flags = "--dataset_name data --eval_strategy steps"
        for more in ("", "--dataset_streaming"):
            rows = self.prepared(f"{flags} {more}").train_dataset
            self.assertEqual(self.texts(rows), ["q>a\x04"])
        self.assertEqual(len(self.prepared(flags, {"format": 2}).train_dataset), 2)

    def test_the_parts_of_a_dataset_have_every_row_once(self) -> None:
        write_rows("rows.jsonl", [chat("q", f"{n:02}") for n in range(30)])
        for flags in ("", "--dataset_streaming"):
            flags += " --dataset_name rows.jsonl --dataset_part"
            parts = [self.texts(self.prepared(f"{flags} {n}/2").train_dataset) for n in (1, 2)]
            self.assertCountEqual(parts[0] + parts[1], [f"q>{n:02}\x04" for n in range(30)])

    def test_a_cut_answer_late_in_a_stream_is_an_error(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a")] * 150 + [chat("q", "a long answer")])
        rows = self.prepared("--dataset_name rows.jsonl --dataset_streaming --max_length 8")
        self.assertRaisesRegex(sft.DilocoError, "to continue it.*cut$", list, rows.train_dataset)

    def test_validation_rows_stay_when_rows_are_added(self) -> None:
        rows = [chat("q", f"{n:03}") for n in range(200)]
        added = chat("new", "row")
        added["messages"][0]["name"] = "a key that the others lack"
        Path("mixture.yaml").write_text("datasets: [{path: json, data_files: rows.jsonl}]")
        self.flags += " --test_split_size 0.1 --eval_strategy steps"
        found = []
        for given, flags in (
            (rows, "--dataset_name rows.jsonl"),
            ([added | {"id": 1}, *reversed(rows)], "--dataset_name rows.jsonl --seed 1"),
            ([added, *rows], "--config mixture.yaml"),
        ):
            write_rows("rows.jsonl", given)
            trainer = self.prepared(flags)
            held_out, trained = map(self.texts, (trainer.eval_dataset, trainer.train_dataset))
            self.assertEqual(len({*held_out, *trained}), len(given))
            found.append({text for text in held_out if "new" not in text})
        self.assertIn(len(found[0]), range(10, 30))
        self.assertEqual(found, found[:1] * 3)

    def test_held_out_passages_stay_when_text_is_added(self) -> None:
        found = []
        for text in (BOOK, "A preface.\n\n" + BOOK):
            Path("book.txt").write_text(text)
            flags = "--dataset_name book.txt --test_split_size 0.2 --eval_strategy steps"
            held_out = "".join(self.texts(self.prepared(flags).eval_dataset))
            found.append([line for line in held_out.splitlines() if "Part" in line])
        self.assertIn(len(found[0]), range(5, 20))
        self.assertEqual(*found)

    def test_batches_follow_the_packed_sequences(self) -> None:
        flags = "--dataset_name rows.jsonl --packing --packing_strategy wrapped --max_length 16"
        for count, legacy_steps in ((2, 40), (160, 3)):
            write_rows("rows.jsonl", [{"text": "x" * (640 // count - 1)}] * count)
            for plan, steps in (({"format": 3}, 10), ({}, legacy_steps)):
                trainer = self.prepared(flags, {"epoch_steps": 10, **plan})
                batches = len(trainer.get_train_dataloader())
                self.assertEqual(batches / trainer.args.gradient_accumulation_steps, steps)
        with self.assertLogs("diloco", "WARNING") as logs:
            self.prepared(flags, {"format": 3, "epoch_steps": 50, "examples": 800})
        self.assertIn("has 40 sequences, and init was given --examples 800", logs.output[0])

    def test_a_run_without_a_record_of_its_first_rows_does_not_fail_for_them(self) -> None:
        write_rows("rows.jsonl", [chat("q", "a")])
        for plan_format in (2, 3):
            with mock.patch("diloco.sft.plan.Coverage") as coverage:
                self.prepared("--dataset_name rows.jsonl", {"format": plan_format, "steps": 1})
            self.assertEqual(coverage.call_args.args[1], plan_format == 3)

    def test_a_run_of_an_earlier_release_keeps_its_rows(self) -> None:
        Path("lines.txt").write_text("".join(f"{n}\n" for n in range(10)))
        flags = "--dataset_name lines.txt --test_split_size 0.2 --eval_strategy steps"
        trainer = self.prepared(flags, {"steps": 1, "epoch_steps": 0})
        transformers.set_seed(42)
        lines = sft.datasets.load_dataset("text", data_files="lines.txt", split="train")
        for rows, wanted in zip(
            (trainer.train_dataset, trainer.eval_dataset),
            lines.train_test_split(0.2).values(),
            strict=True,
        ):
            self.assertEqual(self.texts(rows), [f"{line}\x03" for line in wanted["text"]])


class Coverage(Case):
    """One epoch of 40 rows has 10 steps, and a round has 2."""

    def setUp(self) -> None:
        super().setUp()
        self.flags = f"--model_name_or_path {tiny(self.home.path('base'))} --disable_tqdm true"
        self.flags += " --per_device_train_batch_size 4 --num_train_epochs 1"
        self.flags += f" --dataset_name {self.home.path('rows.jsonl')}"
        self.write(40)

    def write(self, count: int) -> None:
        write_rows("rows.jsonl", [chat("q", f"{n:04}") for n in range(count)])

    def start(self, token: str, name: str = "a", **events: Callable[[], object]) -> Any:
        """An event such as `at_4` happens before that step of this start."""

        def noted(trainer: Any, model: Any, batch: Any, *more: Any) -> Any:
            events.get(f"at_{trainer.state.global_step}", list)()
            with open("seen", "a") as file:
                print(*batch["input_ids"].tolist(), sep="\n", file=file)
            return step(trainer, model, batch, *more)

        def site() -> None:
            logging.getLogger("diloco").addHandler(logging.FileHandler(f"{name}/log", "w"))
            logging.getLogger("diloco").setLevel(logging.INFO)
            with (
                mock.patch.object(sft.trl.SFTTrainer, "training_step", noted),
                open(f"{name}/errors", "w", buffering=1) as errors,
                contextlib.redirect_stderr(errors),
            ):
                sft_support.command(self.home, name, self.flags, token)

        step = sft.trl.SFTTrainer.training_step
        os.makedirs(name, exist_ok=True)
        return self.home.fork(site)

    def end(self, site: Any, code: int = 0, name: str = "a") -> tuple[list[str], str]:
        """Returns the rows that the site has ever read, and the log of its last start."""
        self.home.wait(lambda: site.exitcode is not None, "the site ends")
        log = Path(name, "log").read_text() + Path(name, "errors").read_text()
        self.assertEqual(site.exitcode, code, log)
        seen = Path(name, "seen")
        return seen.read_text().splitlines() if seen.exists() else [], log

    def hold(self, name: str) -> Callable[[], None]:
        def wait() -> None:
            (file := Path(self.home.path(name))).touch()
            while file.exists():
                time.sleep(0.05)

        return wait

    def test_a_crash_loses_no_row_and_a_finished_site_reports_again(self) -> None:
        token = start_run(self.home, f"{self.flags} --sites 1 --examples 40")
        self.end(self.start(token, at_5=lambda: signal.raise_signal(signal.SIGKILL)), -9)
        for _ in range(2):
            self.assertIn("all 40 rows of this site are in", self.end(self.start(token))[1])

    def test_planned_rows_that_a_change_leaves_out_are_an_error(self) -> None:
        token = start_run(self.home, f"{self.flags} --sites 1 --examples 40")
        self.end(self.start(token, at_5=lambda: signal.raise_signal(signal.SIGTERM)), 75)
        self.write(43)
        seen, log = self.end(self.start(token), 1)
        self.assertIn(f"{43 - len(set(seen))} of this site's 43 rows are not in the model", log)

    def test_rows_that_a_short_run_leaves_out_are_counted_through_packing(self) -> None:
        self.flags += " --max_steps 2 --packing --max_length 14"
        _, log = self.end(self.start(start_run(self.home, f"{self.flags} --sites 1")))
        self.assertIn("24 of this site's 40 rows are not in the model", log)

    def test_the_rows_of_undone_steps_are_trained_again(self) -> None:
        self.enterContext(mock.patch.object(sft, "run_file_text", without_overlap))
        for how, steps in (("restore", 2), ("round:0", 0), ("round:1", 2)):
            run = self.home = self.enterContext(Run())
            with self.subTest(how), contextlib.chdir(run.dir):
                token = start_run(run, f"{self.flags} --sites 1 --examples 40")
                site = self.start(token, at_2=self.hold("early"), at_6=self.hold("late"))
                run.wait(Path("early").exists, "the first round")
                harness.run([harness.CTL, "backup", "state", "--out", "backup"])
                os.remove("early")
                run.wait(Path("late").exists, "the third round")
                run.coordinator.kill()
                if how == "restore":
                    shutil.move("state", "old")
                    restore = ["restore", "backup", "--out", "state", "--access-from", "old"]
                    done = harness.run([harness.CTL, *restore])
                else:
                    done = harness.run([harness.CTL, "rollback", "state", "--to", how])
                self.assertEqual(done.returncode, 0, done.stderr)
                serve(run)
                os.remove("late")
                self.assertIn("start this site again", self.end(site, 75)[1])
                seen, log = self.end(self.start(token))
                kept = seen[: 4 * steps] + seen[4 * steps - 40 :]
                self.assertEqual(len(set(kept)), 40)
                self.assertIn("all 40 rows of this site are in", log)

    def test_sites_must_divide_a_stream_and_resume_their_parts(self) -> None:
        self.write(2000)
        flags = self.flags = f"{self.flags} --dataset_streaming --max_steps 4"
        self.enterContext(mock.patch.object(sft, "run_file_text", without_overlap))
        token = start_run(self.home, f"{self.flags} --sites 2", 2)
        self.flags = f"{flags} --dataset_part 1/2"
        other = self.start(token, "b")
        self.home.wait(lambda: self.home.status().get("workers"), "the first site joins")
        self.assertRegex(self.end(self.start(token), 1)[1], "the same rows.*--dataset_part")
        self.flags = f"{flags} --dataset_part 2/2"
        self.end(self.start(token, at_1=lambda: signal.raise_signal(signal.SIGTERM)), 75)
        own, log = self.end(self.start(token))
        self.assertEqual(len(set(own)), len(own))
        self.assertFalse({*own} & {*self.end(other, name="b")[0]})
        self.assertIn("rows of this site are in the model", log)


class Examples(Case):
    def test_dpo_learns_the_preferences_of_both_sites(self) -> None:
        pairs = [("tea?", "yes", "no"), ("cat?", "purr", "bark")]
        with Run(workers=2, train={"batch_tokens": 8, "tokens": 2 * 8 * 12}) as run:
            for site, pair in enumerate(pairs):
                os.mkdir(run.path(str(site)))
                row = dict(zip(("prompt", "chosen", "rejected"), pair, strict=True))
                write_rows(run.path(str(site), "pairs.jsonl"), [row] * 8)
            run_example(run, "dpo.py", "--model", base := tiny(run.path("base")))
            run.export()
            paths = base, run.path("export"), run.path("1", "adapter")
            models = [AutoModelForCausalLM.from_pretrained(path) for path in paths]

        def likelihood(model: Any, prompt: str, answer: str) -> float:
            ids = torch.tensor([[*f"{prompt}{answer}\x03".encode()]])
            labels = ids.where(torch.arange(ids.numel()) >= len(prompt), -100)
            return -float(model(ids, labels=labels).loss.detach()) * (len(answer) + 1)

        for prompt, chosen, rejected in pairs:
            before, exported, own = (
                likelihood(model, prompt, chosen) - likelihood(model, prompt, rejected)
                for model in models
            )
            self.assertGreater(exported, before + 0.01)
            self.assertEqual(exported, own)
