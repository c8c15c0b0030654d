"""The trainer transformers balances mixtures, and judges a model by a trial step."""

import json
from typing import Any
from unittest import mock

import families_test
import torch
import train_test
import transformers
from torch.distributed.tensor import DTensor
from transformers_run import LLAMA, SHAPES

from diloco.train import find_routers, routers, trainer

SIZES = {key: value for key, value in LLAMA.items() if key != "head_dim"}
EXPERTS = {"n_routed_experts": 8, "num_experts_per_tok": 2, "moe_intermediate_size": 16}
BY_LOSS = SHAPES["qwen3-moe"] | {"router_aux_loss_coef": 5.0}
BY_BIAS = LLAMA | EXPERTS | {"model_type": "glm4_moe", "first_k_dense_replace": 0}
BIAS_AS_PARAMETER = LLAMA | EXPERTS | {"model_type": "afmoe", "num_experts": 8}
BIAS_AS_PARAMETER |= {"num_dense_layers": 1}
HASHED = LLAMA | EXPERTS | {"model_type": "deepseek_v4", "mlp_layer_types": ["hash_moe", "moe"]}
HASHED |= {"o_groups": 2, "q_lora_rank": 8, "o_lora_rank": 8}
INDEXED = SIZES | {"model_type": "glm_moe_dsa", "num_key_value_heads": 2, "index_topk": 2048}
INDEXED |= {"first_k_dense_replace": 2, "q_lora_rank": 16, "kv_lora_rank": 16, "v_head_dim": 16}
INDEXED |= {"qk_rope_head_dim": 8, "qk_nope_head_dim": 8, "index_n_heads": 2, "index_head_dim": 16}


def biases(model: Any) -> torch.Tensor:
    return torch.stack([each for name, each in model.named_buffers() if name.endswith("_bias")])


class Case(train_test.TrainerCase):
    def pretrained(self, shape: dict[str, Any]) -> Any:
        config = transformers.AutoConfig.for_model(**shape)
        model = transformers.AutoModelForCausalLM.from_config(config, dtype=torch.bfloat16)
        model.save_pretrained(self.source)
        return model

    def on_two_shards(self, written: Any, check: Any) -> None:
        """Calls `check` with the trainer and the model on each rank of FSDP2."""
        settings = {"shard": "gradients", "micro_batch": 2, "recompute": True}
        self.fork_ranks(2, lambda: check(*self.site(*written, **settings)))


class Balancing(Case):
    def test_each_layer_and_sequence_has_its_own_loss_which_is_not_reported(self) -> None:
        made, model = self.trainer(BY_LOSS)
        reply = self.step(made)
        output = model(self.inputs, output_router_logits=True)
        loss = torch.nn.functional.cross_entropy(output.logits.mT, self.targets, ignore_index=-1)
        of_library = transformers.models.qwen3_moe.modeling_qwen3_moe.load_balancing_loss_func
        sequences = [each for layer in output.router_logits for each in layer.chunk(6)]
        auxiliary = torch.stack([of_library((each,), 5, 2) for each in sequences]).mean()
        (loss + 5 * auxiliary).backward()
        norm = torch.nn.utils.get_total_norm([each.grad for each in model.parameters()])
        self.assertAlmostEqual(reply["loss_sum"] / 83, loss.item(), places=5)
        self.assertAlmostEqual(reply["grad_norm"] / norm.item(), 1, places=5)

    def test_a_bias_follows_the_counts_of_training_alone(self) -> None:
        made, model = self.trainer(BY_BIAS)
        chosen: list[torch.Tensor] = []
        model.model.layers[0].mlp.gate.register_forward_hook(
            lambda *seen: chosen.append(seen[2][2])
        )
        self.step(made, "evaluate")
        self.step(made, lr=0)  # A site times its steps in this way.
        self.assertFalse(biases(model).any())
        self.assertGreater(self.step(made, lr=1e-3)["expert_load"], 1)
        counts = chosen[-1].flatten().bincount(minlength=8)
        wanted = 1e-3 * torch.sign(counts.float().mean() - counts)
        torch.testing.assert_close(biases(model)[0], wanted - wanted.mean(), rtol=0, atol=0)
        model.lm_head.register_forward_hook(lambda *hooked: hooked[2] * float("inf"))
        self.step(made, lr=1e-3)
        torch.testing.assert_close(biases(model)[0], wanted - wanted.mean(), rtol=0, atol=0)

    def test_a_new_bias_keeps_up_with_a_high_learning_rate(self) -> None:
        for lr, rate in ((1e-4, 1e-3), (1e-2, 1e-2)):
            made, model = self.trainer(BY_BIAS)
            self.step(made, lr=lr)
            first = biases(model)[0]
            self.assertAlmostEqual(float(first.max() - first.min()), 2 * rate)

    def test_retries_recomputation_and_shards_change_nothing(self) -> None:
        written = self.written("--from-scratch", shape=BY_BIAS)
        for router in written[0]["routers"].values():
            router["loss_weight"] = 5.0
        made, whole = self.site(*written)
        wanted = self.step(made, lr=1e-3)

        def check(made: Any, model: Any) -> None:
            reply = self.step(made, lr=1e-3)
            self.assertEqual(reply["expert_load"], wanted["expert_load"])
            self.assertAlmostEqual(reply["grad_norm"] / wanted["grad_norm"], 1, places=4)
            self.assertTrue(biases(model).equal(biases(whole)))

        self.on_two_shards(written, check)
        made, model = self.site(*written)

        def fail(_gradient: torch.Tensor) -> None:
            if not made._blocks.recomputed:
                raise torch.OutOfMemoryError

        model.lm_head.weight.register_hook(fail)
        with self.assertLogs("diloco"):
            check(made, model)

    def test_a_router_computes_in_fp32_under_autocast(self) -> None:
        self.enterContext(mock.patch.object(trainer, "has_bf16", return_value=True))
        made, model = self.trainer(BY_BIAS, recompute=True)
        seen: set[torch.dtype] = set()
        model.model.layers[0].mlp.gate.register_forward_hook(lambda *got: seen.add(got[2][0].dtype))
        for op in ("train", "evaluate"):
            self.step(made, op, bf16=True)
        self.assertEqual(seen, {torch.float32})

    def test_a_pretrained_bias_is_a_buffer_in_fp32_that_moves_slowly(self) -> None:
        self.pretrained(BIAS_AS_PARAMETER)
        description, weights = self.written()
        (router,) = description["routers"].values()
        self.assertEqual(
            (weights[router["bias"]].dtype, router["bias_rate"]), (torch.float32, 1e-4)
        )
        self.assertIn(router["bias"], dict(self.site(description, weights)[1].named_buffers()))

    def test_a_lasting_collapse_is_reported(self) -> None:
        self.enterContext(mock.patch.object(routers, "_COLLAPSED_STEPS", 2))
        made, model = self.trainer(BY_BIAS)
        model.model.layers[1].mlp.gate.e_score_correction_bias[:2] = 9
        replies = [self.step(made) for _ in range(2)]
        self.assertEqual([each["collapsed_layers"] for each in replies], [0, 1])
        self.assertAlmostEqual(replies[1]["expert_load"], 4, places=5)


