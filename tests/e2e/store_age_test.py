"""A store run costs no more when it is old. DILOCO_E2E_ROUNDS sets the age to compare with 100."""

import os
import re

import harness
import store_run
from store_run import StoreRun

YOUNG = 100
OLD = int(os.environ.get("DILOCO_E2E_ROUNDS", "1000"))
KEEP_EVERY = 50
SETTINGS = {
    "model": {"layers": 1, "hidden": 16, "heads": 2, "kv_heads": 2, "ffn": 32},
    "sync": {"interval": 1},
    "keep": {"last": 5, "every": KEEP_EVERY},
    "store": {"takeover_after": "4s"},
}


def is_kept_for_ever(key):
    version = re.search(r"/v(\d+)-", key)
    return version and int(version[1]) % KEEP_EVERY == 0


class Age(store_run.StoreTest):
    def costs_after(self, rounds):
        """Returns the requests of a takeover on an empty machine, and the bucket's objects."""
        with StoreRun(self.server, front=True, workers=1, rounds=rounds, change=SETTINGS) as run:
            front, run.settings["store"]["endpoint"] = run.front.address, self.server.endpoint
            run.start_all()
            digests = run.finish(timeout=harness.PATIENCE + rounds)
            run.coordinator.kill()
            objects = sum(not is_kept_for_ever(key) for key in run.keys())

            requests = []
            run.front.rule = requests.append
            run.settings["store"]["endpoint"] = f"http://{front}"
            run.move("empty")
            run.start_coordinator()
            # Reads of the heartbeat and of the next object follow the time, not the age.
            seen = {(request.method, undated(request.target)) for request in requests}
            self.assertEqual([each["digest"] for each in run.status()["rounds"]], digests)

            # The tools work on the cache before and after it has the early records.
            cache = run.path("empty")
            self.assertTrue(run.json("ledger", cache)[0]["closes"])
            run.wait(lambda: run.tool("ledger", cache, env={}).returncode == 0, "a whole cache")
            print(f"{rounds} rounds: {len(seen)} different requests, {objects} objects")
            return len(seen), objects

    @harness.long
    def test_a_takeover_and_the_bucket_do_not_grow(self):
        for young, old in zip(self.costs_after(YOUNG), self.costs_after(OLD), strict=True):
            self.assertLessEqual(old, 2 * young)


def undated(target):
    return re.sub(r"X-Amz-\w+=[^&]*", "", target)


if __name__ == "__main__":
    store_run.main()
