"""Versions of a run as Hugging Face directories: those that the coordinator
writes by itself, and what dilococtl takes out of the run or its state."""
import glob
import os
import re
import unittest

import harness
from harness import merged
import identity

ROUNDS = 9


def weights(folder):
    """Tensors by name, as bytes."""
    return {name: values.tobytes() for name, values in
            identity.read_safetensors(
                os.path.join(folder, "model.safetensors")).items()}


def read(*parts):
    with open(os.path.join(*parts), encoding="utf-8") as text:
        return text.read()


class Exports(unittest.TestCase):

    def exports(self, cluster, folder="export"):
        return sorted(set(os.listdir(cluster.path(folder))) - {".genesis.exports"})

    def ok(self, cluster, *arguments):
        done = cluster.ctl(*arguments)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def settings(self, **exports):
        """Every version has what leads to it until the end of these runs."""
        return {"export": exports, "keep": {"last": 50},
                "eval": {"shard": os.path.join(harness.data_dir(),
                                               "valid.bin"),
                         "every": "1 round", "tokens": 256}}

    def test_every_few_versions_and_the_last_with_a_command_on_each(self):
        with harness.Cluster(rounds=ROUNDS, change=self.settings(
                every=4, keep=2, on_export='"sh seen.sh"')) as cluster:
            with open(cluster.path("seen.sh"), "w", encoding="utf-8") as out:
                out.write('ls "$1" | tr "\\n" " "\n'
                          'echo "$1" >>"$DILOCO_RUN.txt"\n'
                          'exit $((DILOCO_VERSION == 9 ? 3 : 0))\n')
            metrics = harness.free_port()
            cluster.settings["listen"]["metrics"] = f"127.0.0.1:{metrics}"
            cluster.start_all()
            cluster.finish()
            cluster.wait_log(cluster.coordinator,
                             "on_export ended version=9 exit_code=3")
            log = cluster.coordinator.log()
            self.assertIn("README.md config.json", log)
            seen = read(cluster.path("genesis.txt")).split()
            # Those that came while another was under way are passed over.
            versions = [int(path.rsplit("-v")[-1]) for path in seen]
            self.assertEqual(versions[-1], ROUNDS)
            self.assertEqual(len({version // 4 for version in versions}),
                             len(versions) - (versions[:-1][-1:] >= [8]))
            names = [os.path.basename(path) for path in seen]
            self.assertEqual(self.exports(cluster), names[-2:] + ["latest"])
            self.assertEqual(os.readlink(cluster.path("export", "latest")),
                             "genesis-v000009")
            self.ok(cluster, "export", "--out", cluster.path("now"))
            self.assertEqual(weights(cluster.path("export", "latest")),
                             weights(cluster.path("now")))
            text = harness.get(f"http://127.0.0.1:{metrics}/metrics")[1]
            for line in (
                    "diloco_coordinator_exported_version 9",
                    "diloco_coordinator_export_command_exit_code 3",
                    'diloco_coordinator_export_commands_total'
                    '{result="failed"} 1'):
                self.assertIn(line, text)

    def test_the_card_tells_of_the_run(self):
        with harness.Cluster(rounds=3, change=self.settings()) as cluster:
            cluster.start_all()
            cluster.finish()
            self.ok(cluster, "export", "--out", cluster.path("model"))
            card = read(cluster.path("model", "README.md"))
            tokens = 3 * harness.INTERVAL * harness.BATCH_TOKENS * 2
            for line in ("# genesis\n", f"| tokens | {tokens:,} |",
                         "| version (outer steps) | 3 |",
                         "| workers | 2; of the tokens worker-0 50 %, "
                         "worker-1 50 % |",
                         "nats per token, perplexity ",
                         "sync.interval = 8\n", f"| 2 | {tokens * 2 // 3:,} |"):
                self.assertIn(line, card)

    def test_any_kept_version_from_the_run_and_from_its_directory(self):
        with harness.Cluster(rounds=ROUNDS, change=self.settings()) as cluster:
            cluster.start_all()
            cluster.finish()
            for version in (2, 5):
                self.ok(cluster, "export", "--version", str(version), "--out",
                        cluster.path(f"live-{version}"))
            live = cluster.ctl("export", "--version", "10", "--out",
                               cluster.path("none"))
            self.assertEqual(live.returncode, 1)
            self.assertIn("no version 10: the newest is 9", live.stderr)
            self.ok(cluster, "backup", cluster.path("state"), "--out",
                    cluster.path("backup"))
            cluster.coordinator.terminate()
            for version, state in ((2, ()),
                                   (5, ("--state", cluster.path("backup")))):
                out = cluster.path(f"disk-{version}")
                self.ok(cluster, "export", "--config",
                        cluster.path("run.yaml"), *state, "--version",
                        str(version), "--out", out)
                self.assertEqual(weights(out),
                                 weights(cluster.path(f"live-{version}")))
                self.assertEqual(
                    read(out, "README.md"),
                    read(cluster.path(f"live-{version}"), "README.md"))
                self.assertIn(f"| version (outer steps) | {version} |",
                              read(out, "README.md"))
            self.assertNotEqual(weights(cluster.path("live-2")),
                                weights(cluster.path("live-5")))
            for file in glob.glob(cluster.path("state", "images", "*v000004*")):
                os.remove(file)
            os.remove(cluster.path("state", "blobs", "f00-v000003.blob"))
            gone = cluster.ctl("export", "--config", cluster.path("run.yaml"),
                               "--version", "4", "--out", cluster.path("none"))
            self.assertEqual(gone.returncode, 1)
            self.assertIn("version 4 is no longer kept; these are: 0, "
                          "8 to 9; the nearest are 0 and 8", gone.stderr)
            self.assertFalse(os.path.exists(cluster.path("none")))

    def test_a_rollback_leaves_the_later_exports(self):
        with harness.Cluster(rounds=6, change=merged(
                self.settings(every=4, keep=9),
                {"sync": {"fragments": 2}})) as cluster:
            cluster.start_all()
            cluster.finish()
            last = sum(int(part["version"])
                       for part in cluster.status()["rounds"])
            cluster.wait_log(cluster.coordinator, f"version={last} dir=")
            card = read(cluster.path("export", "latest"), "README.md")
            versions = [int(row) for row in
                        re.findall(r"(?m)^\| (\d+) \| [\d,]+ \| ", card)]
            self.assertEqual(versions, list(range(1, last + 1)))
            cluster.coordinator.terminate()
            before = self.exports(cluster)
            self.ok(cluster, "rollback", cluster.path("state"), "--to", "7")
            cluster.start_coordinator()
            cluster.wait_log(cluster.coordinator, "version=7 dir=")
            self.assertEqual(os.readlink(cluster.path("export", "latest")),
                             "genesis-v000007")
            self.assertIn(f"genesis-v{last:06}", before)
            self.assertLessEqual(set(before), set(self.exports(cluster)))
            self.ok(cluster, "export", "--version", "7", "--out",
                    cluster.path("seven"))
            self.assertEqual(weights(cluster.path("seven")),
                             weights(cluster.path("export", "latest")))

    def test_kills_leave_whole_exports_and_the_run_ends_with_its_last(self):
        with harness.Cluster(rounds=ROUNDS, change=self.settings(
                every=1, keep=100)) as cluster:
            cluster.start_all()
            for version in (2, 5):
                # The directory also lists an export that is still being written.
                cluster.wait(lambda: glob.glob(cluster.path("export", "genesis-v*")) and
                             len(self.exports(cluster)) > version / 2,
                             "an export is there")
                cluster.coordinator.kill()
                self.check_whole(cluster)
                cluster.start_coordinator()
            cluster.finish()
            cluster.wait(lambda: os.readlink(cluster.path("export", "latest"))
                         == "genesis-v000009", "the last version is exported")
            cluster.coordinator.terminate()
            self.assertNotIn(".genesis.partial", self.exports(cluster))
            self.check_whole(cluster)

    def check_whole(self, cluster):
        sizes = set()
        for folder in glob.glob(cluster.path("export", "genesis-v*")):
            self.assertEqual(set(os.listdir(folder)), {
                "README.md", "config.json", "generation_config.json",
                "model.safetensors", "tokenizer.json", "tokenizer_config.json"})
            sizes.add(sum(map(len, weights(folder).values())))
        self.assertEqual(len(sizes), 1)

    def test_a_full_disk_and_a_command_that_hangs_do_not_hold_the_run(self):
        with harness.Cluster(rounds=ROUNDS) as cluster:
            with harness.SmallDisk(cluster.path("small"), "1m") as disk:
                disk.fill()
                cluster.settings["export"] = {
                    "every": 1, "dir": "small/export",
                    "on_export": '"touch started; exec sleep 1000 #"'}
                cluster.start_all()
                cluster.finish()
                cluster.wait_log(cluster.coordinator,
                                 "the export failed, but the run continues")
                self.assertEqual(self.exports(cluster, "small/export"), [])
                cluster.coordinator.terminate()
                disk.empty()
                # Now there is room, and the command that hangs is ended.
                cluster.start_coordinator()
                cluster.wait_log(cluster.coordinator, "exported run=genesis")
                cluster.wait(lambda: os.path.exists(cluster.path("started")),
                             "the command runs")
                self.assertEqual(cluster.coordinator.terminate(), 0)
                self.assertIn("exit_code=-1", cluster.coordinator.log())


if __name__ == "__main__":
    harness.main()
