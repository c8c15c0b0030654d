"""deploy/quickstart as a person runs it, in a directory of its own.

Most cases continue a model of a few thousand parameters, to save CPU time. A
case that disturbs a run makes it endless, and stops it after the last expected
event. DILOCO_E2E_LONG=1 runs the default model through the faults and presets,
and trains for three minutes against both baselines."""
import contextlib
import functools
import json
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import unittest

import harness

QUICKSTART = os.path.join(harness.ROOT, "deploy", "quickstart")
ROUND = re.compile(r"^ +(\d+)  \S+/\S+ ", re.MULTILINE)
# The files of `--workers 1 --rounds 1`, as the quickstart's shell version wrote them.
SHELL_SETTINGS = """workers=1
model=tiny
hf=''
minutes=3
compare=0
sync=diloco
fragments=1
data_name=DATA
steps=10
tokens=10240
"""
SHELL_RUN_FILE = """run: {name: my-text-tiny-1, seed: 1}
model: {from: config, layers: 4, hidden: 128, heads: 4, ffn: 344, vocab: 2048, tied: true}
data: {manifest: ../DATA/dataset.json, tokenizer: ../DATA/tokenizer.model, seq_len: 128}
train:
  tokens: 10240
  batch_tokens: 1024
  optimizer: {name: adamw, lr: 3.0e-3}
  schedule: {shape: wsd, warmup_tokens: 284, decay_share: 0.2}
sync: {preset: diloco, fragments: 1, interval: 25, interval_first: 10, rounds_first: 10,
  deadline: 5m}
outer: {lr: 0.7, momentum: 0.5}
join: {wait_for: 1, lease: 15s}
eval: {shard: ../DATA/valid.bin, dtype: uint16, every: 1 round, tokens: 16384}
listen: {control: ADDRESS, metrics: none}
state: {dir: state}
"""


def bible(passages):
    """Verses, a line each, a blank line between chapters."""
    lines, chapter = [], None
    for verse in harness.run(["bible", "-f", passages]).stdout.splitlines():
        tag, text = verse.split(" ", 1)
        if chapter not in (None, tag.split(":")[0]):
            lines.append("")
        chapter = tag.split(":")[0]
        lines.append(text)
    return lines


@functools.cache
def pretrained():
    """A Hugging Face directory with a very small model, trained on Genesis."""
    folder = tempfile.mkdtemp(prefix="diloco-e2e-quickstart-model-")
    unittest.addModuleCleanup(shutil.rmtree, folder)
    with open(os.path.join(folder, "text.txt"), "w", encoding="utf-8") as out:
        out.write("\n".join(bible("Ge1:1-Ge20:18")))
    for arguments in (
            "train-tokenizer --in text.txt --vocab 400 --out t.model",
            "tokenize --in text.txt --out tokens --tokenizer t.model",
            "train-local --data tokens/train-0.bin --layers 1 --hidden 16"
            " --heads 1 --ffn 32 --vocab 448 --seq-len 96 --steps 20 --lr 0.01"
            " --threads 1 --tokenizer tokens/tokenizer.model --out My.Model"):
        done = harness.run([harness.WORKER, *arguments.split()], cwd=folder)
        assert done.returncode == 0, done.stderr
    return os.path.join(folder, "My.Model")


def session_members(leader):
    """Processes of that session that are not zombies: all that quickstart and
    its children have started."""
    found = []
    for pid in filter(str.isdigit, os.listdir("/proc")):
        try:
            with open(f"/proc/{pid}/stat", encoding="utf-8",
                      errors="replace") as stat:
                name, rest = stat.read().rsplit(")", 1)
        except OSError:
            continue  # It has just ended.
        state, _, _, session = rest.split()[:4]
        if int(session) == leader and state != "Z":
            found.append(name)
    return found


