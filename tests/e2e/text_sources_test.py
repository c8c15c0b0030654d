"""A run's text on a hub that is slow, fails, moves or lies behind a proxy."""

import gzip
import io
import json
import threading
import unittest

from pyarrow import parquet, table

import first_run
import harness
import mock_hub
from leased_test import folded_windows
from store_proxies import ConnectProxy
from text_run import TextRun, check_first_epoch, documents, json_lines

DATASET = f"hf://datasets/{mock_hub.NAME}"
# The only worker makes its first three pieces, and waits for a second worker.
ONLY_PREPARES = {"join": {"wait_for": 2}, "eval": {"every": "never"}}


def small_files(count, lines=80):
    texts = (json_lines(documents(f"t{i}", lines)) for i in range(count))
    return {f"data/{i}.jsonl.gz": gzip.compress(text, 0) for i, text in enumerate(texts)}


class TextSources(unittest.TestCase):
    def start(self, files, text=f'"{DATASET}"', **options):
        run = self.enterContext(TextRun(text, workers=1, **options))
        run.write_corpus("own", files=1)
        hub = mock_hub.serve(self, run.path("hub"))
        hub.page = 1000
        hub.publish(files)
        run.start_coordinator()
        hub.requests.clear()
        hub.connections = 0
        return run, hub

    def start_mixture(self):
        texts = f'[{{name: web, path: "{DATASET}"}}, {{name: own, path: own}}]'
        change = {
            "data": {"mixture": {"web": 9, "own": 1}},
            "listen": {"metrics": f"127.0.0.1:{harness.free_port()}"},
        }
        return self.start(small_files(100), texts, change=first_run.text_settings(change))

    def check_wait(self, run, cause, words):
        self.assertIn(words, run.finding('waits for the text "web"'))
        run.wait_metric(f'workers_awaiting_text{{cause="{cause}",text="web"}} 1')
        self.assertNotIn("stuck", run.ctl("status").stdout)

    def check_shares(self, run):
        run.stop()
        trained = json.loads(run.ctl("ledger", run.path("state"), "--json").stdout)["mixture"]
        self.assertAlmostEqual(trained["own"] / sum(trained.values()), 0.1, delta=0.02)

    def test_a_mixture_waits_for_a_text_that_is_unavailable(self):
        run, hub = self.start_mixture()
        run.start_worker(0)
        run.train(2)
        for request, code in (("HEAD /datasets", 429), ("GET /cdn", 403)):
            hub.faults = 1000 * [(request, code, {"Retry_After": 3})]
            self.check_wait(run, "unavailable", f"HTTP {code}")
            hub.faults = []
            run.wait_status(lambda now: "HTTP" not in str(now.get("health")), "no finding")
            run.train(3)
        self.assertNotIn("skip_bad", run.workers[0].log())
        # An outage does not keep the run from stopping.
        hub.down = True
        self.check_wait(run, "unavailable", "HTTP 503")
        self.check_shares(run)

    def test_a_mixture_continues_without_a_text_that_loses_its_weight(self):
        run, hub = self.start_mixture()
        run.start_worker(0)
        run.train(2)
        hub.down = True
        self.check_wait(run, "unavailable", "HTTP 503")
        run.ctl("set", "data.mixture", "{web: 0, own: 1}").check_returncode()
        run.train(3)
        run.wait_status(lambda now: "HTTP" not in str(now.get("health")), "no finding")

    def test_a_mixture_waits_for_a_text_that_is_slow(self):
        run, hub = self.start_mixture()
        released = threading.Event()
        self.addCleanup(released.set)
        run.start_worker(0, env={"HF_HUB_DOWNLOAD_TIMEOUT": "3600"})
        run.train(2)
        hub.on_download = released.wait
        self.check_wait(run, "slow", "too slowly")
        released.set()
        run.train(3)
        self.check_shares(run)

    def test_a_compressed_file_continues_at_the_byte_where_it_was_cut(self):
        content = gzip.compress(json_lines(documents("t", 2200, noise=2000)), 0)
        run, hub = self.start({"a.jsonl.gz": content}, change=ONLY_PREPARES)
        hub.cut_at = 6_000_000
        run.start_worker(0)
        run.finding("a.jsonl.gz")
        hub.requests.clear()
        run.wait(hub.weight_requests, "another attempt")
        hub.cut_at = None
        run.wait_status(lambda now: not now["data"].get("unprepared"), "all shards")
        starts = [int(seen.range[6:].partition("-")[0]) for seen in hub.weight_requests()]
        self.assertEqual(min(starts), 6_000_000)

    def test_a_piece_costs_one_request_to_the_hub_and_no_connection(self):
        rows = io.BytesIO()
        texts = table({"text": documents("t", 3300, noise=2000)})
        parquet.write_table(texts, rows, row_group_size=200, compression="none")
        files = {f"{i}.parquet": rows.getvalue() for i in range(8)}
        run, hub = self.start(files, change=ONLY_PREPARES)
        run.start_worker(0, env={"HF_TOKEN": "hf_secret"})
        run.wait(lambda: len(run.records("text_prepared")) == 3, "three shards")
        self.assertEqual(sum("/resolve/" in seen.path for seen in hub.requests), 3)
        self.assertGreater(len(hub.weight_requests()), 6)
        self.assertLessEqual(hub.connections, 6)  # Two for each thread that made a piece.
        self.assertEqual({seen.token for seen in hub.weight_requests()}, {None})

    def test_a_site_whose_filter_answers_with_a_page_ends_and_says_so(self):
        run, hub = self.start(small_files(30))
        for request in ("GET /cdn", "HEAD /datasets"):
            hub.faults = 1000 * [(request, 200, {"Content_Type": "text/html"})]
            self.assertEqual(run.start_worker(0).wait(), 2)
            self.assertIn("a web page came instead", run.workers.pop(0).log())

    def test_a_site_with_private_text_on_the_hub_restarts_without_the_hub(self):
        run, hub = self.start(small_files(3), "own")
        for words in ("reading the private text", "the hub is unavailable"):
            worker = run.start_worker(0, flags=["--text", DATASET])
            run.train(2)
            run.workers.pop(0).terminate()
            self.assertIn(words, worker.log())
            hub.down = True

    def test_the_proxy_covers_the_hub_unless_no_proxy_exempts_it(self):
        run, hub = self.start(small_files(30))
        ports = {run.port, *(int(url.rpartition(":")[2]) for url in (hub.url, hub.cdn))}
        unset = dict.fromkeys(("http_proxy", "all_proxy", "ALL_PROXY", "NO_PROXY"), "")
        for number, (exempt, used) in enumerate((("", ports), ("127.0.0.1", {run.port}))):
            with ConnectProxy({port: port for port in ports}) as proxy:
                env = unset | {"DILOCO_PROXY": proxy.address, "no_proxy": exempt}
                run.start_worker(number, env)
                run.train(2)
                run.workers.pop(number).terminate()
                self.assertEqual(proxy.used, used)

    def test_a_run_follows_its_files_to_another_commit_and_to_a_local_copy(self):
        files = small_files(24, lines=40) | {"data/x.jsonl": json_lines(documents("x", 40))}
        run, hub = self.start(files)
        run.start_worker(0)
        run.train(2)

        def restart(path, refusal=""):
            run.coordinator.terminate()
            run.settings["data"]["text"] = f'"{path}"'
            if refusal:
                self.assertNotEqual(run.start_coordinator(ready=False).wait(), 0)
                self.assertIn(refusal, run.coordinator.log())
            else:
                run.start_coordinator()

        hub.refs.clear()
        run.finding("@REVISION")
        changed = files | {"data/x.jsonl": json_lines(documents("y", 40))}
        restart(f"{DATASET}@{hub.publish(changed)}", "x.jsonl has other content")
        moved = f"{DATASET}@{hub.publish(files)}"
        restart(moved)
        run.wait(lambda: any(hub.refs["main"] in r.path for r in hub.weight_requests()), "a file")
        hub.down = True
        restart(moved)
        for content, refusal in ((changed, "x.jsonl has other content"), (files, "")):
            for name, data in content.items():
                run.write(name.replace("data", "copy"), data)
            restart("copy", refusal)
        run.wait_epoch(int(run.status()["data"].get("epoch", 0)) + 1)
        run.train(3)
        run.stop()
        check_first_epoch(self, run, folded_windows(run.journal_records()))


if __name__ == "__main__":
    harness.main()
