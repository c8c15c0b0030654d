"""Muon as the inner optimiser, against PyTorch's and in whole runs."""

import json
import tempfile
import unittest
from pathlib import Path
from unittest import mock

import harness
import torch
from safetensors.torch import load_file
from transformers import LlamaConfig, LlamaForCausalLM

STEPS, BATCH, LENGTH = 20, 4, 32
LR, DECAY, CLIP = 0.004, 0.1, 1.0
MUON = {"train": {"optimizer": {"name": "muon"}}}


def reference(directory, batch):
    model = LlamaForCausalLM.from_pretrained(directory)
    named = dict(model.named_parameters())
    hidden = [value for name, value in named.items() if "_proj." in name]
    rest = [value for name, value in named.items() if "_proj." not in name]
    groups = [{"params": [value], "weight_decay": DECAY * (value.ndim > 1)} for value in rest]
    optimizers = (
        torch.optim.Muon(hidden, LR, DECAY, momentum=0.9, adjust_lr_fn="match_rms_adamw"),
        torch.optim.AdamW(groups, LR, (0.9, 0.95)),
    )
    for _ in range(STEPS):
        model.zero_grad()
        logits = model(batch[:, :-1]).logits
        torch.nn.functional.cross_entropy(logits.flatten(0, 1), batch[:, 1:].flatten()).backward()
        torch.nn.utils.clip_grad_norm_(model.parameters(), CLIP)
        for optimizer in optimizers:
            optimizer.step()
    return {name: value.detach() for name, value in named.items()}


def distance(one, other):
    return torch.cat([(one[name] - other[name]).flatten() for name in one]).norm().item()


class Reference(unittest.TestCase):
    def test_twenty_steps_match_pytorch(self):
        work = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="diloco-e2e-")))
        torch.manual_seed(0)
        shape = {"hidden_size": 48, "intermediate_size": 100, "num_hidden_layers": 2}
        heads = {"num_attention_heads": 4, "num_key_value_heads": 2}
        LlamaForCausalLM(LlamaConfig(vocab_size=200, **shape, **heads)).save_pretrained(work / "in")
        # The shard is one batch long, so the order of the sequences does not matter.
        ids = torch.randint(3, 200, (BATCH * LENGTH + 1,))
        (work / "ids.bin").write_bytes(ids.numpy().astype("<u2").tobytes())
        batch = ids.unfold(0, LENGTH + 1, LENGTH)

        usual = reference(work / "in", batch)
        with mock.patch.object(torch, "bfloat16", torch.float32):  # Muon then iterates in fp32.
            exact = reference(work / "in", batch)
        flags = (
            f"--optimizer=muon --init-from={work}/in --data={work}/ids.bin --out={work}/out "
            f"--steps={STEPS} --batch={BATCH} --seq-len={LENGTH} --lr={LR} --clip={CLIP} "
            f"--weight-decay={DECAY} --schedule=constant --warmup-steps=0 --device=cpu"
        )
        done = harness.run([harness.WORKER, "train-local", *flags.split()])
        self.assertEqual(done.returncode, 0, done.stderr)
        ours = load_file(work / "out/model.safetensors")
        print(f"from fp32 {distance(exact, ours):.2g}, and bf16 is {distance(exact, usual):.2g}")
        self.assertLess(distance(exact, ours), 0.01 * distance(exact, usual))


class Runs(unittest.TestCase):
    def digest(self, change):
        with harness.Cluster(rounds=3, change=change) as cluster:
            cluster.start_all()
            return cluster.finish()

    def test_workers_take_the_optimiser_from_the_run_file(self):
        self.assertNotEqual(self.digest(MUON), self.digest({}))

    def test_a_run_cannot_change_its_optimiser(self):
        with harness.Cluster(change=MUON) as cluster:
            cluster.start_coordinator()
            cluster.coordinator.terminate()
            cluster.settings["train"]["optimizer"]["name"] = "adamw"
            refused = cluster.start_coordinator(flags=["--accept"], ready=False)
            self.assertNotEqual(refused.wait(), 0)
            self.assertIn("train.optimizer.name", refused.log())

    def test_plan_counts_less_memory_and_more_operations(self):
        model = {"layers": 2, "hidden": 64, "heads": 4, "kv_heads": 4, "ffn": 256}

        def plan(change):
            with harness.Cluster(change=harness.merged(change, {"model": model})) as cluster:
                done = harness.run([harness.CTL, "plan", cluster.write_run_file(), "--json"])
                self.assertEqual(done.returncode, 0, done.stderr)
                return json.loads(done.stdout)

        muon, adamw = plan(MUON), plan({})
        # Each of the two blocks has four square matrices and three of 64 x 256.
        hidden = 2 * (4 * 64 * 64 + 3 * 64 * 256)
        self.assertEqual(adamw["device_bytes"] - muon["device_bytes"], 4 * hidden)
        flops = 5 * (4 * 64 * hidden + 14 * 2 * 64**3)
        self.assertEqual(muon["optimizer"]["flops_per_step"], flops)
        self.assertEqual(adamw["optimizer"]["flops_per_step"], 0)


if __name__ == "__main__":
    harness.main()
