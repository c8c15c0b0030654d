"""Ten families have one rank's gradients in every placement, and compile once without a break."""

import itertools
import os
import unittest
from collections.abc import Callable
from typing import Any
from unittest import mock

import mixtures_test
import step_test
import torch
import torch.distributed as dist
from torch._dynamo.utils import counters
from transformers_run import LLAMA, SHAPES

from diloco.train import loss, placement, trainer

FAMILIES = {name: SHAPES[name] for name in ("llama", "gemma3", "olmo3", "qwen3.5", "qwen3-moe")}
FAMILIES |= {"gemma2": step_test.GEMMA2, "gpt-oss": step_test.GPT_OSS}
FAMILIES |= {"biased": mixtures_test.BY_BIAS, "phi": LLAMA | {"model_type": "phi"}}
FAMILIES["gpt2"] = SHAPES["gpt2"] | {"resid_pdrop": 0, "embd_pdrop": 0, "attn_pdrop": 0}
RANKS = 4
PLACEMENTS = {1: "none", 2: "gradients", 4: "gradients"}  # The key is the number of shards.


class Case(step_test.Case):
    def setUp(self) -> None:
        super().setUp()
        self.enterContext(mock.patch.object(trainer, "has_bf16", return_value=True))
        self.enterContext(mock.patch.object(loss, "_FEW_LOGITS", 0))

    def on_ranks(self, check: Callable[[], None]) -> None:
        self.fork_ranks(RANKS, check)

    def placed(self, written: Any, shards: int, **settings: Any) -> Any:
        host = str(dist.get_rank() // shards)
        with mock.patch.object(placement.socket, "gethostname", return_value=host):
            made, model = self.site(*written, shard=PLACEMENTS[shards], **settings)
        self.assertEqual(made._placement.shards, shards)
        return made, model


class Placements(Case):
    def test_gradients_in_both_precisions(self) -> None:
        """Five sequences need two passes, and leave three ranks without rows in the second."""
        rows, cases = self.rows(5, 16), []
        for shape in FAMILIES.values():
            written = self.written("--from-scratch", shape=shape)
            alone = self.site(*written, micro_batch=1)
            cases.append((written, [self.gradients(*alone, rows, bf16=n) for n in (False, True)]))

        def check() -> None:
            for (written, wanted), shards in itertools.product(cases, PLACEMENTS):
                placed = self.placed(written, shards, micro_batch=1, recompute=shards == 2)
                for is_narrow in (True, False, True):
                    got = self.gradients(*placed, rows, bf16=is_narrow)
                    case = f"{placed[1].config.model_type}, {shards} shards, bf16 {is_narrow}"
                    self.assert_same(got, wanted[is_narrow], 1e-2 if is_narrow else 1e-4, case)

        self.on_ranks(check)

    def test_muon_and_validation_leave_the_same_masters(self) -> None:
        written = self.written("--from-scratch", shape=SHAPES["qwen3-moe"])

        def train(made: Any, model: Any) -> Any:
            for number in (1, 2):
                reply = self.step(made, number=number, lr=1e-3, coupled_head=True)
                validation = self.step(made, "evaluate", bf16=True)["loss_sum"]
            masters = {
                n: getattr(p, "full_tensor", p.detach)() for n, p in model.named_parameters()
            }
            return masters, torch.tensor([reply["grad_norm"], validation])

        wanted = train(*self.site(*written, orthogonalizes=True))

        def check() -> None:
            for shards in PLACEMENTS:
                got = train(*self.placed(written, shards, orthogonalizes=True))
                torch.testing.assert_close(got, wanted, rtol=1e-3, atol=2e-5)

        self.on_ranks(check)

    def test_routers_and_time_constants_are_gathered_in_fp32(self) -> None:
        mixture = self.written("--from-scratch", shape=SHAPES["qwen3-moe"])
        hybrid = self.written("--from-scratch", shape=SHAPES["qwen3.5"])

        def wide_names(written: Any, shards: int) -> set[str]:
            (made, model), names = self.placed(written, shards), set()
            model.model.layers[0].register_forward_pre_hook(
                lambda block, _: names.update(
                    name for name, each in block.named_parameters() if each.dtype == torch.float32
                )
            )
            self.step(made, bf16=True)
            return names

        def check() -> None:
            for shards in (1, 4):
                self.assertEqual(wide_names(mixture, shards), {"mlp.gate.weight"})
                constants = {"linear_attn.A_log", "linear_attn.dt_bias"}
                self.assertEqual(wide_names(hybrid, shards), constants)

        self.on_ranks(check)

    def test_a_replica_repeats_its_passes_after_it_has_sent_gradients(self) -> None:
        written, rows = self.written("--from-scratch", shape=LLAMA), self.rows(8, 16)
        wanted = self.gradients(*self.site(*written), rows)

        def check() -> None:
            made, model = self.placed(written, 1)
            sent: list[int] = []

            def fail(*_: object) -> None:
                sent.append(len(made._weights._sent))
                if dist.get_rank() == 1 and len(sent) == 1:
                    raise RuntimeError("CUDA error: CUBLAS_STATUS_ALLOC_FAILED")

            model.model.layers[0].mlp.register_full_backward_hook(fail)
            for _ in range(2):
                self.assert_same(self.gradients(made, model, rows), wanted)
            self.assertGreater(sent[0], 9)  # These are the head's and those of the last block.

        self.on_ranks(check)


class Compiling(Case):
    def test_each_kind_of_block_compiles_once(self) -> None:
        rows, chosen = self.rows(2, 16), os.environ.get("FAMILIES")
        for family in chosen.split(",") if chosen else FAMILIES:
            with self.subTest(family):
                shape = FAMILIES[family]
                written = self.written("--from-scratch", shape=shape)
                wanted = self.gradients(*self.site(*written), rows, bf16=True)
                torch.compiler.reset()
                counters.clear()
                with mock.patch.object(trainer, "backend_for", return_value="aot_eager"):
                    made, model = self.site(*written, recompute=family in ("llama", "biased"))
                with self.assertNoLogs("diloco", "WARNING"):
                    self.gradients(made, model, rows, bf16=True, tokens=7)
                    with torch.compiler.set_stance("fail_on_recompile"):
                        got = self.gradients(made, model, rows, bf16=True)
                self.assert_same(got, wanted, tolerance=0.02)
                kinds = set(getattr(model.config, "layer_types", None) or [""])
                # The loss has a graph too.
                self.assertLessEqual(counters["stats"]["unique_graphs"], len(kinds) + 1)

    def test_shards_compile_once(self) -> None:
        written = self.written("--from-scratch", shape=SHAPES["qwen3-moe"])
        rows = self.rows(RANKS, 16)
        wanted = self.gradients(*self.site(*written, micro_batch=1), rows, bf16=True)
        self.enterContext(mock.patch.object(trainer, "backend_for", return_value="aot_eager"))

        def check() -> None:
            torch.compiler.reset()
            counters.clear()
            placed = self.placed(written, RANKS, recompute=True)
            for _ in range(2):
                self.assert_same(self.gradients(*placed, rows, bf16=True), wanted, tolerance=0.02)
            self.assertEqual(counters["stats"]["unique_graphs"], 2)

        self.on_ranks(check)


if __name__ == "__main__":
    unittest.main()
