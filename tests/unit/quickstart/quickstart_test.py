"""The quickstart's decisions, without the real programs."""

import contextlib
import io
import subprocess
import sys
import tempfile
import unittest
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

sys.path.insert(0, str(Path(__file__).resolve().parents[3] / "deploy"))

from diloco_quickstart import corpus, devices, local, model, progress, schedule, settings
from diloco_quickstart.console import QuickstartError, UsageError
from diloco_quickstart.machine import Machine
from diloco_quickstart.processes import LogReader, Processes
from diloco_quickstart.run import Run

SETTINGS = settings.Settings(3, "tiny", None, 3, False, "diloco", 1, "data-kjv-3", 10, 30720)


class Case(unittest.TestCase):
    def setUp(self):
        self.dir = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def write(self, name, text):
        (self.dir / name).write_text(text, encoding="utf-8")
        return self.dir / name


class DeviceChoice(Case):
    def configure(self, doctor):
        """Returns the message, the run file, the worker files and the train-local commands."""
        worker = self.write(
            "worker",
            f"""#!/bin/sh
            if [ "$*" = "doctor --list-devices" ]; then {doctor}; exit; fi
            echo "$*"; echo '{{"median_step_seconds":0.5,"eval_loss":3}}'""",
        )
        worker.chmod(0o755)
        processes = Processes()
        found = devices.detect(processes, worker)
        machine = Machine(processes, SimpleNamespace(worker=worker), found)
        chosen = replace(SETTINGS, precision=found.precision)
        run = Run(self.dir, chosen, model.from_scratch("tiny"))
        with contextlib.redirect_stdout(io.StringIO()):
            self.assertEqual(local.measure_steps_per_second(machine, run), 2)
        local.train_baselines(machine, run, 10)
        logs = ("timing-0", "timing-1", "timing-2", "alone", "synchronous")
        return (
            found.describe(3, chosen.precision),
            run.run_yaml("a:1", "a:2"),
            [run.worker_yaml(i, "a:1", found.gpu_for(i)) for i in range(3)],
            [(self.dir / f"{log}.log").read_text() for log in logs],
        )

    def test_workers_take_the_usable_gpus_in_turn_and_use_bf16(self):
        message, run, workers, commands = self.configure("echo cuda:0; echo cuda:2; echo cpu")
        self.assertIn("bf16: worker-0 on cuda:0, worker-1 on cuda:2, worker-2 on cuda:0", message)
        self.assertRegex(run, r"\ntrain:\n(  .*\n)*  precision: bf16\n")
        for text, gpu in zip(workers, "020", strict=True):
            self.assertIn(f"\ndevice: cuda:{gpu}\n", text)
        for text, gpu in zip(commands, "02002", strict=True):
            self.assertIn(f" --device cuda:{gpu} --precision bf16 ", text)

    def test_each_rank_of_a_worker_has_its_own_gpu(self):
        five = devices.Devices(tuple(f"cuda:{i}" for i in range(5)))
        self.assertEqual([five.gpu_for(i, 2) for i in range(3)], ["cuda:0", "cuda:2", "cuda:0"])
        with self.assertRaisesRegex(UsageError, "--ranks 6.*there are 5"):
            five.check_ranks(6)

    def test_all_workers_share_a_single_gpu(self):
        for text in self.configure("echo cuda:0; echo cpu")[2]:
            self.assertIn("\ndevice: cuda:0\n", text)

    def test_without_a_gpu_the_run_has_fp32_and_nothing_names_a_device(self):
        for doctor in ("echo cpu", "exit 2", "echo cuda:0; exit 1", "echo cuda:0 >&2"):
            with self.subTest(doctor):
                message, run, *written = self.configure(doctor)
                self.assertIn("\n  precision: fp32\n", run)
                self.assertIn("no usable GPU", message)
                self.assertNotRegex(str(written), "device|precision")


