"""The trainer transformers with its model on the GPUs."""

import json
import re
import sys
import tempfile
from pathlib import Path

from support import Case, harness
from transformers_run import SHAPES, TransformersRun

STEPS = str(Path(__file__).with_name("transformers_steps.py"))
NCCL_FLOAT32, NCCL_BFLOAT16 = "7", "9"
# 38 M parameters, whose state takes 0.7 GB.
WIDE = SHAPES["gemma3"] | {"hidden_size": 1024, "intermediate_size": 6144}


class Transformers(Case):
    def train(self, shape, *flags, **driver):
        """Trains in bf16 with Muon. The driver's losses mean nothing, so nothing is validated."""
        machine = self.machine(**driver)
        run = self.enterContext(TransformersRun(shape))
        run.init("--tokens=2k", "--workers=1", "--seq-len=32", "--batch-tokens=128")
        run.edit("{train: {precision: bf16}, eval: {every: never}, sync: {interval: 8}}")
        run.start_coordinator()
        site = run.start_site(0, *flags, env=machine.env)
        run.finish()
        return machine, site.log()

    def test_one_gpu(self):
        machine, log = self.train(SHAPES["gemma3"])
        (calls,) = machine.processes()
        self.check_process(calls)
        self.assertTrue(calls.of("product"))
        self.assertIn(" on cuda:0", log)

    def test_nccl_uses_the_trainers_gpus_when_those_are_not_the_first(self):
        machine, _ = self.train(SHAPES["gemma3"], "--device=cuda:1", "--ranks=2", count=3)
        ranks = sorted(machine.processes(), key=lambda calls: calls.of("group")[0]["rank"])
        for device, calls in zip((1, 2), ranks, strict=True):
            self.check_process(calls, device)

    @harness.long
    def test_all_gpus_train_and_shard_only_if_they_must(self):
        for gigabytes, mode, collective in (
            (8, "replicas", "Broadcast"),
            (0.7, "shards", "ReduceScatter"),
        ):
            with self.subTest(mode):
                machine, log = self.train(WIDE, count=2, gb=gigabytes)
                self.assertEqual(re.findall(r"as 2 (\w+)", log), [mode])
                for calls in self.check_ranks(machine, 2):
                    self.assertTrue(calls.of("collective", collective))

    @harness.long
    def test_the_shape_of_llama_8b_fits_eight_gpus_as_estimated(self) -> None:
        machine = self.machine(count=8, gb=80)
        home = Path(self.enterContext(tempfile.TemporaryDirectory()))
        done = harness.run([sys.executable, STEPS, home], 1200, env=machine.env)
        self.assertEqual(done.returncode, 0, done.stderr)
        for rank, calls in enumerate(self.check_ranks(machine, 8)):
            report = json.loads((home / f"rank-{rank}.json").read_text())
            self.assertEqual(report["set_up"], "8 shards, micro_batch 2")
            self.assertAlmostEqual(report["estimate"] / report["peak"], 1, delta=0.15)
            self.check_products(calls)
            self.assertTrue(calls.of("kernel", "flash_fwd"))
            self.assertTrue(calls.of("kernel", "FusedAdam"))
            for name, kind in (("AllGather", NCCL_BFLOAT16), ("ReduceScatter", NCCL_FLOAT32)):
                self.assertEqual({call["type"] for call in calls.of("collective", name)}, {kind})


if __name__ == "__main__":
    harness.main()
