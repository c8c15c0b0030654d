"""The fault demonstration: kills a worker, then the coordinator, and restarts both."""

import time
from collections import deque

from .cluster import FINISHED, Cluster
from .console import say
from .run import LEASE_SECONDS
from .schedule import rounds_in_steps

_MIN_ROUNDS = 6


def _announce(message: str) -> None:
    print(f"   !   {message}")


class Faults:
    """Each stage looks at a completed round, and returns whether it has acted."""

    def __init__(self, cluster: Cluster, *, enabled: bool) -> None:
        self._cluster = cluster
        self._workers = cluster.run.settings.workers
        self._victim = self._workers - 1
        self._rounds = rounds_in_steps(cluster.run.settings.steps)
        if enabled and (self._workers < 2 or self._rounds < _MIN_ROUNDS):
            enabled = False
            say(
                f"skipping the fault demonstration: it needs 2 workers and {_MIN_ROUNDS} rounds, "
                f"and this run has {self._workers} and {self._rounds}"
            )
        self._round = self._updates = 0
        stages = [self._kill_worker, self._restart_worker, self._kill_coordinator]
        self._stages = deque(stages if enabled else [])

    def after_round(self, number: int, updates: int) -> bool:
        """Runs the next stage if it is due, and returns whether it was."""
        self._round, self._updates = number, updates
        if not self._stages or not self._stages[0]():
            return False
        self._stages.popleft()
        return True

    def _kill_worker(self) -> bool:
        if 3 * self._round < self._rounds or self._cluster.status()["phase"] == FINISHED:
            return False
        _announce(
            f"killing worker-{self._victim} with SIGKILL; "
            f"the round closes without it after {LEASE_SECONDS} s"
        )
        self._cluster.kill_worker(self._victim)
        return True

    def _restart_worker(self) -> bool:
        name = f"worker-{self._victim}"
        if self._updates == self._workers or not any(
            worker["name"] == name and worker["membership"] == "lost"
            for worker in self._cluster.status()["workers"]
        ):
            return False
        _announce(f"the round has closed; restarting {name} from its checkpoint")
        self._cluster.start_worker(self._victim)
        return True

    def _kill_coordinator(self) -> bool:
        if 3 * self._round < 2 * self._rounds:
            return False
        before = self._cluster.model()
        _announce(f"killing the coordinator with SIGKILL after round {self._round}, at {before}")
        began = time.monotonic()
        self._cluster.kill_and_restart_coordinator()
        after = self._cluster.recovered
        _announce(
            f"the coordinator is back after {time.monotonic() - began:.1f} s with "
            f"{'the same digest' if after == before else after}; the workers reconnect"
        )
        return True