class Files(Case):
    def test_the_default_preset_has_fixed_rounds_that_continue_without_a_worker(self):
        run = Run(self.dir, replace(SETTINGS, sync="spectral"), model.from_scratch("tiny"))
        text = run.run_yaml("a:1", "a:2")
        self.assertRegex(text, r"overlap: 0, min_updates: 1, .*\n  interval: 25,")
        self.assertNotRegex(text, r"(outer|transfer|fragments|security):")

    def test_a_run_resumes_with_the_momentum_it_started_with(self):
        def run_file():
            run = Run(self.dir, settings.load(path), model.from_scratch("tiny"))
            return run.run_yaml("a:1", "a:2")

        path = self.dir / "settings"
        for workers, rounds, expected in ((2, 128, 0.5), (8, 32, 0.5), (8, 128, 0.9)):
            momentum = settings.outer_momentum("diloco", workers, rounds)
            settings.save(replace(SETTINGS, workers=workers, momentum=momentum), path)
            self.assertIn(f"momentum: {expected}}}", run_file())
        path.write_text(path.read_text().replace("momentum=0.9\n", ""))  # An older release's.
        self.assertIn("momentum: 0.5}", run_file())
        settings.save(replace(SETTINGS, sync="sparse"), path)
        self.assertNotIn("outer", run_file())
        short = settings.outer_lr("sparse", workers=2, rounds=40)
        settings.save(replace(SETTINGS, sync="sparse", outer_lr=short), path)
        self.assertIn("outer: {lr: 3.0}", run_file())

    def test_settings_keep_any_path_as_we_or_bash_quote_it(self):
        path = self.dir / "settings"
        for name in ("/a b=c", '/it\'s "$(x)"\\', "/caf\u00e9's", "/two\nlines"):
            with self.subTest(name):
                saved = replace(SETTINGS, hf=Path(name), compare=True, precision="bf16", ranks=2)
                settings.save(saved, path)
                self.assertEqual(settings.load(path), saved)
                for locale in ("C", "C.UTF-8"):
                    script = f'LC_ALL={locale}; echo "hf=${{1@Q}}" >>"$0"'
                    subprocess.run(["bash", "-c", script, path, name], check=True)
                    self.assertEqual(settings.load(path), saved)

    def test_damaged_settings_name_the_file_and_the_cause(self):
        for text, cause in (("workers=2", "'model' is missing"), ("workers=two", "'two'")):
            with self.assertRaisesRegex(QuickstartError, f"settings: .*{cause}"):
                settings.load(self.write("settings", text))

    def test_the_model_config_decides_sequence_length_and_token_type(self):
        self.write("tokenizer.json", "{}")
        self.write("config.json", '{"vocab_size" :\n65537, "max_position_embeddings": 96}')
        found = model.from_pretrained(self.dir)
        self.assertEqual((found.seq_len, found.dtype), (64, "uint32"))
        for text, cause in (("{", "valid JSON"), ("[]", "JSON object"), ("{}", "vocab_size")):
            self.write("config.json", text)
            with self.assertRaisesRegex(UsageError, cause):
                model.from_pretrained(self.dir)

    def test_lines_are_documents_if_paragraphs_are_few_or_uneven(self):
        line = "word " * 200 + "\r\n"
        for lengths, expected in (([5] * 42, False), ([5] * 41, True), ([1] * 200 + [30], True)):
            text = self.write("a.txt", "\r\n".join(line * length for length in lengths))
            self.assertEqual(corpus.check(text, 2).document_per_line, expected)

    def test_the_prompt_skips_what_is_not_text(self):
        for name, text in (
            ("a.txt", "\ufeff\r\n a b  c d e\r\n"),
            ("a.jsonl", '\ufeff{"text": ""}\n\n{"id": 1, "text": "\\na b c d e"}'),
        ):
            self.assertEqual(corpus.first_words(self.write(name, text)), "a b c d")

    def test_a_bible_chapter_is_a_paragraph(self):
        self.assertEqual(corpus.bible_chapters("Ge1:1 a: b\nGe1:2 c\nGe2:1 d\n"), "a: b\nc\n\nd\n")

    def test_a_log_line_is_read_once_it_is_complete(self):
        reader = LogReader(self.write("log", "old\n"))
        self.write("log", "old\none\ntw")
        self.assertEqual(reader.new_lines(), ["one"])
        self.write("log", "old\none\ntwo\n")
        self.assertEqual(reader.new_lines(), ["two"])


class Following(Case):
    def test_a_fault_waits_for_a_slow_recorder(self):
        row = '{"fragment": 0, "round": 1}'
        ctl = self.write(
            "ctl",
            f"""case "$*" in
              *--json) sleep 0.5; echo '{row}';;
              *) echo '  1  1k/2k  2 ';;
            esac
            until [ -e "${{0%/*}}/seen" ]; do sleep 0.05; done""",
        )
        cluster = mock.Mock(recovered=SimpleNamespace(number=0, fragments=1))
        cluster.run.dir, cluster.machine.processes = self.dir, Processes()
        self.addCleanup(cluster.machine.processes.stop_all)
        cluster.ctl_command = lambda *words: ["sh", ctl, *words]
        faults = SimpleNamespace(
            after_round=lambda *_: self.write("seen", (self.dir / "rows").read_text())
        )
        with contextlib.redirect_stdout(io.StringIO()):
            progress.follow(cluster, faults)
        self.assertEqual((self.dir / "seen").read_text(), row + "\n")


class Schedule(unittest.TestCase):
    def test_rounds_and_steps_convert_both_ways(self):
        for rounds, steps in ((1, 10), (10, 100), (11, 125), (42, 900)):
            self.assertEqual(schedule.steps_in_rounds(rounds), steps)
            self.assertEqual(schedule.rounds_in_steps(steps), rounds)

    def test_minutes_become_whole_rounds(self):
        for speed, steps in ((0.001, 10), (1, 60), (1.86, 125), (4, 225), (300, 600)):
            self.assertEqual(schedule.steps_in_minutes(1, speed), steps)


if __name__ == "__main__":
    unittest.main()
