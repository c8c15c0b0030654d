"""What makes a step of the trainer transformers fast and small leaves its results alone."""

import json
import unittest
from typing import Any
from unittest import mock

import torch
import train_test
from transformers.models.gemma2 import modeling_gemma2 as gemma2
from transformers_run import LLAMA, SHAPES

from diloco._base import faults
from diloco.train import attention, loss, memory, norms, on_disk, site, trainer, utilisation

GPT_OSS = LLAMA | {"model_type": "gpt_oss", "num_local_experts": 4, "num_experts_per_tok": 2}
GEMMA2 = LLAMA | {"model_type": "gemma2", "final_logit_softcapping": 0.5, "sliding_window": 8}


class Case(train_test.TrainerCase):
    def gradients(self, made: Any, model: Any, rows: torch.Tensor, **change: Any) -> Any:
        """Returns a step's loss and its whole gradients."""
        found = {}

        def note(*_: object) -> None:
            for name, parameter in model.named_parameters():
                whole = getattr(parameter.grad, "full_tensor", parameter.grad.clone)
                found[name] = whole()

        request = {"op": "train", "shape": rows.shape, "bf16": False, "z_loss": 0, "position": 0}
        request |= {"tokens": int((rows[1] >= 0).sum())}
        request["step"] = train_test.ADAMW | {"number": 1, "lr": 0, "coupled_head": False}
        with mock.patch.object(made._optimizer, "step", note):
            reply = made.run(request | change, bytearray(rows.int().numpy().tobytes()))
        return reply["loss_sum"] / request["tokens"], found

    def rows(self, sequences: int, length: int) -> torch.Tensor:
        generator = torch.Generator().manual_seed(0)
        rows = torch.randint(256, (2, sequences, length), generator=generator)
        rows[1, 0, 3:9] = -1
        return rows

    def assert_same(self, got: Any, wanted: Any, tolerance: float = 1e-4, case: str = "") -> None:
        self.assertAlmostEqual(got[0] / wanted[0], 1, delta=tolerance / 10, msg=case)
        floor = 1e-2 * torch.nn.utils.get_total_norm(wanted[1].values())
        for name, gradient in wanted[1].items():
            error = (got[1][name] - gradient).norm() / (gradient.norm() + floor)
            self.assertLess(error, tolerance, f"{name} {case}")


class Loss(Case):
    def test_chunks_give_the_gradients_of_whole_logits(self) -> None:
        self.enterContext(mock.patch.object(loss, "_FEW_LOGITS", 0))
        rows = self.rows(3, 15)
        for shape, is_chunked in (
            (GEMMA2, True),
            (LLAMA | {"model_type": "cohere", "logit_scale": 3.0}, True),
            (LLAMA | {"model_type": "granite", "logits_scaling": 0.25}, True),
            (LLAMA | {"model_type": "phi"}, True),  # Its head has a bias.
            (LLAMA, False),
        ):
            with self.subTest(shape["model_type"]):
                made, model = self.trainer(shape)
                if not is_chunked:
                    model.lm_head.register_forward_hook(lambda *call: call[2].roll(1, -1))
                with mock.patch.object(loss, "_score", wraps=loss._score) as score:
                    got = self.gradients(made, model, rows, z_loss=0.1)
                self.assertEqual(score.call_count, 8 if is_chunked else 0)
                logits = model(rows[0], use_cache=False).logits
                plain = torch.nn.functional.cross_entropy(logits.mT, rows[1], ignore_index=-1)
                (plain + 0.1 * logits.logsumexp(-1)[rows[1] >= 0].square().mean()).backward()
                wanted = {name: each.grad for name, each in model.named_parameters()}
                self.assert_same(got, (plain.item(), wanted))


