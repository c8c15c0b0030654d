"""The Python worker with a model on the GPU."""

import sys
from pathlib import Path

import numpy
from safetensors.numpy import save_file
from support import Case, harness

LOOP = str(Path(__file__).with_name("python_loop.py"))
WIDTH = 1024
SHAPES = {
    f"{n}.{kind}": (WIDTH,) * dims for n in (0, 2) for kind, dims in (("weight", 2), ("bias", 1))
}
MODEL_BYTES = 4 * 2 * (WIDTH + 1) * WIDTH


class PythonWorker(Case):
    def train(self, wrapper, **driver):
        machine = self.machine(count=2, **driver)
        cluster = self.cluster(rounds=2, sync={"flatten": True})
        del cluster.settings["data"]["seq_len"], cluster.settings["train"]["optimizer"]
        del cluster.settings["eval"]
        cluster.settings["model"] = {"from": "initial.safetensors"}
        initial = {name: numpy.zeros(shape, numpy.float32) for name, shape in SHAPES.items()}
        save_file(initial, cluster.path("initial.safetensors"))
        cluster.start_coordinator()
        command = [sys.executable, LOOP, wrapper, f"127.0.0.1:{cluster.port}", cluster.dir]
        env = {
            **machine.env,
            "PYTHONPATH": f"{harness.ROOT}/worker/python",
            "GLOO_SOCKET_IFNAME": "lo",
        }
        cluster.workers[0] = cluster.start_program(command, "python", env)
        cluster.finish()
        self.log = cluster.workers[0].log()
        return machine

    def check_steps(self, calls):
        steps = calls.steps()
        self.assertEqual(len(steps), 2 * harness.INTERVAL)
        # DDP times its first ten steps, and waits for the device to do so.
        for step in steps[12:]:
            self.check_warm_step(step)

    def check_sync(self, calls, ranks):
        """A rank's share crosses twice, and twice more to be flattened."""

        def copied(place):
            return sum(int(call["bytes"]) for call in sync.of("copy", place))

        sync = calls.steps()[harness.INTERVAL]
        self.assertAlmostEqual(copied("pinned") / MODEL_BYTES, 4 / ranks, delta=0.5)
        # The checks take samples of the weights.
        self.assertLess(copied("pageable") / MODEL_BYTES, 0.01)

    def test_fsdp2(self):
        for calls in self.check_ranks(self.train("fsdp"), 2):
            self.check_steps(calls)
            self.check_sync(calls, 2)
            names = {call["name"] for call in calls.steps()[-1].of("collective")}
            self.assertEqual(names, {"AllGather", "ReduceScatter"})

    @harness.long
    def test_a_loop_on_another_stream_has_no_race(self):
        (calls,) = self.train("stream").processes()
        self.check_process(calls)
        self.assertEqual(len(calls.steps()), 2 * harness.INTERVAL)

    @harness.long
    def test_ddp(self):
        for calls in self.check_ranks(self.train("ddp"), 2):
            self.check_steps(calls)
            self.assertTrue(calls.steps()[-1].of("collective", "AllReduce"))

    @harness.long
    def test_one_gpu(self):
        (calls,) = self.train("none").processes()
        self.check_process(calls)
        self.check_steps(calls)
        self.check_sync(calls, 1)

    @harness.long
    def test_a_window_that_cannot_be_pinned_is_only_slower(self):
        self.train("none", pin_error=2)
        self.assertEqual(self.log.count("host memory cannot be pinned"), 1)


if __name__ == "__main__":
    harness.main()
