"""A store run loses its leader, its machine, an aggregator or its store, and nothing else."""

import collections
import itertools
import json
import os
import shutil
import signal
import threading

import first_run
import harness
import journal
import store_run
import unused_columns
from hanging_disk import HangingDisk
from leased_test import folded_windows
from store_proxies import DROP, LOSE_REPLY, Balancer
from store_run import StoreRun, local_digests
from text_run import TextRun, check_first_epoch

SECOND_UPLOAD = r"PUT .*/uploads/f00/r000002/worker-1"
MID_SECOND_SYNC = r"PUT .*/uploads/f08/r000002/worker-1"
SECOND_OUTER_STEP = r"PUT .*/versions/f15/v000002-.*/theta/00001"
JOURNAL_WRITE = r"PUT .*/journal/"
DEPOSED = "another coordinator has taken over"
# The embedding and the head have two slices each.
FIRST_RUN = first_run.settings({"model": {"hidden": 32, "ffn": 64, "vocab": 8448}})


def takeover_after(seconds):
    return {"store": {"takeover_after": f"{seconds}s"}}


class FastRun(StoreRun):
    """A run with the default settings, whose programs reach the store through `front`."""

    def __init__(self, server, change=None):
        super().__init__(server, front=True, change=harness.merged(FIRST_RUN, change or {}))


class StoredTextRun(TextRun, StoreRun):
    def __init__(self, server, front=False):
        text = {"data": {"text": "corpus"}, "train": {"batch_tokens": 512}}
        small = {"model": {"hidden": 32, "ffn": 64}}
        change = first_run.text_settings(text | small | takeover_after(2))
        StoreRun.__init__(self, server, front, rounds=harness.ENDLESS, change=change)