class Attention(Case):
    def test_chunks_of_queries_keep_no_scores_and_change_nothing(self) -> None:
        description, weights = self.written("--from-scratch", shape=GPT_OSS)
        self.assertLessEqual(description["score_bytes"], 8)  # Only the two masks are kept.
        made, model = self.site(description, weights)
        chunked = self.gradients(made, model, self.rows(1, 300))
        with mock.patch.object(attention, "_MIN_QUERIES", 300):
            self.assert_same(chunked, self.gradients(made, model, self.rows(1, 300)))

    def test_scores_that_a_family_keeps_are_in_the_estimate(self) -> None:
        shape = {"model_type": "bloom", "vocab_size": 256, "hidden_size": 32, "n_head": 8}
        description, _ = self.written("--from-scratch", shape=shape)
        estimate = memory.Estimate(site.build_model(description, None), description)
        self.assertGreater(estimate.sequence(4096, 0, True), 2 * 8 * 4096**2 * 4)

    def test_a_pass_continues_if_flex_attention_fails(self) -> None:
        """A CPU has no backward pass for it."""
        self.enterContext(torch.compiler.set_stance("force_eager"))
        made, model = self.trainer(GEMMA2)
        rows = torch.cat([self.rows(2, 24), (torch.arange(24) % 14).expand(1, 2, 24)])
        wanted = self.gradients(made, model, rows)
        made._attention = attention.Attention(model, can_compile=True)
        with self.assertLogs("diloco", "WARNING") as logs:
            for implementation in ("flex_attention", "eager"):
                self.assert_same(self.gradients(made, model, rows), wanted)
                self.assertEqual(model.config._attn_implementation, implementation)
        self.assertEqual(len(logs.output), 1)

    def test_a_pass_continues_if_the_mask_of_flex_attention_does_not_compile(self) -> None:
        made, model = self.trainer(GEMMA2)
        wanted = self.gradients(made, model, self.rows(2, 24))
        made._attention = attention.Attention(model, can_compile=True)
        failing = mock.Mock(side_effect=RuntimeError("no C compiler"))
        with mock.patch("torch.compile", return_value=failing), self.assertLogs("diloco") as logs:
            self.assert_same(self.gradients(made, model, self.rows(2, 24)), wanted)
        self.assertRegex(logs.output[0], "masked blocks.*no C compiler")

    def test_a_layer_is_recomputed_with_flex_attention_after_a_later_one_has_failed(self) -> None:
        self.enterContext(torch.compiler.set_stance("force_eager"))
        made, model = self.trainer(GEMMA2, recompute=True)
        wanted = self.gradients(made, model, self.rows(2, 24))
        made._attention = attention.Attention(model, can_compile=True)

        def flex(module: Any, *inputs: Any, **named: Any) -> Any:
            """Keeps other tensors for the backward pass than the family's own attention does."""
            if module.layer_idx:
                raise RuntimeError("out of resource: shared memory")
            is_seen = attention.create_mask(inputs[3].mask_mod, 1, 1, 24, 24, "cpu")
            own = gemma2.eager_attention_forward(module, *inputs[:3], is_seen.log(), **named)
            return own[0].exp().log(), None

        made._attention._flex = flex
        with self.assertLogs("diloco", "WARNING"):
            self.assert_same(self.gradients(made, model, self.rows(2, 24)), wanted)


