"""Whole runs of one GPU and of islands."""

import re

from support import Case, harness

# The widths of Llama 3.2 1B and Llama 3 8B. More layers would only repeat the same calls.
LLAMA_1B = {"hidden": 2048, "heads": 32, "kv_heads": 8, "ffn": 8192, "vocab": 128256}
LLAMA_8B = {"hidden": 4096, "heads": 32, "kv_heads": 8, "ffn": 14336, "vocab": 128256}


def with_evaluation():
    return {"every": "1 rounds", "shard": f"{harness.data_dir()}/valid.bin", "tokens": 256}


def warm_steps(calls):
    """Training steps that follow two others, and so no synchronisation or evaluation."""
    steps = calls.steps()
    trains = [bool(step.of("kernel", "FusedAdam")) for step in steps]
    return [
        step
        for i, step in enumerate(steps)
        if i >= 2 and all(trains[i - 2 : i + 1]) and sum(trains[:i]) % harness.INTERVAL > 1
    ]


class OneGpu(Case):
    def test_a_run_uses_only_its_own_gpu_and_waits_for_it_once_a_step(self):
        machine = self.machine(count=2)
        cluster = self.cluster(train={"precision": "bf16"}, eval=with_evaluation())
        # A checkpoint by the clock would read the device between any two steps.
        worker = machine.join(cluster, device="cuda:1", checkpoint={"every": "1h"})
        cluster.finish()
        self.assertGreater(cluster.status()["eval"]["loss"], 0)
        self.assertNotRegex(worker.log(), "self-test|plug-in")
        (calls,) = machine.processes()
        self.check_process(calls, device=1)
        steps = warm_steps(calls)
        self.assertGreaterEqual(len(steps), harness.INTERVAL)
        for step in steps:
            self.check_warm_step(step)
            for kernel in (
                "flash_fwd",
                "flash_bwd",
                "RotateBody",
                "SwiGluBody",
                "CrossEntropyBody",
            ):
                self.assertTrue(step.of("kernel", kernel), kernel)
        # Without a limit, a return to unfused operations would go unnoticed.
        self.assertLess(len(steps[-1].of("kernel")), 150)

    def test_a_warm_step_of_muon_waits_once_and_allocates_nothing(self):
        machine = self.machine()
        self.trained(machine.train_local(optimizer="muon", precision="bf16", steps=5))
        (calls,) = machine.processes()
        self.check_process(calls)
        steps = [step for step in calls.steps() if step.of("kernel", "FusedAdam")]
        for step in steps[-3:]:
            self.check_warm_step(step)
            self.assertTrue(step.of("kernel", "lerp"))

    @harness.long
    def test_the_widths_of_real_models(self):
        for shape, precision, sm in (
            (LLAMA_1B, "bf16", 80),
            (LLAMA_1B, "fp32", 90),
            (LLAMA_8B, "bf16", 90),
        ):
            with self.subTest(hidden=shape["hidden"], precision=precision, sm=sm):
                machine = self.machine(sm=sm, slow="flash")
                done = machine.train_local(
                    **shape, layers=1, precision=precision, seq_len=8192, batch=2, qk_norm="true"
                )
                self.trained(done)
                self.assertNotRegex(done.stderr, "self-test|out of memory")
                (calls,) = machine.processes()
                self.check_process(calls)
                self.check_warm_step(calls.steps()[-1])


class Islands(Case):
    def check_run(self, shard, ranks, collectives, optimizer="adamw"):
        machine = self.machine(count=ranks)
        train = {"precision": "bf16", "optimizer": {"name": optimizer}}
        cluster = self.cluster(train=train, eval=with_evaluation())
        flags = f"--ranks={ranks}", f"--island-shard={shard}"
        worker = machine.join(cluster, *flags, checkpoint={"every": "1h"})
        cluster.finish()
        self.assertEqual(len(re.findall(r"device=cuda:\d", worker.log())), ranks, worker.log())
        for calls in self.check_ranks(machine, ranks):
            steps = warm_steps(calls)
            self.assertGreaterEqual(len(steps), harness.INTERVAL)
            for step in steps:
                self.check_warm_step(step)
                self.assertEqual({call["name"] for call in step.of("collective")}, collectives)

    def test_sharded_gradients(self):
        self.check_run("gradients", 2, {"ReduceScatter", "AllReduce", "AllGather"})

    @harness.long
    def test_a_sharded_optimiser(self):
        self.check_run("optimizer", 4, {"ReduceScatter", "AllReduce", "AllGather"})

    @harness.long
    def test_muon_on_sharded_gradients(self):
        collectives = {"ReduceScatter", "AllReduce", "AllGather", "Reduce", "Broadcast"}
        self.check_run("gradients", 2, collectives, "muon")

    @harness.long
    def test_no_sharding(self):
        self.check_run("none", 2, {"AllReduce"})


if __name__ == "__main__":
    harness.main()
