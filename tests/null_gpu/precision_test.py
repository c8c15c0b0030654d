"""A GPU says when it trains in fp32 only because no precision was set."""

import re

from support import Case, harness


def warnings(log):
    return re.findall(r".*train\.precision.*bf16.*", log)


class DefaultPrecision(Case):
    def test_train_local_warns_once(self):
        for flags, count in (({}, 1), ({"precision": "fp32"}, 0)):
            with self.subTest(flags):
                done = self.machine().train_local(**flags)
                self.trained(done)
                self.assertEqual(len(warnings(done.stderr)), count, done.stderr)

    def check_run(self, train, count, ranks=1):
        cluster = self.cluster(train=train)
        worker = self.machine(count=ranks).join(cluster, f"--ranks={ranks}")
        cluster.finish()
        self.assertEqual(len(warnings(worker.log())), count, worker.log())

    def test_a_run_that_names_fp32_does_not_warn(self):
        self.check_run({"precision": "fp32"}, 0)

    @harness.long
    def test_an_island_warns_once(self):
        self.check_run({"precision": None}, 1, ranks=2)

    def test_a_run_warns_once_and_follows_the_advice(self):
        machine = self.machine()
        cluster = self.cluster(rounds=1_000_000, train={"precision": None})
        worker = machine.join(cluster)
        cluster.wait_version(2)
        done = cluster.ctl("set", "train.precision", "bf16")
        self.assertEqual(done.returncode, 0, done.stderr)
        cluster.wait_log(worker, "changed to precision=bf16")
        cluster.wait_version(int(cluster.status()["rounds"][0]["version"]) + 2)
        cluster.ctl("stop")
        cluster.finish()
        self.assertEqual(len(warnings(worker.log())), 1, worker.log())
        (calls,) = machine.processes()
        self.check_process(calls)
        steps = calls.steps()
        for step, width in ((steps[2], "4"), (steps[-1], "2")):
            self.assertEqual({call["in"] for call in step.of("product")}, {width})


if __name__ == "__main__":
    harness.main()