class Quickstart(unittest.TestCase):

    def setUp(self):
        self.dir = tempfile.mkdtemp(prefix="diloco-e2e-quickstart-")
        self.addCleanup(shutil.rmtree, self.dir, ignore_errors=True)
        self.env = {**os.environ, "DILOCO_BIN": harness.BIN,
                    "CUDA_VISIBLE_DEVICES": ""}

    def path(self, *parts):
        return os.path.join(self.dir, *parts)

    def write_text(self, content, name="text.txt"):
        with open(self.path(name), "wb") as out:
            out.write(content)
        return self.path(name)

    def write_bible(self, name="text.txt", newline="\n"):
        return self.write_text(
            newline.join(bible("Ge1:1-Ex10:29")).encode(), name)

    def reserve_ports(self):
        """The first of four ports in a row, locked as in harness.free_port."""
        first = harness.free_port()
        try:
            for port in range(first + 1, first + 4):
                lock = self.enterContext(socket.socket(type=socket.SOCK_DGRAM))
                lock.bind(("127.0.0.1", port))
        except OSError:
            return self.reserve_ports()
        return first

    def start(self, *arguments, log="log"):
        """In a session of its own, as in a terminal of its own."""
        with open(self.path(log), "wb") as out:
            child = subprocess.Popen(
                ["setpriv", "--pdeathsig", "TERM", QUICKSTART, "--dir",
                 self.path("work"), "--port", str(self.reserve_ports()),
                 *arguments],
                stdin=subprocess.DEVNULL, stdout=out, stderr=out,
                start_new_session=True, env=self.env, cwd=self.dir)
        self.addCleanup(self.end, child)
        return child

    def ctl(self, *arguments):
        """Calls the coordinator that the run file names."""
        address = re.search(r"control: (.*?),", self.run_file("run.yaml"))[1]
        operator = self.path("work", self.only_run(), "state", "operator")
        done = harness.run([harness.CTL, "--coordinator", address,
                            "--credentials", operator, *arguments])
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def run_file(self, name):
        return self.log(os.path.join("work", self.only_run(), name))

    def rows(self):
        return [json.loads(row)
                for row in self.run_file("rounds.json").splitlines()]

    def replace_program(self, name, script):
        """Runs `script` in place of one program; $REAL is that program."""
        programs = self.path("programs")
        os.makedirs(programs)
        for program in os.listdir(harness.BIN):
            os.symlink(os.path.join(harness.BIN, program),
                       os.path.join(programs, program))
        path = os.path.join(programs, name)
        os.remove(path)
        with open(path, "w", encoding="utf-8") as out:
            out.write(f"#!/usr/bin/env bash\nREAL={harness.BIN}/{name}\n"
                      + script)
        os.chmod(path, 0o755)
        self.env["DILOCO_BIN"] = programs

    def wait(self, child, condition):
        """Until that is true of what `child` has printed."""
        self.wait_until(condition, child.poll)

    def wait_until(self, condition, exit_code):
        end = time.monotonic() + harness.PATIENCE
        while not condition():
            self.assertIsNone(exit_code(), self.log())
            self.assertLess(time.monotonic(), end, self.log())
            time.sleep(0.05)

    def log(self, name="log"):
        with open(self.path(name), encoding="utf-8", errors="replace") as text:
            return text.read()

    def finish(self, child, log="log"):
        """Waits for as long as the program keeps printing."""
        before = None
        while child.poll() is None:
            if self.log(log) == before:
                self.fail(f"silent for {harness.PATIENCE} s\n{before}\n"
                          + self.logs_of_processes())
            before = self.log(log)
            with contextlib.suppress(subprocess.TimeoutExpired):
                child.wait(harness.PATIENCE)
        self.assertEqual(child.returncode, 0, self.log(log))
        return self.log(log)

    def logs_of_processes(self):
        """The end of what each process of the newest run has logged."""
        paths = [os.path.join(folder, name)
                 for folder, _, names in os.walk(self.path("work"))
                 for name in names if name.endswith(".log")]
        ends = []
        for path in sorted(paths, key=os.path.getmtime)[-8:]:
            with open(path, encoding="utf-8", errors="replace") as text:
                ends.append(f"--- {path}\n{text.read()[-2000:]}")
        return "\n".join(ends)

    @staticmethod
    def end(child):
        """Nothing outlives a test that failed."""
        if child.poll() is None:
            child.send_signal(signal.SIGTERM)
            child.wait(harness.PATIENCE)

    def only_run(self):
        runs = [name for name in os.listdir(self.path("work"))
                if not name.startswith("data-")]
        self.assertEqual(len(runs), 1, runs)
        return runs[0]

    def check_result(self, log, last_round=None, one_worker=False):
        rounds = [int(number) for number in ROUND.findall(log)]
        self.assertEqual(rounds, list(range(
            1, (last_round or len(rounds)) + 1)))
        report = log.split("== result", 1)[1]
        ratios = re.search(
            r"fewer bytes +([\d.]+) times sent, ([\d.]+) times in total",
            report)
        if not one_worker:  # Synchronous training would send nothing.
            self.assertGreater(float(ratios[1]), float(ratios[2]))
        self.assertRegex(report, r"workers' time +\d.* training, .* waiting")
        self.assertRegex(report, r"eval loss .* bits per byte")
        sample = report.split("== a sample\n", 1)[1].split("\n== next")[0]
        self.assertGreaterEqual(len(sample.split()), 4, sample)
        with open(self.path("work", self.only_run(), "model", "config.json"),
                  encoding="utf-8") as config:
            self.assertEqual(json.load(config)["model_type"], "llama")

    def round_at_restart(self):
        return int(re.search(r"recovered run=.* round=(\d+)",
                             self.run_file("coordinator.log"))[1])

    def check_faults(self, log):
        """A worker and the coordinator were killed, and everybody was back."""
        lines = log.splitlines()
        told = [number for number, line in enumerate(lines) if line.startswith("   !   ")]
        self.assertEqual(len(told), 4, log)
        for number, words in zip(told, (
                r"killing worker-1 with SIGKILL",
                r"restarting worker-1",
                r"killing the coordinator with SIGKILL after round \d+, at digest ",
                r"back after \d+\.\d s with (the same )?digest"
        )):
            self.assertRegex(lines[number], words)
        without = [line for line in lines[told[0]:told[1]]
                   if re.match(r" +\d+  \S+/\S+ +1 ", line)]
        self.assertEqual(len(without), 1, log)
        self.assertRegex("\n".join(lines[told[1]:]),
                         r"(?m)^ +\d+  \S+/\S+ +2 ")
        worker = self.log(os.path.join("work", self.only_run(),
                                       "worker-1.log"))
        self.assertIn("state=checkpoint", worker)
        # A round lacks its traffic only if it had opened, but had not been shown,
        # when the coordinator was killed.
        rows = self.rows()
        self.assertEqual(len(rows), len(ROUND.findall(log)))
        shown = int(re.search(r"after round (\d+)", lines[told[2]])[1])
        opened = self.round_at_restart()
        for row in rows:
            if not shown < row["round"] <= opened:
                self.assertIsNotNone(row["bytes_up"], row)
        # A worker reports its evaluation before its next update, unless the
        # coordinator is away. Only a round that lacks a worker or spans the restart
        # can therefore abandon one.
        abandoned = re.findall(r"evaluation of version (\d+) is abandoned",
                               self.run_file("coordinator.log"))
        excused = [row for row, following in zip(rows[1:], rows[2:])
                   if str(row["version"]) in abandoned
                   and (following["updates"] < 2 or following["bytes_up"] is None)]
        for row in rows:
            if row not in excused:
                self.assertGreater(row["eval_loss"] or 0, 0, log)
        # The sentence under the first round continues the text's first words.
        self.assertRegex(log, r'(?m)^ +1  .*\n +"In the beginning God')
        # Advice depends on the pace of the rounds, and on how many of them pass
        # while the worker restarts.
        expected = re.compile(
            r"worker-1 is lost|journal's torn tail|health=(waiting|absent_site|"
            r"lagging_worker|repeating_data|validation_rising)$")
        self.assertEqual([line for line in self.run_file("coordinator.log").splitlines()
                          if " warning " in line and not expected.search(line)], [])