class Faults(store_run.StoreTest):
    def assert_unharmed(self, run):
        fast = isinstance(run, FastRun)
        self.assertEqual(run.finish(), local_digests(change=FIRST_RUN if fast else None))
        journal.check(self, run)
        self.assert_accounted(run, first_run.FRAGMENTS if fast else 1)

    def start_standby(self, run):
        """Returns the leader and the standby, which the run treats as its coordinator."""
        leader = run.coordinator
        run.move("standby")
        standby = run.start_coordinator(ready=False, flags=["--standby"])
        run.wait_log(standby, "standing by")
        return leader, standby

    def start_behind_balancer(self, run):
        """Starts the leader and the workers, and holds the run in its second round. The next
        coordinator gets a port of its own."""
        balancer = run.stack.enter_context(Balancer())
        balancer.add(run)
        hold = run.front.hold(MID_SECOND_SYNC)
        run.start_coordinator()
        run.start_workers(change={"coordinator": balancer.address})
        run.wait_held(hold)
        first_files = json.loads(json.dumps(run.settings))
        run.port = harness.free_port()
        run.settings["listen"]["control"] = f"127.0.0.1:{run.port}"
        return balancer, hold, first_files

    def require_leading(self, leader, standby):
        undisturbed = leader.code() is None and standby.code() is None
        harness.require(undisturbed and "serving" not in standby.log(), "the leader still leads")

    def kill_leader_at(self, pattern, seconds, verdict=None):
        with FastRun(self.server, change=takeover_after(seconds)) as run:
            hold = run.front.hold(pattern)
            run.start_all()
            run.wait_held(hold)
            leader, standby = self.start_standby(run)
            try:
                pages = [run.page(path) for path in ("/livez", "/readyz", "/leaderz")]
                leading = run.metric("leader")
            finally:
                self.require_leading(leader, standby)
            self.assertEqual([code for code, _ in pages], [200, 503, 503])
            self.assertIn("standing by", pages[1][1])
            self.assertEqual(leading, 0)
            leader.kill()
            hold.release(verdict)
            run.wait_log(standby, "serving run=")
            self.assert_unharmed(run)
            self.assertEqual(run.metric("leader"), 1)
            self.assertEqual(run.status()["fencing"]["epoch"], 2)

    @harness.margins(3, 15, 90)
    def test_a_standby_replaces_a_killed_leader(self, seconds):
        self.kill_leader_at(MID_SECOND_SYNC, seconds)

    @harness.long
    @harness.margins(3, 15, 90)
    def test_the_leader_is_killed_in_an_outer_step(self, seconds):
        self.kill_leader_at(SECOND_OUTER_STEP, seconds, DROP)
        self.kill_leader_at(r"PUT .*/manifests/f08/v000002", seconds)

    @harness.long
    def test_the_leader_is_killed_before_the_reply_to_each_journal_write(self):
        with StoreRun(self.server, front=True) as run:
            run.start_all()
            for kills in itertools.count():
                hold = run.front.hold(JOURNAL_WRITE)
                workers = run.workers.values()
                run.wait(
                    lambda hold=hold, workers=workers: hold.requests
                    or all(worker.code() is not None for worker in workers),
                    "a journal write, or the end",
                )
                if not hold.requests:
                    break
                run.coordinator.kill()
                self.assertEqual(hold.requests[0].send(self.server.port)[0], 200, kills)
                hold.release(DROP)
                run.start_coordinator()
            hold.release()
            self.assertGreater(kills, 2)
            self.assert_unharmed(run)

    @harness.margins(3, 15, 90)
    def test_a_paused_leader_wakes_after_the_takeover(self, seconds):
        with FastRun(self.server, change=takeover_after(seconds)) as run:
            balancer, hold, first_files = self.start_behind_balancer(run)
            leader, standby = self.start_standby(run)
            balancer.add(run)
            leader.freeze()
            self.require_leading(leader, standby)
            # The paused leader will find an update waiting, which it must not acknowledge.
            hold.release()
            run.wait_log(standby, "serving run=")
            leader.signal(signal.SIGCONT)
            self.assertEqual(leader.wait(), 1, leader.log())
            self.assertEqual(leader.log().count(DEPOSED), 1, leader.log())
            self.assertNotIn("round 2 closed", leader.log())
            self.assert_unharmed(run)

            run.settings = first_files
            run.wait_log(run.start_coordinator(ready=False), "standing by")

    @harness.long
    @harness.margins(3, 15, 90)
    def test_workers_leave_a_leader_that_is_cut_off_from_the_store(self, seconds):
        with FastRun(self.server, change=takeover_after(seconds)) as run:
            balancer, hold, _ = self.start_behind_balancer(run)
            run.settings["store"]["endpoint"] = self.server.endpoint
            leader, standby = self.start_standby(run)
            balancer.add(run)
            self.require_leading(leader, standby)
            run.front.rule = lambda request: DROP
            hold.release(DROP)
            run.wait_log(standby, "serving run=")
            self.assert_unharmed(run)
            self.assertIsNone(leader.code(), leader.log())
            run.front.rule = lambda request: None
            self.assertEqual(leader.wait(), 1, leader.log())

    def test_a_leader_opens_its_port_again_after_an_outage(self):
        change = takeover_after(2) | {"security": {"tls": "auto"}}
        with StoreRun(self.server, front=True, change=change) as run:
            run.start_coordinator()
            run.front.rule = lambda request: 404
            run.wait(lambda: run.page("/leaderz")[0] == 503, "the leader lets go", pause=0.5)
            self.assertEqual(run.page("/readyz")[0], 503)
            run.front.rule = lambda request: None
            run.wait(lambda: run.page("/leaderz")[0] == 200, "it serves again", pause=0.5)
            self.assertEqual(run.ctl("invite", "site").returncode, 0)
            self.assertEqual(run.status()["fencing"]["epoch"], 1)

    def test_no_other_column_of_a_text_reaches_the_store(self):
        with StoredTextRun(self.server, front=True) as run:
            bodies = []
            run.front.rule = lambda request: bodies.append(request.body)
            unused_columns.write_marked_texts(run)
            run.start_all()
            run.wait_epoch(1)
            run.train(2)
            self.assertTrue(any(bodies))
            self.assertFalse(any(map(unused_columns.has_marker, bodies)))

    def test_a_standby_continues_the_epoch_of_a_text(self):
        with StoredTextRun(self.server) as run:
            run.write_corpus()
            run.start_all()
            run.train(3)
            run.coordinator.kill()
            os.rename(run.path("corpus"), run.path("elsewhere"))
            _, standby = self.start_standby(run)
            run.wait_for(standby, "needs a copy of data.text")
            os.rename(run.path("elsewhere"), run.path("corpus"))
            run.wait_for(standby, "serving run=")
            run.wait_epoch(1)
            run.train(3)
            run.stop()
            check_first_epoch(self, run, folded_windows(run.journal_records()))

    @harness.long
    @harness.margins(3, 15, 90)
    def test_a_standby_replaces_a_leader_whose_disk_hangs(self, seconds):
        with StoreRun(self.server, rounds=harness.ENDLESS, change=takeover_after(seconds)) as run:
            disk = HangingDisk(run.dir)
            run.start_coordinator(env=store_run.KEYS | disk.env)
            run.start_workers()
            run.wait_version(1)
            run.move_to_second_machine()
            leader, standby = self.start_standby(run)
            self.require_leading(leader, standby)
            with disk.hanging("pwrite"):
                run.wait_for(standby, "serving run=")
            self.assertEqual(run.status()["fencing"]["epoch"], 2)

    def test_a_standby_checks_its_machine_in_advance(self):
        with StoreRun(self.server, change=takeover_after(3600)) as run:
            run.start_coordinator()
            # This address is reserved for documentation, so no machine can listen on it.
            run.settings["listen"]["control"] = "192.0.2.1:7600"
            run.settings["keep"]["every"] = 1000
            leader, standby = self.start_standby(run)
            run.wait_log(standby, "could not take over; cannot listen on")
            run.wait_log(standby, "a takeover would change which new versions are kept")
            self.assertEqual(leader.terminate(), 0)
            run.settings["listen"]["control"] = run.address
            run.write_run_file()
            run.wait_for(standby, "serving run=")

    @harness.long
    def test_a_standby_takes_over_at_once_after_a_clean_stop(self):
        with FastRun(self.server, change=takeover_after(3600)) as run:
            hold = run.front.hold(MID_SECOND_SYNC)
            run.start_all()
            run.wait_held(hold)
            leader, standby = self.start_standby(run)
            self.assertEqual(leader.terminate(), 0)
            hold.release()
            run.wait_log(standby, "serving run=")
            self.assert_unharmed(run)

    def test_a_new_machine_needs_only_the_run_file_and_the_recovery_key(self):
        change = takeover_after(2) | {"security": {"tls": "auto"}}
        with FastRun(self.server, change=change) as run:

            def invite(*arguments):
                done = run.ctl("invite", *arguments)
                self.assertEqual(done.returncode, 0, done.stderr)
                return done.stdout.strip()

            def status_as(name):
                return run.tool("status", "--credentials", run.path(name))

            hold = run.front.hold(MID_SECOND_SYNC)
            run.start_coordinator()
            for name in ("kept", "gone"):
                token = {"DILOCO_JOIN_TOKEN": invite(name, "--role", "operator")}
                self.assertEqual(run.tool("login", run.path(name), env=token).returncode, 0)
            token = {"DILOCO_JOIN_TOKEN": invite("sums", "--role", "aggregator")}
            run.start_aggregator("sums", ["--credentials", run.path("sums")], token)
            self.assertEqual(run.tool("stop", "--credentials", run.path("sums")).returncode, 3)
            for number in range(run.count):
                run.start_worker(number, {"DILOCO_JOIN_TOKEN": invite(f"worker-{number}")})
            run.wait_held(hold)
            self.assertEqual(run.ctl("revoke", "gone").returncode, 0)

            run.coordinator.kill()
            shutil.rmtree(run.path("state"))
            run.start_coordinator()
            run.wait(lambda: run.metric("aggregators"), "the aggregator is back")
            hold.release()
            self.assert_unharmed(run)
            self.assertGreater(run.tasks_done("aggregator"), 0)
            self.assertEqual(status_as("kept").returncode, 0)
            refused = status_as("gone")
            self.assertEqual(refused.returncode, 3, refused.stderr)
            self.assertIn("revoked", refused.stderr)

    @harness.long
    def test_a_new_machine_lacks_the_starting_weights_and_the_data_manifest(self):
        change = {"model": FIRST_RUN["model"]}
        with StoreRun(self.server, workers=1, rounds=1, change=change) as source:
            source.start_all()
            source.finish()
            with FastRun(self.server, change=takeover_after(2)) as run:
                self.assertEqual(source.ctl("export", "--out", run.path("start")).returncode, 0)
                shutil.copytree(harness.data_dir(), run.path("data"))
                run.settings["model"] = {"from": "start"}
                run.settings["data"] |= {"assignment": "leased", "manifest": "data/dataset.json"}
                hold = run.front.hold(MID_SECOND_SYNC)
                run.start_all()
                run.wait_held(hold)
                run.coordinator.kill()
                for name in ("state", "start", "data"):
                    shutil.rmtree(run.path(name))
                os.mkdir(run.path("state"))
                run.start_coordinator()
                hold.release()
                run.finish()
                self.assert_accounted(run, first_run.FRAGMENTS)
                done = run.ctl("export", "--out", run.path("model"))
                self.assertEqual(done.returncode, 0, done.stderr)
                self.assertIn("config.json", os.listdir(run.path("model")))

    @harness.long
    def test_an_empty_cache_does_not_take_the_place_of_a_lost_end(self):
        with StoreRun(self.server, workers=1, rounds=2, change=takeover_after(2)) as run:
            run.start_all()
            digests = run.finish()
            run.coordinator.kill()
            journal = run.keys("journal/")
            for key in journal[-6:]:
                self.server.delete(key)
            run.move("empty")
            refused = run.start_coordinator(ready=False)
            self.assertEqual(refused.wait(), 1, refused.log())
            self.assertIn("the journal has lost its end", refused.log())
            self.assertEqual(run.keys("journal/"), journal[:-6])

            run.move("state")
            run.start_coordinator()
            self.assertEqual([each["digest"] for each in run.status()["rounds"]], digests)

    def kill_aggregator(self, replaced):
        with FastRun(self.server) as run:
            hold = run.front.hold(SECOND_OUTER_STEP)
            run.start_coordinator()
            [aggregator] = run.start_aggregators(1)
            run.start_workers()
            run.wait_held(hold)
            aggregator.kill()
            hold.release(DROP)
            if replaced:
                run.start_aggregator("second")
            self.assert_unharmed(run)
            if not replaced:
                self.assertGreater(run.tasks_done("coordinator"), 0)
                self.assertIn("store", run.health())

    def test_another_aggregator_repeats_the_task_of_a_killed_one(self):
        self.kill_aggregator(replaced=True)

    @harness.long
    def test_the_coordinator_works_when_the_last_aggregator_is_killed(self):
        self.kill_aggregator(replaced=False)

    def test_a_store_that_answers_503_and_loses_replies(self):
        """Each object's first request gets 503, and the reply to its first write is lost."""
        seen, lock = collections.Counter(), threading.Lock()

        def rule(request):
            key = request.method, request.target.partition("?")[0]
            with lock:
                seen[key] += 1
                if seen[key] == 1:
                    return 503
                return LOSE_REPLY if seen[key] == 2 and request.method == "PUT" else None

        with StoreRun(self.server, front=True) as run:
            run.front.rule = rule
            run.start_coordinator(flags=store_run.DEBUG)
            run.start_aggregators(1, store_run.DEBUG)
            run.start_workers(flags=store_run.DEBUG)
            run.finish()
            run.front.rule = lambda request: None
            self.assert_unharmed(run)
            self.assertEqual(run.status()["fencing"]["epoch"], 1)
            writes = [n for (verb, key), n in seen.items() if verb == "PUT" and "journal" in key]
            self.assertGreater(sum(count >= 2 for count in writes), run.rounds)

    @harness.long
    def test_a_store_that_is_down_for_a_while(self):
        for moment, verdict in ((SECOND_UPLOAD, DROP), (SECOND_OUTER_STEP, 503)):
            with self.subTest(moment), FastRun(self.server) as run:
                hold = run.front.hold(moment)
                run.start_coordinator()
                run.start_aggregators(1)
                run.start_workers()
                run.wait_held(hold)
                run.front.rule = lambda request, verdict=verdict: verdict
                hold.release(verdict)
                run.wait(lambda: "store" in run.health(), "the outage is reported", pause=1)
                run.wait(lambda: run.metric("store_errors_total"), "it is counted", pause=1)
                run.front.rule = lambda request: None
                self.assert_unharmed(run)

    @harness.long
    def test_a_slice_that_is_damaged_on_its_way_is_sent_again(self):
        damaged = []

        def rule(request):
            if request.matches(SECOND_UPLOAD + r".*/00001\.0$"):
                # The store notices the first damage, and only the coordinator the second.
                if damaged:
                    del request.headers["content-md5"]
                damaged.append(request)
                request.body = request.body[:-1] + bytes([request.body[-1] ^ 1])

        with StoreRun(self.server, front=True) as run:
            run.front.rule = rule
            run.start_all()
            self.assert_unharmed(run)
            self.assertGreaterEqual(len(damaged), 2)
            self.assertIn("a slice is damaged", run.coordinator.log())


if __name__ == "__main__":
    store_run.main()
