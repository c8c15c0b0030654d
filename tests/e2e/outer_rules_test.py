"""Runs under the adaptive outer optimisers and the trimmed mean, against PyTorch and SciPy."""

import struct
import unittest
from pathlib import Path

import harness
import numpy as np
import scipy.stats
import torch

ROUNDS = 4


def values(path):
    """Reads a part file in fp32."""
    data = Path(path).read_bytes()
    (elements,) = struct.unpack_from("<Q", data, 32)
    return np.frombuffer(data[-4 * elements :], np.float32).astype(np.float64)


def snapshot(state, version, kind="theta"):
    return values(Path(state, f"images/f00-v{version:06}.{kind}"))


def updates(state, number):
    return np.stack([values(path) for path in Path(state, f"spool/f00-r{number:06}").glob("*.upd")])


def run_with_crash(cluster):
    cluster.start_all()
    cluster.wait_version(2)
    cluster.coordinator.kill()
    cluster.start_coordinator()
    cluster.finish()
    cluster.coordinator.terminate()


class OuterRules(unittest.TestCase):
    def tool(self, *arguments):
        done = harness.run([harness.CTL, *arguments])
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done

    def test_adam_on_the_trimmed_mean(self):
        change = {
            "sync": {"up": "fp32", "merge_rule": "trimmed_mean"},
            "outer": {"rule": "adam", "momentum": 0.8, "beta2": 0.95, "eps": 1e-4},
        }
        with harness.Cluster(workers=4, rounds=ROUNDS, change=change) as cluster:
            run_with_crash(cluster)
            state = cluster.path("state")
            theta = torch.tensor(snapshot(state, 0))
            adam = torch.optim.Adam([theta], lr=0.01, betas=(0.8, 0.95), eps=1e-4)
            for number in range(1, ROUNDS + 1):
                self.assertEqual(len(updates(state, number)), 4)
                theta.grad = torch.tensor(scipy.stats.trim_mean(updates(state, number), 0.25))
                adam.step()
            np.testing.assert_allclose(snapshot(state, ROUNDS), theta, rtol=0, atol=1e-6)
            self.tool("verify", state)

    def test_yogi_and_its_state_in_the_offline_tools(self):
        change = {"sync": {"up": "fp32"}, "outer": {"rule": "yogi"}}
        with harness.Cluster(workers=1, rounds=ROUNDS, change=change) as cluster:
            run_with_crash(cluster)
            state = cluster.path("state")
            theta, m, v = snapshot(state, 0), 0, 1e-6
            outer_states = {}
            for number in range(1, ROUNDS + 1):
                (g,) = updates(state, number)
                m = 0.5 * m + 0.5 * g
                # The formula jumps at v = g^2, so both must be rounded as they are stored.
                square = np.float32(g) ** 2
                v = np.float32(v) - np.float32(0.01) * square * np.sign(np.float32(v) - square)
                theta = theta - 0.01 * m / (np.sqrt(v) + 1e-3)
                outer_states[number] = np.concatenate([m, v, [number]])
            np.testing.assert_allclose(snapshot(state, ROUNDS), theta, rtol=0, atol=1e-6)

            def check(directory, version, expected):
                got = snapshot(directory, version, "momentum")
                np.testing.assert_allclose(got, expected, rtol=1e-4, atol=1e-8)

            self.tool("backup", state, "--out", cluster.path("backup"))
            self.tool("restore", cluster.path("backup"), "--out", cluster.path("restored"))
            self.tool("rollback", cluster.path("restored"), "--to", "2")
            check(cluster.path("restored"), 2, outer_states[2])
            for rule, expected in (("adam", outer_states[3]), ("nesterov", np.zeros_like(theta))):
                cluster.settings["outer"]["rule"] = cluster.settings["state"]["dir"] = rule
                done = self.tool("fork", state, "--at", "3", "--config", cluster.write_run_file())
                self.assertEqual("starts from zero" in done.stderr, rule == "nesterov")
                check(cluster.path(rule), 0, expected)

    def test_a_run_changes_to_the_trimmed_mean_and_back_across_restarts(self):
        with harness.Cluster() as cluster:
            cluster.start_coordinator()
            self.assertIn("set the rule first", cluster.ctl("set", "sync.trim", "0.4").stderr)
            both = cluster.ctl("set", "outer.lr", "0.5", "sync.trim", "0.4")
            self.assertIn("set the rule first", both.stderr)
            for key, value in (
                ("sync.merge_rule", "trimmed_mean"),
                ("sync.trim", "0.4"),
                ("sync.merge_rule", "mean"),
            ):
                done = cluster.ctl("set", key, value)
                self.assertEqual(done.returncode, 0, done.stderr)
                cluster.coordinator.kill()
                cluster.start_coordinator()

    def test_an_adaptive_rule_takes_no_rate_from_a_preset_or_a_plan(self):
        with harness.Cluster(change={"sync": {"preset": "sparse"}}) as cluster:
            cluster.settings["outer"] = {"rule": "adam"}
            path = cluster.write_run_file()
            printed = harness.run([harness.CTL, "config", "print", path]).stdout
            self.assertRegex(printed, r"lr: 0.01\n(.*\n)*? +momentum: 0.9\n")
            plan = self.tool("plan", path, "--workers", "8", "--details")
            self.assertNotIn("\nouter.lr", plan.stdout)

    def test_config_check_names_what_does_not_fit(self):
        for change, code, message in (
            ({"outer": {"beta2": 0.9}}, 0, "outer.beta2: set, but neither"),
            ({"sync": {"trim": 0.1}}, 0, "sync.trim: set, but neither"),
            ({"sync": {"merge_rule": "trimmed_mean", "trim": 0.5}}, 2, "sync.trim"),
            ({"sync": {"merge_rule": "trimmed_mean", "up": "topk2"}}, 2, "a dense codec"),
            ({"outer": {"rule": "adam", "lr": 0.7}}, 0, "outer.lr: 0.7 is likely too high"),
        ):
            with self.subTest(message), harness.Cluster(change=change) as cluster:
                done = harness.run([harness.CTL, "config", "check", cluster.write_run_file()])
                self.assertEqual(done.returncode, code, done.stderr)
                self.assertIn(message, done.stderr)


if __name__ == "__main__":
    harness.main()
