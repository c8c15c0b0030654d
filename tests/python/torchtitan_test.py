"""torchtitan's own Trainer on Gloo ranks, with the packages of `tests/setup --frameworks`.

torchtitan needs a GPU, so `use_cpu` replaces its device module, two kernels and two collectives.
"""

import dataclasses
import re
import sys
import types
import unittest
from collections.abc import Iterator
from itertools import islice
from typing import Any
from unittest import mock

import torch
import torchtitan.tools.utils
from support import INTERVAL, Run, diloco
from torch.distributed.fsdp import FSDPModule
from two_layouts import (
    ADAM,
    ROUNDS,
    ROWS,
    VOCABULARY,
    Site,
    assert_equal,
    batches,
    job,
    may_end_early,
    new_run,
    options,
    plain_diloco,
    run_example,
    train_with_restart,
)

# These GPU kernels are for kinds of attention that the tested models do not have.
sys.modules["torchtitan.models.common.attn_gym"] = mock.MagicMock()
torchtitan.tools.utils.device_type = "cpu"
torchtitan.tools.utils.device_module = types.SimpleNamespace(
    **dict.fromkeys(
        ("set_device", "reset_peak_memory_stats", "empty_cache", "synchronize"), lambda *_: None
    ),
    device_count=lambda: 1,
    current_device=lambda: 0,
    get_device_name=lambda _: "H100",
    get_device_properties=lambda _: types.SimpleNamespace(total_memory=1 << 30),
    memory_stats=lambda _: {},
)

from torchtitan.components.checkpointer import CheckpointManager  # noqa: E402
from torchtitan.components.data.dataset import SingleDatasetConfig  # noqa: E402
from torchtitan.components.data.loader import BaseDataLoader, GrainDataLoader  # noqa: E402
from torchtitan.components.data.packing import ConcatThenSplitPackingConfig  # noqa: E402
from torchtitan.components.data.text_datasets import TextProcessor  # noqa: E402
from torchtitan.components.data.types import TokenizedTrainingMicrobatch  # noqa: E402
from torchtitan.components.loss import CrossEntropyLoss  # noqa: E402
from torchtitan.components.optim import LRSchedulersContainer, Optim  # noqa: E402
from torchtitan.components.optim.optimizer import AdamW, OptimizersContainer  # noqa: E402
from torchtitan.config.configs import DebugConfig, PrecisionConfig, TrainingConfig  # noqa: E402
from torchtitan.config.parallelism import ParallelismConfig  # noqa: E402
from torchtitan.models.common import CosSinRoPE  # noqa: E402
from torchtitan.models.common.attention.attention import VarlenInnerAttention  # noqa: E402
from torchtitan.models.common.moe import moe as titan_moe  # noqa: E402
from torchtitan.models.llama3 import flavors as llama  # noqa: E402
from torchtitan.models.qwen3 import flavors as qwen  # noqa: E402
from torchtitan.trainer import Trainer  # noqa: E402

import diloco.torchtitan  # noqa: E402, F811
from diloco.train.routers import bias_change  # noqa: E402

CASE = unittest.TestCase()
TOKENS, LENGTH, WIDTH, STEPS = 18, 8, 8, ROUNDS * INTERVAL


def use_cpu() -> None:
    def attend(self: Any, q_THK: Any, k_THK: Any, v_THV: Any, *, scale: Any, **_: Any) -> Any:
        heads = (each.unflatten(0, (-1, LENGTH)).transpose(1, 2) for each in (q_THK, k_THK, v_THV))
        attention = torch.nn.functional.scaled_dot_product_attention
        return attention(*heads, is_causal=True, scale=scale).transpose(1, 2).flatten(0, 1)

    def grouped(rows: torch.Tensor, matrices: torch.Tensor, offs: torch.Tensor) -> torch.Tensor:
        groups = rows.tensor_split(offs.tolist())
        products = [each @ matrix for each, matrix in zip(groups, matrices, strict=False)]
        return torch.cat([*products, groups[-1].new_zeros(len(groups[-1]), matrices.size(2))])

    def divide(self: Any, factor: float, own: Any = FSDPModule.set_gradient_divide_factor) -> None:
        own(self, factor)
        self.set_force_sum_reduction_for_comms(True)  # Gloo has only a plain sum.

    def exchange(outputs: list[torch.Tensor], inputs: list[torch.Tensor], group: Any) -> None:
        received, sizes = torch.cat(outputs), [list(map(len, each)) for each in (outputs, inputs)]
        torch.distributed.all_to_all_single(received, torch.cat(inputs), *sizes, group)
        for output, values in zip(outputs, received.split(sizes[0]), strict=True):
            output.copy_(values)

    torch.distributed.all_to_all = exchange  # Gloo's needs tensors of one size.
    FSDPModule.set_gradient_divide_factor = divide
    VarlenInnerAttention.forward = attend
    torch._grouped_mm = grouped
    torch.Tensor.bfloat16 = lambda self: self  # The experts would compute in bf16.
    torchtitan.trainer.time = types.SimpleNamespace(
        sleep=lambda _: None, perf_counter=torchtitan.trainer.time.perf_counter
    )


