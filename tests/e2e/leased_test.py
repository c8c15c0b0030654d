"""data.assignment leased: the coordinator hands out the windows of the run's
training files, and however workers come and go each is trained on once."""
import array
import collections
import json
import math
import os
import resource
import shutil
import time
import unittest

import harness
from token_shards import ids_of, llm_c, megatron_index, numpy, write


def training_files():
    """(name, windows) of each, in the manifest's order."""
    with open(os.path.join(harness.data_dir(), "dataset.json"),
              encoding="utf-8") as manifest:
        shards = json.load(manifest)["shards"]
    return [(shard["file"], (shard["tokens"] - 1) // harness.SEQ_LEN)
            for shard in shards if shard["split"] == "train"]


def drawing_order(ranges):
    """The windows of a grant, one by one: window k of a range of c comes at
    (2 k + 1) / 2 c."""
    order = [((2 * k + 1) / (2 * count), number, (file, epoch, first + k))
             for number, (file, epoch, first, count) in enumerate(ranges)
             for k in range(count)]
    return [window for _, _, window in sorted(order)]


def folded_windows(events):
    """How often each (file, epoch, place) is in the first fragment's versions,
    told from the journal alone."""
    streams = collections.defaultdict(list)  # By worker: what it draws.
    committed, closed = {}, {}
    folded = collections.Counter()
    for record in (event["record"] for event in events):
        fact = record.get("data_leased")
        if fact:
            stream = streams[fact["worker"]]
            assert int(fact.get("first", 0)) == len(stream), fact
            stream += drawing_order(
                [(int(r.get("file", 0)), int(r.get("epoch", 0)),
                  int(r.get("first", 0)), int(r["count"]))
                 for r in fact["ranges"]])
        fact = record.get("update_committed")
        if fact and int(fact.get("fragment", 0)) == 0:
            value = fact["value"]
            end = int(value["data_end"]) // harness.SEQ_LEN
            count = int(value["tokens"]) // harness.SEQ_LEN
            committed[fact["worker"]] = (end - count, end)
        fact = record.get("round_closed")
        if fact and int(fact.get("fragment", 0)) == 0:
            closed = [m["worker"] for m in fact.get("members", [])]
        fact = record.get("version_published")
        if fact and int(fact.get("fragment", 0)) == 0:
            for worker in closed:
                first, end = committed[worker]
                assert end <= len(streams[worker]), (worker, end)
                folded.update(streams[worker][first:end])
    return folded


class Leased(unittest.TestCase):

    @staticmethod
    def cluster(workers=3, **change):
        return harness.Cluster(
            workers=workers, change=harness.merged(harness.leased(), change))

    def check_once(self, cluster, epochs=1):
        """Each window at most once in an epoch; the Counter."""
        folded = folded_windows(cluster.events())
        sizes = [windows for _, windows in training_files()]
        twice = [window for window, times in folded.items() if times > 1]
        self.assertEqual(twice, [])
        for file, epoch, place in folded:
            self.assertLess(epoch, epochs)
            self.assertLess(place, sizes[file])
        return folded

    def test_every_window_of_an_epoch_is_trained_once(self):
        total = sum(windows for _, windows in training_files())
        with self.cluster(train={"tokens": total * harness.SEQ_LEN},
                          sync={"interval": 40}) as cluster:
            cluster.start_all()
            # One ends for good in mid-epoch, one comes back, one starts anew.
            cluster.wait_version(3)
            cluster.workers[2].terminate()
            cluster.workers[1].kill()
            cluster.start_worker(1)
            cluster.wait_version(6)
            cluster.workers[0].kill()
            shutil.rmtree(cluster.path("scratch-0"))
            cluster.start_worker(0, flags=["--take-over"])
            cluster.coordinator.kill()
            cluster.start_coordinator()
            del cluster.workers[2]
            cluster.finish()
            folded = self.check_once(cluster, epochs=2)
            first = [window for window in folded if window[1] == 0]
            self.assertEqual(len(first), total)
            # The last steps end in whole batches.
            self.assertLess(len(folded) - total,
                            3 * harness.BATCH_TOKENS // harness.SEQ_LEN)
            state = cluster.path("state")
            for command in ("verify", "ledger"):
                done = harness.run([harness.CTL, command, state])
                self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def check_optimiser_kept(self, kill):
        """`kill` ends worker 1 of a cluster; the epoch ends without it."""
        total = sum(windows for _, windows in training_files())
        with self.cluster(workers=2,
                          train={"tokens": 10**10},
                          sync={"interval": 40},
                          join={"lease": "5s"}) as cluster:
            cluster.start_coordinator()
            for number in range(cluster.count):
                cluster.start_worker(number, flags=harness.DEBUG)
            cluster.wait_version(2)
            kill(cluster)
            cluster.wait_log(cluster.coordinator, "is reassigned")
            worker = cluster.start_worker(1, flags=harness.DEBUG)
            cluster.wait_log(worker, "uploaded")
            cluster.stop()
            self.assertRegex(worker.log(), "data (was|has been) reassigned")
            self.assertNotIn("probe passed", worker.log())
            windows = int(cluster.status()["folded_tokens"]) // harness.SEQ_LEN
            self.check_once(cluster, epochs=math.ceil(windows / total) + 1)

    def test_who_lost_its_data_to_others_keeps_its_optimiser(self):
        self.check_optimiser_kept(lambda cluster: cluster.workers[1].kill())

    def test_an_update_of_data_that_others_have_is_not_handed_in(self):
        def interrupt_upload(cluster):
            """False if the kill finds the worker between two rounds."""
            worker = cluster.workers[1]
            seen = len(worker.log())
            cluster.wait(lambda: "downloaded" in worker.log()[seen:],
                         "a round begins", pause=0.002)
            cluster.coordinator.kill()
            cluster.coordinator = None
            # Its window is over, and what it took has nowhere to go.
            for _ in range(100):
                if "interrupted" in worker.log()[seen:].rpartition("uploaded")[2]:
                    return True
                time.sleep(0.05)
            cluster.start_coordinator()
            return False

        def kill_with_unsent_update(cluster):
            self.assertTrue(any(interrupt_upload(cluster) for _ in range(8)))
            cluster.workers[1].kill()
            cluster.start_coordinator()

        self.check_optimiser_kept(kill_with_unsent_update)

    @harness.long
    def test_shards_that_others_made_are_indexed_and_leased(self):
        first, second, third = (ids_of(f"train-{n}.bin") for n in range(3))
        total = sum(windows for _, windows in training_files())
        with self.cluster(workers=2, train={"tokens": total * harness.SEQ_LEN},
                          sync={"interval": 60}) as cluster:
            foreign = cluster.path("foreign")
            os.makedirs(foreign)
            write(foreign + "/a.npy", numpy("<i4", "i", first))
            write(foreign + "/b.bin", llm_c(20240520, 1, "H", second))
            write(foreign + "/c.bin", array.array("i", third).tobytes())
            write(foreign + "/c.idx", megatron_index(4, 4, third))
            done = harness.run([harness.CTL, "data", "index", foreign,
                                "--vocab", str(harness.VOCAB)])
            self.assertEqual(done.returncode, 0, done.stderr)
            cluster.settings["data"]["manifest"] = foreign + "/dataset.json"
            cluster.start_coordinator()
            for number in range(2):
                cluster.start_worker(number, change={"data_dir": foreign})
            cluster.finish()
            folded = self.check_once(cluster, epochs=2)
            self.assertEqual(
                len([window for window in folded if window[1] == 0]), total)

    def test_more_files_than_a_process_may_usually_open(self):
        with self.cluster(workers=1, train={"tokens": 4096}) as cluster:
            many = cluster.path("many")
            os.makedirs(many)
            ids = ids_of("train-0.bin")
            for n in range(300):
                write(f"{many}/{n:03}.bin", ids[n * 100:n * 100 + 70].tobytes())
            done = harness.run([harness.CTL, "data", "index", many])
            self.assertEqual(done.returncode, 0, done.stderr)
            cluster.settings["data"]["manifest"] = many + "/dataset.json"
            cluster.start_coordinator()
            usual = resource.getrlimit(resource.RLIMIT_NOFILE)
            resource.setrlimit(resource.RLIMIT_NOFILE, (200, usual[1]))
            try:
                worker = cluster.start_worker(0, change={"data_dir": many})
            finally:
                resource.setrlimit(resource.RLIMIT_NOFILE, usual)
            cluster.finish()
            self.assertIn("300 training files", worker.log())

    def test_theta_is_the_same_whoever_is_killed(self):
        for sync in ({}, {"fragments": 3, "overlap": 2, "mix": 0.5}):
            change = harness.merged(harness.leased(), {"sync": sync})
            undisturbed = harness.undisturbed_digest(
                workers=3, rounds=12, change=change)
            with harness.Cluster(workers=3, rounds=12,
                                 change=change) as cluster:
                cluster.start_all()
                for number in (0, 1, 2):
                    cluster.wait_version(2 * number + 1)
                    cluster.workers[number].kill()
                    cluster.start_worker(number)
                    cluster.coordinator.kill()
                    cluster.start_coordinator()
                self.assertEqual(cluster.finish(), undisturbed)
                self.check_once(cluster)

    def test_windows_go_only_where_their_file_is(self):
        with self.cluster() as cluster:
            cluster.start_coordinator()
            names = [name for name, _ in training_files()]
            for number in range(3):
                own = cluster.path(f"data-{number}")
                os.mkdir(own)
                # Two of the three each.
                for name in ["dataset.json"] + [
                        n for n in names if n != names[number]]:
                    shutil.copy(os.path.join(harness.data_dir(), name), own)
                cluster.start_worker(number, change={"data_dir": own})
            cluster.finish()
            self.check_once(cluster)
            for event in cluster.events():
                fact = event["record"].get("data_leased")
                if fact:
                    self.assertNotIn(int(fact["worker"][-1]),
                                     [int(r.get("file", 0))
                                      for r in fact["ranges"]])

    def assert_ends(self, worker, code, *words):
        self.assertEqual(worker.wait(), code, worker.log())
        for word in words:
            self.assertIn(word, worker.log())

    def test_data_that_does_not_fit_is_refused(self):
        with self.cluster(workers=1) as cluster:
            cluster.start_coordinator()
            own = cluster.path("own")
            os.mkdir(own)
            worker = cluster.start_worker(0, change={"data_dir": own})
            self.assert_ends(worker, 2, "dataset.json")
            manifest = os.path.join(own, "dataset.json")
            shutil.copy(os.path.join(harness.data_dir(), "dataset.json"),
                        manifest)
            worker = cluster.start_worker(0, change={"data_dir": own})
            self.assert_ends(worker, 2, "none of the 3 training files", own)
            # One of the right size, but another one.
            name = training_files()[0][0]
            shard = os.path.join(own, name)
            with open(os.path.join(harness.data_dir(), name), "rb") as file:
                ids = file.read()
            write(shard, ids[2:] + ids[:2])
            worker = cluster.start_worker(0, change={"data_dir": own})
            self.assert_ends(worker, 2, shard, "has the digest", "copy it")
            # Which is not of this run where it is listed as what it is.
            os.remove(manifest)
            done = harness.run([harness.CTL, "data", "index", own,
                                "--vocab", str(harness.VOCAB)])
            self.assertEqual(done.returncode, 0, done.stderr)
            worker = cluster.start_worker(0, change={"data_dir": own})
            self.assert_ends(worker, 4, "none of the 3 training files of "
                             "data.manifest", "worker-0")
            # A worker's own shard is nothing that can be leased.
            worker = cluster.start_worker(0, change={"shard": name})
            self.assert_ends(worker, 4, "data.assignment", "shard")
            # Cut short.
            shutil.copy(os.path.join(harness.data_dir(), "dataset.json"),
                        manifest)
            with open(shard, "r+b") as file:
                file.truncate(1000)
            worker = cluster.start_worker(0, change={"data_dir": own})
            size = os.path.getsize(os.path.join(harness.data_dir(), name))
            self.assert_ends(worker, 2, shard, f"states {size} bytes",
                             "has 1000 with 500")

    def test_an_id_beyond_the_vocabulary_ends_the_worker_that_has_it(self):
        with self.cluster(workers=1,
                          train={"tokens": 100_000_000}) as cluster:
            cluster.start_coordinator()
            own = cluster.path("own")
            os.mkdir(own)
            for name in ["dataset.json"] + [n for n, _ in training_files()]:
                shutil.copy(os.path.join(harness.data_dir(), name), own)
            worker = cluster.start_worker(0, change={"data_dir": own})
            cluster.wait_version(1)
            # Somebody writes over what is trained on.
            shard = os.path.join(own, training_files()[0][0])
            with open(shard, "r+b") as file:
                size = os.path.getsize(shard)
                file.write(b"\xff\xff" * (size // 2))
            self.assert_ends(worker, 2, shard, "token id 65535 at position",
                             "256")


if __name__ == "__main__":
    harness.main()