class Short(Quickstart):

    @harness.long
    def test_a_new_model_on_own_text_finishes_and_can_be_extended(self):
        # As other systems write text: CRLF, and no newline at the end.
        text = self.write_bible("My, text!.txt", "\r\n")
        log = self.finish(self.start("--workers", "1", "--rounds", "1",
                                     "--text", text, "--sync", "diloco"))
        self.check_result(log, last_round=1, one_worker=True)
        self.assertNotIn("partial", " ".join(os.listdir(self.path("work"))))
        data, name = sorted(os.listdir(self.path("work")))
        self.assertEqual(name, "my-text-tiny-1")
        self.assertIn("is finished", self.finish(self.start("--resume", name)))
        first = self.rows()

        # The shell version's files fit the same state, so its runs resume too.
        address = f"127.0.0.1:{harness.free_port()}"
        for file, content in (("settings", SHELL_SETTINGS),
                              ("run.yaml", SHELL_RUN_FILE)):
            content = content.replace("DATA", data).replace("ADDRESS", address)
            self.write_text(content.encode(), f"work/{name}/{file}")
        coordinator = harness.Process(
            [harness.COORDINATOR, "--config",
             self.path("work", name, "run.yaml")], self.path("log"))
        self.addCleanup(coordinator.kill)
        self.wait_until(lambda: " serving " in self.log(), coordinator.code)
        self.assertRegex(self.ctl("watch", "--rounds", "--from-start"), ROUND)
        self.ctl("set", "train.tokens", "20480")
        self.assertEqual(coordinator.terminate(), 0)

        log = self.finish(self.start("--resume", name))
        self.check_result(log, last_round=2, one_worker=True)
        self.assertEqual(
            json.loads(self.run_file("report.json"))["folded_tokens"], 20480)
        self.assertEqual(self.rows()[:-1], first)
        self.assertIn("is finished", self.finish(self.start("--resume", name)))
        # The picture has both rounds at their own step.
        harness.run([os.path.join(harness.ROOT, "deploy", "draw_loss"),
                     self.path("work", name)], check=True)
        self.assertIn('"middle">20</text>', self.run_file("loss.svg"))

    def test_two_faults_end_with_a_report_and_a_model(self):
        # The workers wait until the run is endless.
        self.replace_program("diloco-worker", """
while [[ $1 == run && ! -e endless ]]; do sleep 0.1; done
exec $REAL "$@"
""")
        child = self.start("--hf", pretrained(), "--rounds", "6", "--text",
                           self.write_bible())
        self.wait(child, lambda: "/metrics" in self.log())
        page = re.search(r"status page +(http://127\.0\.0\.1:\d+/)\n", self.log())
        self.assertIn("diloco_build_info", harness.get(page[1] + "metrics")[1])
        self.ctl("set", "train.tokens", "100M")
        self.write_text(b"", "endless")
        self.wait(child, lambda: re.search(
            r"(?s)is back after.*\n +\d+  \S+/\S+ +2 ", self.log()))
        opened = self.round_at_restart()
        self.wait(child, lambda: int(ROUND.findall(self.log())[-1]) > opened)
        self.ctl("stop")
        log = self.finish(child)
        self.check_result(log)
        self.check_faults(log)

    @harness.long
    def test_a_model_of_ones_own_goes_on_with_other_text(self):
        model = pretrained()
        psalms = "\n".join(bible("Ps1:1-Ps150:6")).split("\n\n")
        psalms[0] = f'"{psalms[0]}"'
        text = self.write_text("".join(
            json.dumps({"text": psalm}) + "\n" for psalm in psalms).encode(),
                               "psalms.jsonl")
        log = self.finish(self.start("--hf", model, "--text", text, "--rounds",
                                     "3", "--compare"))
        self.check_result(log, last_round=3)
        self.assertEqual(len(re.findall(
            r"DiLoCo is \d+\.\d% (higher|lower)\n", log)), 2)
        self.assertEqual(self.only_run(), "psalms-my-model-1")
        # It goes on from the text's first words, and its command can be pasted.
        command = log.split("== next\n", 1)[1].splitlines()[0]
        self.assertEqual(shlex.split(command)[-2:],
                         ["--prompt", '"Blessed is the man'])
        before = float(re.search(r"before the first step: eval loss ([\d.]+)",
                                 log)[1])
        final = self.rows()[2]["version"]
        after = float(re.search(rf"eval loss +([\d.]+) at version {final}", log)[1])
        self.assertLess(after, before)
        # Far from where a new model begins, which is log(448).
        self.assertLess(before, 5.9)
        result = self.path("work", self.only_run(), "model")
        with open(os.path.join(result, "config.json"),
                  encoding="utf-8") as config:
            self.assertEqual(json.load(config)["max_position_embeddings"], 96)
        with open(os.path.join(result, "tokenizer.model"), "rb") as pieces, \
                open(os.path.join(model, "..", "t.model"), "rb") as given:
            self.assertEqual(pieces.read(), given.read())

    @harness.long
    def test_ctrl_c_leaves_no_process_and_says_how_to_go_on(self):
        # One document a line: blank lines would make one of nearly all of it.
        lines = list(filter(None, bible("Ge1:1-Ex40:38")))
        text = self.write_text(
            "\n".join(["\n".join(lines[50:])] + [
                "\n" + line for line in lines[:50]]).encode())
        child = self.start("--hf", pretrained(), "--rounds", "2000",
                           "--workers", "3", "--text", "text.txt")
        self.wait(child, lambda: ROUND.search(self.log()))
        self.ctl("pause")  # However slow this test is, the run waits for it.
        last = json.loads(self.ctl("status", "--json"))["rounds"][0]["version"] + 3
        self.ctl("stop", "--after-round", str(last))
        self.assertGreater(len(session_members(child.pid)), 4)
        twice = harness.run(
            [QUICKSTART, "--dir", self.path("work"), "--resume",
             self.only_run()], env=self.env, cwd=self.dir)
        self.assertEqual(twice.returncode, 1, twice.stderr)
        self.assertIn("is still running", twice.stderr)
        os.killpg(child.pid, signal.SIGINT)
        self.assertEqual(child.wait(harness.PATIENCE), 130, self.log())
        self.assertEqual(session_members(child.pid), [])
        how = re.search(r"To resume: deploy/quickstart (.*)",
                        self.log())
        self.assertIn("--resume " + self.only_run(), how[1])

        self.write_text(b"", "again")
        again = subprocess.Popen(
            ["bash", "-c", f"exec '{QUICKSTART}' {how[1]} >again 2>&1"],
            stdin=subprocess.DEVNULL, cwd=self.dir, env=self.env,
            start_new_session=True)
        self.addCleanup(self.end, again)
        self.wait(again, lambda: "status page" in self.log("again"))
        # A worker that came back after the others would miss their rounds.
        self.wait(again, lambda: all(
            "resuming from a checkpoint" in self.run_file(f"worker-{number}.log")
            for number in range(3)))
        self.ctl("resume")
        log = self.finish(again, "again")
        # All rounds are told again, those before with what is durable of them.
        self.check_result(log, last_round=last)
        self.assertRegex(log, r"(?m)^ +1 .* - +- +-\n +2 ")
        rounds = self.rows()
        self.assertEqual([row["round"] for row in rounds],
                         list(range(1, last + 1)))
        for row in rounds:
            self.assertGreater(row["eval_loss"] or 0, 0, log)
            self.assertGreater(row["bits_per_byte"], 0)
        # Of the round that was open over the restart they are not known.
        unknown = [row for row in rounds if row["seconds"] == 0]
        self.assertLessEqual(len(unknown), 1)
        self.assertIsNone(rounds[0]["bytes_up"])
        self.assertGreater(rounds[-1]["bytes_up"], 0)
        # Nothing of the workers' work is forgotten.
        report = json.loads(self.log(os.path.join(
            "work", self.only_run(), "report.json")))
        self.assertEqual(report["workers"], 3)
        self.assertEqual(report["inner_steps"],
                         3 * (10 * min(last, 10) + 25 * max(last - 10, 0)))
        payload = last * rounds[-1]["bytes_up"]
        self.assertGreater(report["bytes_sent"], payload)
        for number in range(3):
            worker = self.log(os.path.join(
                "work", self.only_run(), f"worker-{number}.log"))
            self.assertIn("state=checkpoint", worker)
        self.assertTrue(os.path.exists(text))

    def test_ctrl_c_before_there_is_a_run_keeps_the_flags(self):
        text = self.write_text(b"In the beginning\n" * 20000, "a b.txt")
        self.replace_program("diloco-worker", """
[[ $1 != doctor ]] || exit 2
echo prepares >&2
exec sleep 600
""")
        child = self.start("--rounds", "4", "--text", "a b.txt")
        self.wait(child, lambda: "prepares" in self.log())
        os.killpg(child.pid, signal.SIGINT)
        self.assertEqual(child.wait(harness.PATIENCE), 130, self.log())
        self.assertEqual(session_members(child.pid), [])
        how = re.search(r"To start again: deploy/quickstart (.*)", self.log())
        self.assertEqual(shlex.split(how[1]),
                         child.args[child.args.index(QUICKSTART) + 1:])
        self.assertEqual(os.listdir(self.path("work")), [])
        self.assertTrue(os.path.exists(text))

    def test_another_run_that_takes_the_port_is_not_followed(self):
        """The first coordinator finds its port taken in the last moment."""
        text = self.write_bible()
        with harness.Cluster() as other:
            other.write_run_file()
            self.replace_program("diloco-coordinator", f"""
if [[ ! -e {self.path('taken')} ]]; then
  port=$(sed -nE 's/.*control: [^:]*:([0-9]+),.*/\\1/p' "$2")
  echo "$port" >{self.path('taken')}
  sed -i "s/{other.port}/$port/" {other.path('run.yaml')}
  cd {other.dir}
  $REAL --config run.yaml >other.log 2>&1 &
  until {harness.CTL} --coordinator 127.0.0.1:"$port" status; do sleep 0.1; done
fi
cd {harness.ROOT}
exec $REAL "$@"
""")
            log = self.finish(self.start("--hf", pretrained(), "--rounds", "2",
                                         "--sync", "fedavg", "--text", text))
            self.assertIn("preset fedavg (", log)
            self.check_result(log, last_round=2)
            port = self.log("taken").strip()
            self.assertNotIn(f"== coordinator on 127.0.0.1:{port},", log)
            self.assertNotIn("worker-0", self.log(other.path("other.log")))

    def test_the_end_of_the_coordinator_is_told_at_once_with_its_last_words(self):
        text = self.write_bible()
        for script, words in (
                ('echo "the disk is on fire"; exit 1', "did not start"),
                (f"""$REAL "$@" &
until grep -q " joined from " {self.path("work")}/*/coordinator.log
do sleep 0.1; done
kill -9 $!; wait $!; echo "the disk is on fire" """, "has exited")):
            with self.subTest(words):
                shutil.rmtree(self.path("programs"), ignore_errors=True)
                self.replace_program("diloco-coordinator", script + "\n")
                child = self.start("--workers", "1", "--rounds", "2000",
                                   "--text", text)
                self.assertEqual(child.wait(harness.PATIENCE), 1, self.log())
                self.assertEqual(
                    self.log().splitlines()[-1],
                    f"quickstart: the coordinator {words}: the disk is on fire")
                self.assertEqual(session_members(child.pid), [])

    def test_wrong_arguments_are_one_line_and_code_2(self):
        small = self.write_text(b"In the beginning\n", "small.txt")
        latin = self.write_text(b"caf\xe9\n" * 60000, "latin.txt")
        packed = self.write_text(b"\x1f\x8b\x08\xff" * 60000, "a.jsonl.gz")
        table = self.write_text(b"PAR1\0" * 60000, "table.txt")
        other = self.path("gpt2")
        os.makedirs(other)
        with open(os.path.join(other, "config.json"), "w",
                  encoding="utf-8") as out:
            out.write('{"model_type": "gpt2", "vocab_size": 50257}')
        line = self.write_text(b"And God said " * 20000, "line.txt")
        os.makedirs(self.path("work", "kjv-tiny-1"))
        with open(self.path("work", "kjv-tiny-1", "settings"), "w",
                  encoding="utf-8") as out:
            out.write("workers=2\n")
        for arguments, words in (
                (["--epochs", "3"], ["--epochs"]),
                (["train"], ["train"]),
                (["--rounds"], ["--rounds", "value"]),
                (["--rounds", ""], ["--rounds", "value"]),
                (["--rounds", "0"], ["--rounds 0", "from 1"]),
                (["--rounds", "-1"], ["--rounds -1", "from 1"]),
                (["--rounds", "2.5"], ["--rounds 2.5", "from 1"]),
                (["--rounds", "2", "--minutes", "1"],
                 ["--rounds", "--minutes"]),
                (["--workers", "two"], ["--workers two", "from 1"]),
                (["--workers", "999999"], ["--workers 999999", "64"]),
                (["--port", "70000"], ["--port 70000", "65534"]),
                (["--model", "huge"], ["--model huge", "tiny", "small"]),
                (["--hf", "none"], ["none", "config.json"]),
                (["--hf", other], [other, "gpt2", "expected llama"]),
                (["--hf", "none", "--model", "tiny"], ["--model", "--hf"]),
                (["--sync", "gossip"], ["--sync gossip", "streaming"]),
                (["--text", "none.txt"], ["none.txt", "not a readable file"]),
                (["--text", self.dir], [self.dir, "not a readable file"]),
                (["--text", small], [small, "17 bytes", "200000"]),
                (["--text", latin], [latin, "UTF-8", "position 3"]),
                (["--text", table], [table, "NUL bytes"]),
                (["--text", packed], [packed, "decompress it first"]),
                (["--text", line], [line, "at least 22 lines", "has 1:"]),
                (["--resume", "other"], ["other", "no such run"]),
                (["--resume", "../elsewhere/kjv-tiny-1"], ["no such run"]),
                (["--resume", "kjv-tiny-1", "--workers", "3"],
                 ["--workers", "--resume"])):
            with self.subTest(" ".join(arguments)):
                done = harness.run(
                    [QUICKSTART, "--dir", self.path("work"), *arguments],
                    env=self.env, cwd=self.dir)
                self.assertEqual(done.returncode, 2, done.stderr)
                self.assertEqual(done.stdout, "")
                self.assertTrue(harness.one_line(done.stderr), done.stderr)
                for word in words:
                    self.assertIn(word, done.stderr)
        self.assertEqual(os.listdir(self.path("work")), ["kjv-tiny-1"])