use_cpu()


def microbatch(ids: torch.Tensor) -> Any:
    return TokenizedTrainingMicrobatch(
        input=ids,
        labels=(ids + 1) % VOCABULARY,
        positions=torch.arange(len(ids)) % LENGTH,
        padding_mask=torch.zeros(len(ids), dtype=torch.bool),
        loss_token_counts=torch.tensor(len(ids)),
        routing_token_counts=torch.tensor([len(ids)]),
    )


class Rows(BaseDataLoader):
    @dataclasses.dataclass(kw_only=True, slots=True)
    class Config(BaseDataLoader.Config):
        site: int = 0
        steps: int = STEPS

    def __init__(self, config: Config, dp_rank: int, dp_world_size: int, **more: Any) -> None:
        self.max_num_documents = config.max_num_documents
        self._rows = lambda: islice(batches(config.site, dp_rank, dp_world_size), config.steps)
        self._size, self._read = more["num_tokens_per_microbatch"], 0

    def __iter__(self) -> Iterator[Any]:
        parts = (part for ids in self._rows() for part in ids.split(self._size))
        for number, part in enumerate(parts):
            if number >= self._read:
                self._read += 1
                yield microbatch(part)

    def state_dict(self) -> dict[str, int]:
        return {"read": self._read}

    def load_state_dict(self, state: dict[str, int]) -> None:
        self._read = state["read"]


def model_config(parallelism: Any, has_experts: bool) -> Any:
    """A family's debug model with small sizes, and a vocabulary that four ranks share unevenly."""
    family, flavor = (qwen, "debugmodel_moe") if has_experts else (llama, "debugmodel")
    config = family.build_model_config(flavor, parallelism=parallelism, seq_len=LENGTH)
    sizes = {"n_layers": 2, "dim": WIDTH, "n_heads": 2, "attn_backend": "varlen"}
    sizes["enable_sp"] = parallelism.enable_sequence_parallel
    rope = CosSinRoPE.Config(dim=4, max_context_length=LENGTH)
    if has_experts:
        sizes |= {"n_kv_heads": 2, "head_dim": 4, "moe_hidden_dim": 8, "num_experts": 4, "top_k": 2}
        enable_ep = parallelism.expert_parallel_degree > 1
        config.layers = qwen._build_qwen3_moe_layers(**sizes, rope=rope, enable_ep=enable_ep)
        for layer in config.layers:  # This loss depends on how the batch is divided.
            layer.feed_forward.router.aux_loss = None
    else:
        config.layers = llama._build_llama3_layers(**sizes, rope=rope, hidden_dim=12)
    config.dim = config.norm.normalized_shape = WIDTH
    config.tok_embeddings.embedding_dim = config.lm_head.in_features = WIDTH
    config.vocab_size = config.tok_embeddings.num_embeddings = TOKENS
    config.lm_head.out_features, config.local_compile.regions = TOKENS, []
    return config