class Step(Case):
    def test_a_model_that_does_not_compile_trains_after_one_line(self) -> None:
        written = self.written("--from-scratch", shape=LLAMA)
        wanted = self.gradients(*self.site(*written), self.rows(2, 8))
        self.enterContext(mock.patch.object(trainer, "backend_for", return_value="inductor"))
        failing = mock.Mock(side_effect=RuntimeError("no C compiler\nmore"))
        self.enterContext(mock.patch("torch.compile", return_value=failing))
        made, model = self.site(*written, recompute=True)
        with self.assertLogs("diloco", "WARNING") as logs:
            for _ in range(2):
                self.assert_same(self.gradients(made, model, self.rows(2, 8)), wanted)
        self.assertRegex("\n".join(logs.output), r"\A.*without compiling.*no C compiler\Z")

    def test_a_compiled_part_in_fp32_has_gradients_in_fp32(self) -> None:
        def route(weight: torch.Tensor) -> torch.Tensor:
            with torch.autocast("cpu", enabled=False):
                return weight @ weight

        weight = torch.randn(8, 8, requires_grad=True)
        with torch.autocast("cpu", torch.bfloat16):
            compiled = trainer.Compiler("aot_eager").call("router", route, weight)
        got, wanted = (torch.autograd.grad(y.sum(), weight) for y in (compiled, route(weight)))
        torch.testing.assert_close(got, wanted)

    def test_only_as_many_blocks_as_necessary_are_recomputed(self) -> None:
        description, _ = self.written("--from-scratch", shape=LLAMA | {"num_hidden_layers": 8})
        estimate = memory.Estimate(site.build_model(description, None), description)
        for blocks in (0, 3, 8):
            needed = estimate.state(1, True) + estimate.sequence(512, blocks, True)
            place = train_test.placement.Placement(train_test.CPU, needed, 1, estimate)
            chosen = trainer.MicroBatch(train_test.machine(), place, train_test.Ranks(), 512, True)
            self.assertEqual((chosen.sequences, chosen.recomputed), (1, blocks))

    def test_only_plain_norms_are_fused(self) -> None:
        for shape, count in ((LLAMA, 5), (GEMMA2, 0)):  # Gemma adds 1 to its weights.
            _, model = self.trainer(shape)
            found, x = norms.fused_forwards(model), torch.randn(3, 32)
            self.assertEqual(len(found), count)
            for norm, forward in found.items():
                torch.testing.assert_close(forward(x), norm(x))

    def test_flops_follow_windows_and_documents(self) -> None:
        model = site.build_model({"config": json.dumps(SHAPES["olmo3"])}, None)
        counter = utilisation.FlopCounter(model, model.num_parameters())
        products = 6 * 12 * (model.num_parameters() - 256 * 32)
        rows = torch.stack([torch.arange(12) % 6] * 3)[:, None]
        self.assertEqual(counter.count(rows[:2]), products + 6 * 2 * 32 * (78 + 36 + 4 * 8))
        self.assertEqual(counter.count(rows), products + 6 * 2 * 32 * 4 * 21)
        self.assertGreater(self.step(self.trainer(LLAMA)[0])["seconds_at_peak"], 0)

    def test_errors_are_told_apart_by_their_text(self) -> None:
        for text, is_memory, is_temporary in (
            ("CUDA error: CUBLAS_STATUS_ALLOC_FAILED when calling cublasCreate", True, True),
            ("CUDA error: out of memory", True, True),
            ("cuDNN error: CUDNN_STATUS_INTERNAL_ERROR_DEVICE_ALLOCATION_FAILED", True, True),
            ("NCCL Error 1: unhandled cuda error: out of memory", False, True),
            ("CUDA error: uncorrectable ECC error encountered", False, True),
            ("CUDA error: device-side assert triggered", False, False),
            ("mat1 and mat2 shapes cannot be multiplied", False, False),
        ):
            error = RuntimeError(text)
            found = (faults.needs_smaller_pass(error), faults.is_temporary(error))
            self.assertEqual(found, (is_memory, is_temporary), text)


class InitialFile(Case):
    def test_weights_on_disk_are_those_in_memory(self) -> None:
        shape = SHAPES["qwen3-moe"] | {"tie_word_embeddings": True}
        wanted = self.written("--from-scratch", shape=shape)
        self.enterContext(mock.patch.multiple(on_disk, _MIN_BYTES=1, _MIN_MAPPING_BYTES=1 << 14))
        description, weights = self.written("--from-scratch")
        self.assertEqual(description, wanted[0])
        torch.testing.assert_close(weights, wanted[1], rtol=0, atol=0)
        model = train_test.architecture.build(site.build_model(description, None).config, False)
        model.save_pretrained(self.source)
        for name, values in self.written()[1].items():
            self.assertTrue(values.equal(model.state_dict()[name]), name)

    def test_a_million_layers_are_refused(self) -> None:
        code, printed = self.init("--from-scratch", shape=SHAPES["gpt2"] | {"n_layer": 10**6})
        self.assertEqual(code, 2)
        self.assertIn("n_layer is 1000000; expected at most 1024", printed)


if __name__ == "__main__":
    unittest.main()
