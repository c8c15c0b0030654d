"""The script that keeps a container from restarting, with a stand-in for its daemon."""

import os
import signal

from containers import HELD, ContainerCase
from support import DEPLOY, harness


class Hold(ContainerCase):
    def container(self, script: str, command: str = "run") -> harness.Process:
        self.stand_in("diloco-worker", script)
        hold = ["bash", DEPLOY / "docker/hold.sh", "0,13", "diloco-worker", command]
        return self.start("worker", *self.inside("worker"), *hold)

    def test_only_the_listed_codes_hold_the_container(self) -> None:
        for code in (0, 13):
            self.assert_held(self.container(f"exit {code}"), code)
        for script, code in (("exit 1", 1), ("exit 3", 3), ("kill -KILL $$", 137)):
            self.assertEqual(self.container(script).wait(), code)
        self.assertFalse((self.dir / "tmp-worker/diloco-held").exists())

    def test_a_tool_ends_as_usual(self) -> None:
        self.assertEqual(self.container("exit 0", "doctor").wait(), 0)

    def test_signals_reach_the_daemon_and_a_stop_waits_for_the_drain(self) -> None:
        container = self.container("""
            trap 'echo checkpoint' USR1
            trap 'sleep 0.2; echo drained; exit 0' TERM
            echo ready
            while :; do sleep 0.2; done
        """)

        def checkpoints() -> bool:
            os.kill(container.pid, signal.SIGUSR1)
            return "checkpoint" in container.log()

        self.wait(lambda: "ready" in container.log(), "the start")
        self.wait(checkpoints, "a checkpoint")
        self.assertEqual(self.stop(container), 0)
        self.assertIn("drained", container.log())
        self.assertNotIn(HELD, container.log())


if __name__ == "__main__":
    harness.main()