def recipe(
    site: int = 0, has_experts: bool = False, checkpointer: Any = None, **layout: Any
) -> Any:
    parallelism = ParallelismConfig(**layout)
    tokenizer = mock.Mock(spec=["build"])
    return Trainer.Config(
        model=model_config(parallelism, has_experts),
        loss=CrossEntropyLoss.Config(global_vocab_size=TOKENS),
        precision=PrecisionConfig(param_dtype="float32"),
        tokenizer=tokenizer,
        optim=Optim.Config(
            optimizer=OptimizersContainer.Config(
                optimizers=[AdamW.Config(pattern=".*", betas=(0.9, 0.999), **ADAM)]
            ),
            lr_scheduler=LRSchedulersContainer.Config(warmup_steps=0),
            max_norm=1e9,
        ),
        training=TrainingConfig(
            num_tokens_per_microbatch_per_dp_rank=ROWS // 4,
            num_tokens_per_train_step=ROWS,
            steps=2 * STEPS,  # The run is half as long, so the schedule is compressed.
            disable_accelerator_graphs=True,
        ),
        dataloader=Rows.Config(site=site, max_num_documents=ROWS // LENGTH),
        parallelism=parallelism,
        checkpointer=checkpointer,
        activation_remat=None,
        debug=DebugConfig(seed=0),
        dump_folder=f"titan-{site}",
    )


def layout(**settings: Any) -> Site:
    def main(site: int, joins: dict[str, Any], steps: int) -> None:
        config = recipe(site, **settings)
        config.dataloader.steps = steps
        trainer = config.build()
        if steps == STEPS:
            with CASE.assertNoLogs("diloco", "WARNING"):
                CASE.assertTrue(diloco.torchtitan.train(trainer, **joins).finished)
        else:  # The first start ends with its data.
            with CASE.assertRaisesRegex(diloco.DilocoError, "ended before the run"):
                diloco.torchtitan.train(trainer, **joins)
        trainer.close()

    return main


PIPELINE = {"pipeline_parallel_degree": 2, "num_pp_microbatches": 2}


class Torchtitan(unittest.TestCase):
    def check(self, *sites: tuple[int, Site], has_experts: bool = False) -> None:
        def save() -> None:
            trainer = recipe(has_experts=has_experts, **PIPELINE).build()
            diloco.save_initial(trainer.engine.model_parts, run.initial)

        def make() -> tuple[dict[str, torch.Tensor], Any]:
            model = model_config(ParallelismConfig(), has_experts).build()
            model.init_weights()

            def loss(ids: torch.Tensor) -> torch.Tensor:
                logits = model(ids, positions=torch.arange(len(ids)) % LENGTH)
                return torch.nn.functional.cross_entropy(logits, (ids + 1) % VOCABULARY)

            return dict(model.named_parameters()), loss

        def compare() -> None:
            initial = run.initial_tensors()
            hidden = [name for name in found if re.search(r"\.(wo|w2)\.weight", name)]
            hidden = [name for name in hidden if found[name].ndim == 2]
            wanted = plain_diloco(initial, make, hidden, lambda n: 1 - (2 * n + 1) / (2 * STEPS))
            assert_equal(found, wanted)

        def load() -> None:
            (model,) = recipe(has_experts=has_experts).build().engine.model_parts
            diloco.load_export(model, run.path("export"))
            for name, parameter in model.named_parameters():
                self.assertTrue(parameter.full_tensor().equal(found[name]), name)

        with new_run() as run:
            job(run, 2, save)
            found = train_with_restart(run, *sites)
            self.assertEqual(run.folded(), run.settings["train"]["tokens"])
            job(run, 1, compare)
            job(run, 2, load)

    def test_a_pipeline_with_fsdp2_beside_tensor_parallel_with_fsdp2(self) -> None:
        self.check((4, layout(**PIPELINE)), (4, layout(tensor_parallel_degree=2)))

    def test_expert_parallel_beside_hsdp(self) -> None:
        first = layout(has_experts=True, expert_parallel_degree=2)
        second = layout(has_experts=True, data_parallel_replicate_degree=2)
        self.check((4, first), (4, second), has_experts=True)

    def test_a_checkpoint_gives_the_optimiser_and_the_data_but_not_the_weights(self) -> None:
        def own() -> Site:
            checkpointer = CheckpointManager.Config(interval=INTERVAL, keep_latest_k=0)
            return layout(checkpointer=checkpointer)

        self.check(
            (2, own()), (2, layout(**PIPELINE, pipeline_parallel_schedule="Interleaved1F1B"))
        )

    def test_a_site_that_stops_saves_a_full_checkpoint(self) -> None:
        def build() -> Any:
            checkpointer = CheckpointManager.Config(interval=100, keep_latest_k=0)
            return recipe(checkpointer=checkpointer).build()

        def start(trains: bool) -> None:
            trainer, path = build(), run.path(f"place-{torch.distributed.get_rank()}")
            if trains:
                with self.assertRaises(diloco.TemporaryDilocoError):
                    stops = {"on_sync": lambda sync: sync.worker.stop()}
                    diloco.torchtitan.train(trainer, **options(run), **stops)
            else:
                trainer.engine.load_checkpoint()
            place = trainer.engine.num_completed_steps, trainer.dataloader.state_dict()
            trainer.close()
            if trains:
                torch.save(place, path)
            self.assertGreaterEqual(place[0], INTERVAL)
            self.assertEqual(place, torch.load(path))

        with Run(train={"batch_tokens": ROWS, "tokens": 100 * ROWS}) as run:
            job(run, 2, lambda: diloco.save_initial(build().engine.model_parts, run.initial))
            run.start_coordinator()
            job(run, 2, start, True)
            job(run, 2, start, False)

    def test_its_own_loader_continues_after_a_restart(self) -> None:
        def build() -> tuple[Any, Any]:
            """Returns a trainer, and a second loader of the same data."""
            config = recipe()
            config.tokenizer.build().configure_mock(
                encode=lambda text, **_: [int(each) for each in text], eos_id=17, bos_id=16
            )
            rows = SingleDatasetConfig(
                source=types.SimpleNamespace(build=lambda: texts), processor=TextProcessor.Config()
            )
            dataset = ConcatThenSplitPackingConfig(dataset=rows)
            config.dataloader = GrainDataLoader.Config(dataset=dataset, max_num_documents=16)
            trainer, shares = config.build(), torch.distributed.get_world_size()
            sizes = {"max_context_length": LENGTH, "num_tokens_per_microbatch": ROWS // 4}
            share = {"dp_world_size": shares, "dp_rank": torch.distributed.get_rank()}
            return trainer, config.dataloader.build(tokenizer=trainer.tokenizer, **share, **sizes)

        def start(stops: bool) -> None:
            (trainer, loader), path = build(), run.path(f"read-{torch.distributed.get_rank()}")
            wanted = [each.input.tolist() for each in islice(loader, 4 * STEPS)]
            engine, stop = trainer.engine, (lambda sync: sync.worker.stop()) if stops else None
            with mock.patch.object(
                engine, "forward_backward", wraps=engine.forward_backward
            ) as step:
                with self.assertNoLogs("diloco", "WARNING"), may_end_early():
                    diloco.torchtitan.train(trainer, **options(run), on_sync=stop)
            trainer.close()
            calls = [call.kwargs["microbatch_groups"] for call in step.call_args_list]
            read = [] if stops else torch.load(path)
            read += [each.input.tolist() for groups in calls for (each,) in groups]
            self.assertTrue(calls)
            self.assertEqual(read, wanted[: len(read)])
            torch.save(read, path)

        texts = [{"text": str(7**power)} for power in range(5, 60)]
        with Run(train={"batch_tokens": ROWS, "tokens": STEPS * ROWS}) as run:
            job(run, 2, lambda: diloco.save_initial(build()[0].engine.model_parts, run.initial))
            run.start_coordinator()
            job(run, 2, start, True)
            job(run, 2, start, False)

    def test_the_trainer_transformers_moves_a_bias_as_torchtitan_does(self) -> None:
        counts, optimizers = torch.randint(9, (64,)), mock.Mock()
        moe: Any = torch.nn.Identity()
        moe.load_balance_coeff, moe.freeze_expert_bias = 1e-3, False
        moe.expert_bias_E = torch.zeros(64)
        moe.router = types.SimpleNamespace(tokens_per_expert_E=counts.clone())
        model = torch.nn.ModuleDict({"layers": torch.nn.ModuleList([torch.nn.Sequential(moe)])})
        layout = mock.Mock(ep_enabled=False, **{"get_optional_mesh.return_value": None})
        with mock.patch.object(titan_moe, "MoE", torch.nn.Identity):
            titan_moe.register_moe_load_balancing_hook(optimizers, [model], layout)
            optimizers.register_step_pre_hook.call_args.args[0]()
        self.assertTrue(moe.expert_bias_E.equal(bias_change(counts, 1e-3)))

    def test_another_release_gets_a_warning(self) -> None:
        with mock.patch("torchtitan.__version__", "9.0.0"), self.assertLogs("diloco", "WARNING"):
            self.assertRaisesRegex(diloco.DilocoError, "9.0.0", diloco.torchtitan.train, None)

    def test_the_example(self) -> None:
        module = ["--module", "torchtitan_test", "--config"]
        run_example("titan_trainer.py", [*module, "recipe"], [*module, "other_recipe"], tokens=ROWS)


def other_recipe() -> Any:
    return recipe(1, tensor_parallel_degree=2)