class Trial(Case):
    def test_a_new_table_spreads_the_tokens_and_reaches_the_site(self) -> None:
        table = self.trainer(HASHED)[1].model.layers[0].mlp.gate.tid2eid
        self.assertEqual(table.flatten().bincount().tolist(), [64] * 8)
        self.assertTrue((table[:, 0] != table[:, 1]).all())

    def test_a_pretrained_table_reaches_the_site(self) -> None:
        model = self.pretrained(HASHED)
        table = model.model.layers[0].mlp.gate.tid2eid.random_(8)
        model.save_pretrained(self.source)
        self.assertTrue(self.site(*self.written())[1].model.layers[0].mlp.gate.tid2eid.equal(table))

    def test_a_new_indexer_is_refused(self) -> None:
        code, printed = self.init("--from-scratch", shape=INDEXED)
        self.assertEqual(code, 2)
        self.assertRegex(printed.splitlines()[-1], r"indexer.*would keep random values")

    def test_a_pretrained_indexer_is_neither_sent_nor_decayed(self) -> None:
        self.enterContext(mock.patch("diloco._export.initial._ATTACHMENT_BYTES", 512))
        saved = self.pretrained(INDEXED).state_dict()
        description, weights = written = self.written()
        self.assertEqual(description["frozen"], sorted(n for n in saved if "indexer" in n))
        self.assertFalse(weights.keys() & description["frozen"])

        def check(made: Any, model: Any) -> None:
            self.step(made, lr=0.1)
            for name in description["frozen"]:
                own = model.get_parameter(name)
                own = own.full_tensor() if isinstance(own, DTensor) else own
                self.assertTrue(own.equal(saved[name].float()), name)

        check(*self.site(*written))
        self.on_two_shards(written, check)

    def test_a_weight_that_the_run_raises_is_named(self) -> None:
        for stated, flags, wanted in (
            (0.0, (), "coef of 0 .* uses 0.001. .* set router_aux_loss_coef .* above 0[.]"),
            (1e-9, (), ""),
            (1e-9, ("--from-scratch",), "coef of 1e-09 .* above 0.0"),
        ):
            self.pretrained(BY_LOSS | {"router_aux_loss_coef": stated})
            _, printed = self.init(*flags)
            self.assertRegex(printed, wanted or "balances the experts")
            self.assertEqual("router_aux_loss_coef" in printed, bool(wanted))

    def test_a_router_without_scores_is_named(self) -> None:
        self.enterContext(mock.patch.object(find_routers, "read_choice", side_effect=IndexError))
        self.pretrained(BY_BIAS)
        for flags, wanted in (((), 0), (("--from-scratch",), 2)):
            code, printed = self.init(*flags)
            self.assertEqual(code, wanted, printed)
            self.assertIn("layers.*.mlp.gate returns no score", printed)

    def test_a_tokenizer_resizes_every_table_of_tokens(self) -> None:
        shape = LLAMA | {"model_type": "gemma4_text", "global_head_dim": 16}
        shape |= {"vocab_size_per_layer_input": 5000, "hidden_size_per_layer_input": 16}
        flags = ("--from-scratch", "--tokenizer=other", "--tokenizer-size=99")
        description, weights = self.written(*flags, shape=shape)
        self.assertEqual([len(v) for k, v in weights.items() if "embed_tokens" in k], [99, 99])
        self.assertEqual(json.loads(description["config"])["vocab_size_per_layer_input"], 99)

    def test_a_tokenizer_resizes_a_head_that_has_its_own_size(self) -> None:
        flags = ("--from-scratch", "--tokenizer=other", "--tokenizer-size=99")
        _, weights = self.written(*flags, shape=families_test.shape_of("inkling2_text"))
        self.assertEqual(len(weights["lm_head.weight"]), 99)