class Long(Quickstart):

    @harness.long
    def test_the_default_model_survives_two_faults(self):
        log = self.finish(self.start("--rounds", "6", "--text",
                                     self.write_bible()))
        self.check_result(log)
        self.check_faults(log)

    @harness.long
    def test_each_preset_runs_and_says_what_it_has_instead(self):
        text = self.write_bible()
        for preset, words in (("fedavg", "sync.interval 25 instead of 100"),
                              ("streaming", "outer.lr 0.7 instead of 0.4"),
                              ("sparse", "sync.interval 25 instead of"),
                              ("decoupled",
                               "sync.fragments 4 instead of 24")):
            with self.subTest(preset):
                compare = preset == "fedavg"
                log = self.finish(self.start(
                    "--rounds", "2", "--compare" if compare else "--no-faults",
                    "--text", text, "--sync", preset, log=preset), log=preset)
                self.assertIn(f"preset {preset} (", log)
                self.assertIn(words, log)
                self.assertEqual(len(re.findall(
                    r"DiLoCo is \d+\.\d% (higher|lower)\n", log)), 2 * compare)

    @harness.long
    def test_two_workers_beat_one_alone(self):
        log = self.finish(self.start("--rounds", "42", "--compare", "--sync", "diloco"))
        bits = float(re.search(r"([\d.]+) bits per byte", log)[1])
        loss = re.search(r"eval loss +([\d.]+) DiLoCo, 2 workers\n"
                         r" +([\d.]+) one worker alone.*\n"
                         r" +([\d.]+) synchronous", log)
        diloco, alone, synchronous = (float(value) for value in loss.groups())
        self.check_result(log, last_round=len(ROUND.findall(log)))
        self.assertLessEqual(bits, 1.45)
        self.assertLessEqual(diloco, 0.97 * alone)
        self.assertLess(synchronous, diloco)
        with open(self.path("work", self.only_run(), "loss.svg"),
                  encoding="utf-8") as picture:
            svg = picture.read()
        self.assertEqual(svg.count("<polyline"), 3)
        # The labels are rounded to three decimals, and the report to four.
        for value in (diloco, alone, synchronous):
            self.assertRegex(svg, f"{value - 5e-5:.3f}|{value + 5e-5:.3f}")


if __name__ == "__main__":
    harness.main()
