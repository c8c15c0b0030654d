"""Models and tokenizers by hub name, against a mock hub."""

import json
import os
import shutil
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest import mock

from huggingface_hub import scan_cache_dir, try_to_load_from_cache
from pyarrow import parquet, table
from safetensors.numpy import load, save

import harness
import loopback_tls
from inputs_test import CORPUS, LINE, TEMPLATE, Case
from mock_hub import NAME, Hub

WEIGHTS = "model.safetensors"


class HubNames(Case):
    def setUp(self):
        super().setUp()
        del self.settings["eval"]
        self.export_new_run("base")
        self.write_chat_tokenizer()
        base = self.dir / "base"
        self.files = {str(p.relative_to(base)): p.read_bytes() for p in base.rglob("*.*")}
        self.files["preprocessor_config.json"] = b"{}"
        self.hub = Hub()
        self.addCleanup(self.hub.close)
        self.commit = self.hub.publish(self.files)
        self.cache = self.dir / "home/hub"
        self.repo = self.cache / "models--acme--tiny"
        self.snapshot = self.repo / "snapshots" / self.commit
        foreign = ("HF_", "HUGGING", "TRANSFORMERS_")
        env = {key: value for key, value in os.environ.items() if not key.startswith(foreign)}
        env.update(HF_ENDPOINT=self.hub.url, HF_HOME=str(self.cache.parent), no_proxy="*")
        self.enterContext(mock.patch.dict(os.environ, env, clear=True))
        self.settings["model"] = {"from": NAME}

    def refused(self, cause, name=NAME, code=2):
        self.settings["model"] = {"from": name}
        said = self.check(code=code)
        self.assertIn(cause, said)
        self.assertTrue(harness.one_line(said), said)
        self.assertEqual(list(self.cache.rglob(WEIGHTS)), [])

    def test_tools_share_the_standard_cache(self):
        self.worker(f"tokenize --in - --tokenizer {NAME} --out data", stdin=CORPUS)
        self.assertIn("The miller", self.ctl(f"data inspect data --tokenizer {NAME}"))
        self.assertEqual(self.hub.weight_requests(), [])
        with ThreadPoolExecutor() as pool:
            for said in pool.map(self.worker, [f"download --model {NAME}"] * 2):
                self.assertEqual(said.splitlines()[-1], str(self.snapshot))
        self.assertEqual(len(self.hub.weight_requests()), 1)
        self.assertEqual(scan_cache_dir(self.cache).warnings, [])
        for name in self.files.keys() - {"README.md"}:
            cached = try_to_load_from_cache(NAME, name, self.cache)
            self.assertEqual(Path(cached).read_bytes(), self.files[name])

        self.hub.down = True
        said = self.worker(f"sample --model {NAME} --tokens 1 --prompt a", errors="replace")
        self.assertIn(f"using the cached {NAME}@{self.commit}", said)
        self.hub.requests.clear()
        os.environ["HF_HUB_OFFLINE"] = "1"
        self.assertIn("over 4 tokens", self.worker(f"eval --model {NAME} --text -", stdin="abc"))
        self.worker(f"train-local --init-from {NAME} --data data/train-0.bin --steps 1 --seq-len 8")
        self.assertEqual(self.hub.requests, [])

    def test_a_run_keeps_its_revision_without_hub_and_cache(self):
        self.settings["data"]["tokenizer"] = NAME
        self.cluster.start_coordinator()
        self.cluster.coordinator.kill()
        recorded = (self.dir / "state/inputs/model.revision").read_text()
        self.assertEqual(recorded, f"{NAME}@{self.commit}\n")
        self.hub.publish(self.files | {"chat_template.jinja": b"changed"})
        self.worker(f"download --model {NAME}")
        self.hub.requests.clear()
        self.assertNotIn("missing", self.check())
        with mock.patch.dict(self.settings, model={"from": f"{NAME}@v2"}):
            self.assertIn(f"the run keeps {NAME}@{self.commit}", self.check())
        shutil.rmtree(self.cache)
        self.cluster.start_coordinator()
        self.export("out")
        for name in (WEIGHTS, "chat_template.jinja", "additional_chat_templates/tool_use.jinja"):
            self.assertEqual((self.dir / "out" / name).read_bytes(), self.files[name])
        self.assertEqual(self.hub.requests, [])

    def test_sharded_weights_at_a_revision(self):
        files = dict(self.files)
        tensors = load(files.pop(WEIGHTS))
        places = {name: f"part-{i % 2}.safetensors" for i, name in enumerate(tensors)}
        for part in set(places.values()):
            files[part] = save({name: tensors[name] for name in tensors if places[name] == part})
        files[WEIGHTS + ".index.json"] = json.dumps({"weight_map": places}).encode()
        self.hub.publish(files | {"consolidated.safetensors": b"unused"}, "refs/pr/1")
        self.settings["model"] = {"from": NAME + "@refs/pr/1"}
        self.export_new_run("out")
        self.assertEqual((self.dir / "out" / WEIGHTS).read_bytes(), self.files[WEIGHTS])
        self.assertEqual(len(self.hub.weight_requests()), 2)

    def test_the_token_stays_with_the_hub(self):
        self.hub.token = "right"
        self.refused("gated; accept its terms on its hub page and set HF_TOKEN")
        self.write("home/token", "wrong\r\n")
        self.refused("check that your token")
        self.assertEqual(self.hub.requests[-1].token, "Bearer wrong")
        os.environ["HF_TOKEN"] = "right"
        self.check()
        self.assertEqual({r.token for r in self.hub.requests if "/cdn/" in r.path}, {None})

    def test_broken_downloads(self):
        self.hub.corrupt = True
        self.refused("does not match its checksum")
        self.assertEqual(list(self.cache.rglob("*.incomplete")), [])
        self.hub.corrupt = False
        for self.hub.ranges in (True, False):
            self.hub.cut_at = 1000
            self.refused("run the command again to resume", code=75)
            self.hub.cut_at = None
            self.check()
            self.assertEqual(self.hub.weight_requests()[-1].range, "bytes=1000-")
            self.assertEqual((self.snapshot / WEIGHTS).read_bytes(), self.files[WEIGHTS])
            shutil.rmtree(self.cache)

    def test_a_huge_file_comes_in_bounded_ranges(self):
        self.hub.huge = True
        self.check()
        self.assertEqual((self.snapshot / WEIGHTS).read_bytes(), self.files[WEIGHTS])

    def test_unusable_names_and_models(self):
        for path in ("base/typo", "./acme/tiny", "a/b/c"):
            self.refused("config.json", path)
        self.assertEqual(self.hub.requests, [])
        self.refused("acme/typo: not found on disk or on the hub", "acme/typo")
        self.refused("no such revision", NAME + "@v9")
        with mock.patch.dict(os.environ, HF_HUB_OFFLINE="1"):
            self.refused("offline mode")
        self.assertFalse(self.cache.exists())
        config = {"config.json": self.files["config.json"]}
        for cause, files in {
            "GGUF": {"model.gguf": b"x"},
            "to safetensors": config | {"pytorch_model.bin": b"x"},
            "same directory": config | {WEIGHTS + ".index.json": b'{"weight_map": {"a": "../a"}}'},
            "gpt2": self.files | {"config.json": b'{"model_type": "gpt2"}'},
        }.items():
            self.hub.publish(files)
            self.refused(cause)
        self.assertEqual(self.hub.weight_requests(), [])

    def test_rate_limits_and_server_errors_are_waited_out(self):
        self.hub.faults = [
            ("GET /api/", 429, {"RateLimit": '"api";r=0;t=2'}),
            (f"HEAD /{NAME}/", 503, {"Retry_After": 2}),
            ("GET /cdn/", 500, {"RateLimit": '"resolvers";r=99;t=300'}),
        ]
        said = self.check()
        self.assertIn("429 (too many requests; set HF_TOKEN for a higher limit)", said)
        self.assertRegex(said, "(?s)429 .*again in 2s.*503; trying again in 2s.*500; .* in 1s")

    def test_every_program_exits_with_75_when_it_gives_up(self):
        self.worker("tokenize --in - --out data", stdin=CORPUS)
        run_file = self.cluster.write_run_file()
        with_weights = [
            [harness.COORDINATOR, "--config", run_file],
            [harness.CTL, "config", "check", run_file],
            [harness.WORKER, "download", "--model", NAME],
            [harness.WORKER, "eval", "--model", NAME, "--data", "data/train-0.bin"],
            [harness.WORKER, "sample", "--model", NAME, "--prompt", "a"],
            [harness.WORKER, "train-local", "--init-from", NAME, "--data", "data/train-0.bin"],
        ]
        without = [
            [harness.CTL, "plan", run_file],
            [harness.CTL, "data", "inspect", "data", "--tokenizer", NAME],
            [harness.WORKER, "tokenize", "--in", run_file, "--out", "x", "--tokenizer", NAME],
            [harness.WORKER, "simulate", "--config", run_file, "--data", "data", "--out", "x"],
        ]
        for request, commands in (
            ("GET /api/", with_weights + without),
            ("GET /cdn/", with_weights),
        ):
            for command in commands:
                with self.subTest(request=request, command=command[1]):
                    self.hub.faults = [(request, 429, {"Retry_After": 3600})]
                    self.assertIn("run the command again in 1h", self.call(command, code=75))
        self.cluster.start_coordinator()

    def test_a_proxy_that_speaks_tls_is_checked_with_ssl_cert_file(self):
        context = loopback_tls.server_context(self.dir / "p.crt")
        proxy = self.enterContext(socket.create_server(("127.0.0.1", 0)))
        proxy.settimeout(harness.PATIENCE)
        os.environ.update(
            HF_ENDPOINT="https://127.0.0.1:1",
            https_proxy=f"https://127.0.0.1:{proxy.getsockname()[1]}",
            no_proxy="hub.invalid",
            SSL_CERT_FILE=str(self.dir / "p.crt"),
        )
        download = harness.Process(
            [harness.WORKER, "download", "--model", NAME], str(self.dir / "download.log")
        )
        self.addCleanup(download.kill)
        with context.wrap_socket(proxy.accept()[0], server_side=True) as connection:
            self.assertRegex(connection.recv(4096), rb"^CONNECT 127\.0\.0\.1:1 ")

    def test_a_stop_signal_ends_the_wait(self):
        self.hub.faults = [("GET /api/", 429, {"Retry_After": 500})]
        coordinator = self.cluster.start_coordinator(ready=False)
        self.cluster.wait_log(coordinator, "trying again in 8m20s")
        coordinator.signal(signal.SIGTERM)
        self.assertEqual(coordinator.wait(), 0)

    def test_a_partial_cache_does_not_stand_in_for_the_hub(self):
        seed = f"import huggingface_hub as h; h.hf_hub_download({NAME!r}, 'config.json')"
        self.call([sys.executable, "-c", seed], env=os.environ | {"HF_HUB_DISABLE_TELEMETRY": "1"})
        self.hub.down = True
        self.refused("may lack added_tokens.json, chat_template.jinja", code=75)
        with mock.patch.dict(os.environ, HF_HUB_OFFLINE="1"):
            self.refused("tokenizer.json")
        self.hub.down = False
        self.hub.faults = [("GET /api/", 503, {})]
        self.check()
        self.assertTrue((self.snapshot / "tokenizer.json").exists())

        # The cache of an earlier release has no record of absent files.
        shutil.rmtree(self.repo / ".no_exist")
        os.environ["HF_HUB_OFFLINE"] = "1"
        self.assertIn("may lack added_tokens.json", self.check())
        (self.repo / "trees").mkdir()
        tree = {"format_version": 1, "files": dict.fromkeys(self.files, {})}
        (self.repo / f"trees/{self.commit}.json").write_text(json.dumps(tree))
        (self.snapshot / "preprocessor_config.json").unlink()
        self.assertNotIn("lack", self.check())
        (self.snapshot / "chat_template.jinja").unlink()
        self.assertIn("lacks chat_template.jinja", self.check(code=2))
        self.settings["model"] = {"from": str(self.snapshot)}
        self.check()

    def test_a_complete_cache_stands_in_for_a_commit_that_cannot_be_fetched(self):
        download = f"download --model {NAME}"
        self.worker(download)
        self.hub.publish(self.files | {WEIGHTS: self.files[WEIGHTS] + b" "})
        self.hub.faults = [("GET /cdn/", 503, {"Retry_After": 3600})]
        self.assertIn(f"using the cached {NAME}@{self.commit}", self.worker(download))
        self.assertEqual((self.repo / "refs/main").read_text(), self.commit)
        # Unlike missing permissions, this also keeps root from writing.
        self.hub.publish(self.files)
        shutil.rmtree(self.cache / ".locks")
        (self.cache / ".locks").touch()
        self.assertRegex(self.check(), f"using the cached {NAME}@{self.commit}.*set HF_HOME")

    def test_a_revision_leaves_cached_weights_only_for_newer_ones(self):
        download, ref = f"download --model {NAME}", self.repo / "refs/main"
        self.worker(download)
        newer = self.hub.publish(self.files | {"README.md": b"edited"})
        self.worker(f"tokenize --in - --tokenizer {NAME} --out data", stdin=CORPUS)
        self.ctl(f"plan {self.cluster.write_run_file()}")
        with mock.patch.dict(os.environ, HF_HUB_OFFLINE="1"):
            self.assertIn(str(self.snapshot), self.worker(download))
            (self.snapshot / "tokenizer.json").unlink()
            self.assertIn(newer, self.worker(f"download --tokenizer {NAME}"))
            ref.write_text(newer)  # huggingface_hub moves it for any file.
            self.assertIn(f"name {NAME}@{self.commit}", self.worker(download, code=2))
        ref.write_text(self.commit)
        self.assertEqual(scan_cache_dir(self.cache).warnings, [])
        self.check()
        self.assertEqual(ref.read_text(), newer)

    def test_only_the_cache_follows_the_umask(self):
        self.addCleanup(os.umask, os.umask(0o002))
        self.settings["security"] = {"tls": "auto"}
        self.cluster.wait_log(self.cluster.start_coordinator(ready=False), "serving run")

        def modes(root):
            return {p.stat().st_mode & 0o777 for p in root.rglob("*")}

        self.assertEqual(modes(self.cache), {0o664, 0o775})
        self.assertEqual(modes(self.dir / "state"), {0o600, 0o700})

    def test_a_tokenizer_is_downloaded_ahead(self):
        tokenizer = {name: data for name, data in self.files.items() if "token" in name}
        gpt2 = {"config.json": b'{"model_type": "gpt2"}'}
        for flag, files in (
            ("--model", tokenizer),
            ("--model", tokenizer | gpt2),
            ("--tokenizer", self.files | gpt2),
        ):
            commit = self.hub.publish(files)
            self.assertIn(f"snapshots/{commit}\n", self.worker(f"download {flag} {NAME}"))
        self.assertEqual(self.hub.weight_requests(), [])
        os.environ["HF_HUB_OFFLINE"] = "1"
        said = self.worker(f"tokenize --in - --tokenizer {NAME} --out data", stdin=CORPUS)
        self.assertNotIn("lack", said)

    def test_quickstart_on_a_table(self):
        parquet.write_table(table({"body": [LINE * 10] * 400}), self.dir / "corpus.parquet")
        os.environ["DILOCO_BIN"] = harness.BIN
        flags = "--text corpus.parquet --field body --workers 1 --rounds 1 --dir q --port"
        command = [f"{harness.ROOT}/deploy/quickstart", *flags.split(), str(harness.free_port())]
        self.assertIn("acme/typo: not found", self.call([*command, "--hf", "acme/typo"], code=2))
        said = self.call([*command, "--hf", NAME], errors="replace")
        self.assertIn("--prompt 'The miller carried 123'", said)
        export = self.dir / "q/corpus-tiny-1/model"
        self.assertEqual((export / "chat_template.jinja").read_text(), TEMPLATE)


if __name__ == "__main__":
    harness.main()
