"""Megatron-Core's GPT, schedules and optimisers on Gloo ranks, from `tests/setup --frameworks`.

Megatron-Core needs a GPU, so `use_cpu` redirects its calls of torch.cuda. Its code is unchanged.
"""

import contextlib
import itertools
import re
import sys
import typing
import unittest
import warnings
from collections.abc import Iterator
from typing import Any
from unittest import mock

import torch
import torch.distributed as dist
from support import INTERVAL, Run, diloco, load_file
from two_layouts import (
    ADAM,
    ROUNDS,
    ROWS,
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


def use_cpu() -> None:
    def on_cpu(make: Any) -> Any:
        def made(*arguments: Any, **keys: Any) -> Any:
            if str(keys.get("device")).startswith("cuda"):
                keys["device"] = "cpu"
            return make(*arguments, **keys)

        return made

    for name in ("tensor", "empty", "zeros", "ones", "full", "arange"):
        setattr(torch, name, on_cpu(getattr(torch, name)))
    torch.cuda.current_device = lambda: "cpu"
    torch.cuda.set_device = torch.cuda.synchronize = lambda *_: None
    torch.cuda.current_stream = torch.cuda.Stream = mock.MagicMock()
    torch.cuda.stream = lambda _: contextlib.nullcontext()
    torch.cuda.is_current_stream_capturing = lambda: False
    torch.cuda.get_rng_state = lambda *_: torch.get_rng_state()
    torch.Tensor.cuda = torch.nn.Module.cuda = lambda self, *_, **__: self
    kind = torch.Tensor.type
    torch.Tensor.type = lambda self, *to: (
        kind(self, *to) if to else kind(self).replace("torch.", "torch.cuda.")
    )


if sys.version_info < (3, 12):  # Megatron-Core 0.21 uses two additions of that release.
    typing.override = lambda method: method
    warnings.warn = lambda *_, **__: None
torch.compile = lambda function=None, **_: function or (lambda inner: inner)
warnings.simplefilter("ignore")  # Megatron-Core warns of each GPU library that is absent.
from megatron.core import parallel_state, tensor_parallel  # noqa: E402
from megatron.core.distributed import (  # noqa: E402
    DistributedDataParallel,
    DistributedDataParallelConfig,
    finalize_model_grads,
)
from megatron.core.models.gpt import GPTModel, gpt_layer_specs  # noqa: E402
from megatron.core.optimizer import OptimizerConfig, get_megatron_optimizer  # noqa: E402
from megatron.core.optimizer_param_scheduler import OptimizerParamScheduler  # noqa: E402
from megatron.core.pipeline_parallel import get_forward_backward_func  # noqa: E402
from megatron.core.transformer import TransformerConfig, multi_token_prediction  # noqa: E402
from megatron.core.transformer.module import Float16Module  # noqa: E402
from megatron.core.transformer.moe import moe_utils  # noqa: E402

import diloco.megatron  # noqa: E402, F811

use_cpu()
moe_utils.te_general_gemm = None  # Only Transformer Engine defines it.
multi_token_prediction.is_inference_column_parallel_linear = lambda _: False  # This needs it too.
tensor_parallel.random._set_cuda_rng_state = lambda *_, **__: None
tensor_parallel.random._get_cuda_rng_state = lambda *_, **__: torch.get_rng_state()
CASE = unittest.TestCase()
LENGTH, WIDTH, STEPS = 8, 8, ROUNDS * INTERVAL


def new_gpt(tp: int = 1, pp: int = 1, ep: int = 1, **more: Any) -> Any:
    if not parallel_state.is_initialized():
        parallel_state.initialize_model_parallel(tp, pp, expert_model_parallel_size=ep)
    torch.manual_seed(0)
    tensor_parallel.model_parallel_cuda_manual_seed(0)
    config = TransformerConfig(
        num_layers=2,
        hidden_size=WIDTH,
        ffn_hidden_size=12,
        num_attention_heads=2,
        gated_linear_unit=True,  # Each rank then holds two boxes of the first projection.
        activation_func=torch.nn.functional.silu,
        add_bias_linear=False,
        hidden_dropout=0,
        attention_dropout=0,
        init_method_std=0.1,
        tensor_model_parallel_size=tp,
        pipeline_model_parallel_size=pp,
        expert_model_parallel_size=ep,
        pipeline_dtype=more.get("params_dtype", torch.float32),
        use_cpu_initialization=True,
        finalize_model_grads_func=finalize_model_grads,
        **more,
    )
    spec = gpt_layer_specs.get_gpt_layer_local_spec(more.get("num_moe_experts"))
    mtp = config.mtp_num_layers and gpt_layer_specs.get_gpt_mtp_block_spec(config, spec, False)
    return GPTModel(
        config,
        spec,
        mtp_block_spec=mtp,
        position_embedding_type="rope" if config.mtp_num_layers else "learned_absolute",
        vocab_size=18,
        max_sequence_length=LENGTH,
        share_embeddings_and_output_weights=not config.mtp_num_layers,
        pre_process=parallel_state.is_pipeline_first_stage(),
        post_process=parallel_state.is_pipeline_last_stage(),
    )


def wrapped(gpt: Any, is_distributed: bool) -> tuple[Any, Any]:
    bf16 = gpt.config.bf16
    wrapper = DistributedDataParallelConfig(use_distributed_optimizer=is_distributed)
    model = DistributedDataParallel(
        gpt.config, wrapper, Float16Module(gpt.config, gpt) if bf16 else gpt
    )
    settings = OptimizerConfig(
        lr=ADAM["lr"],
        min_lr=0,
        adam_eps=ADAM["eps"],
        clip_grad=0,
        bf16=bf16,
        use_distributed_optimizer=is_distributed,
    )
    return model, get_megatron_optimizer(settings, [model], config_overrides={})


def losses(model: Any, ids: torch.Tensor) -> torch.Tensor:
    rows = ids.view(-1, LENGTH)
    return model(rows, torch.arange(LENGTH).expand_as(rows), None, labels=(rows + 1) % 17)


def train(worker: diloco.Worker, model: Any, optimizer: Any, site: int, steps: int) -> None:
    def forward(rows: Iterator[torch.Tensor], chunk: Any) -> tuple[torch.Tensor, Any]:
        return losses(chunk, next(rows)), lambda each: (each.mean(), {})

    share = parallel_state.get_data_parallel_rank(), parallel_state.get_data_parallel_world_size()
    for ids in itertools.islice(worker.batches(batches(site, *share)), steps):
        model.zero_grad_buffer()
        optimizer.zero_grad()
        get_forward_backward_func()(
            forward_step_func=forward,
            data_iterator=iter([ids]),
            model=model,
            num_microbatches=1,
            seq_length=LENGTH,
            micro_batch_size=len(ids) // LENGTH,
        )
        optimizer.step()
        worker.log(tokens=len(ids))


def layout(is_distributed: bool, **shape: Any) -> Site:
    def main(site: int, joins: dict[str, Any], steps: int) -> None:
        model, optimizer = wrapped(new_gpt(**shape), is_distributed)
        rates, decay = (0, ADAM["lr"], 0, 0, 2 * STEPS, "linear"), (0.01, 0.01, 1, "constant")
        scheduler = OptimizerParamScheduler(optimizer, *rates, *decay)
        with CASE.assertNoLogs("diloco", "WARNING"), may_end_early():
            with diloco.megatron.Worker(model, optimizer, scheduler=scheduler, **joins) as worker:
                train(worker, model, optimizer, site, steps)

    return main


def run_name(name: str) -> str:
    """The key of a parameter of the unsplit model in Megatron's checkpoints."""
    name = name.replace("input_layernorm.", "self_attention.linear_qkv.layer_norm_")
    name = name.replace("pre_mlp_layernorm.", "mlp.linear_fc1.layer_norm_")
    return re.sub(r"local_experts", "experts", name)


class Megatron(unittest.TestCase):
    def setUp(self) -> None:
        self.enterContext(warnings.catch_warnings(action="ignore"))

    def check(self, *sites: tuple[int, Site], **shape: Any) -> None:
        def save() -> None:
            gpt = new_gpt(pp=2, **shape)
            diloco.save_initial(gpt, run.initial, shards=diloco.megatron.shards(gpt))

        def make() -> tuple[dict[str, torch.Tensor], Any]:
            gpt = new_gpt(**shape)
            named = {run_name(name): each for name, each in gpt.named_parameters()}
            return named, lambda ids: losses(gpt, ids).mean()

        def compare() -> None:
            hidden = [name for name in found if re.search(r"linear_\w+\.weight", name)]
            initial = load_file(run.initial)
            assert_equal(found, plain_diloco(initial, make, hidden, lambda n: 1 - (n + 1) / STEPS))
            gpt = new_gpt(**shape)
            diloco.load_export(gpt, run.path("export"), shards=diloco.megatron.shards(gpt))
            for name, parameter in gpt.named_parameters():
                self.assertTrue(parameter.equal(found[run_name(name)]), name)

        with new_run() as run:
            job(run, 2, save)
            found = train_with_restart(run, *sites)
            self.assertEqual(run.folded(), run.settings["train"]["tokens"])
            job(run, 1, compare)

    def test_tensor_parallel_beside_a_pipeline_with_distributed_optimisers(self) -> None:
        self.check((4, layout(True, tp=2)), (4, layout(True, pp=2)))

    def test_expert_parallel_beside_a_pipeline(self) -> None:
        experts = {"num_moe_experts": 2, "moe_token_dispatcher_type": "allgather"}
        self.check(
            (2, layout(True, ep=2, **experts)), (2, layout(False, pp=2, **experts)), **experts
        )

    def test_bf16_synchronises_the_master_weights(self) -> None:
        def save() -> None:
            gpt = new_gpt()
            diloco.save_initial(gpt, run.initial, shards=diloco.megatron.shards(gpt))

        def main(is_distributed: bool) -> None:
            gpt = new_gpt(tp=2, bf16=True, params_dtype=torch.bfloat16)
            model, optimizer = wrapped(gpt, is_distributed)
            with diloco.megatron.Worker(model, optimizer, **options(run)) as worker:
                train(worker, model, optimizer, 0, STEPS)
            for name, given in (("masters", optimizer), ("copies", None)):
                shards = diloco.megatron.shards(model, given)
                diloco.save_initial(model, run.path(f"{name}.safetensors"), shards=shards)

        for is_distributed in (False, True):
            settings = {"batch_tokens": ROWS, "tokens": 2 * INTERVAL * ROWS}
            with self.subTest(is_distributed), Run(train=settings, sync={"up": "fp32"}) as run:
                job(run, 1, save)
                run.start_coordinator()
                job(run, 4, main, is_distributed)
                final, initial = run.export(), load_file(run.initial)
                self.assertFalse([name for name in final if final[name].equal(initial[name])])
                for name, dtype in (("masters", torch.float32), ("copies", torch.bfloat16)):
                    wanted = {key: tensor.to(dtype) for key, tensor in final.items()}
                    found = load_file(run.path(f"{name}.safetensors"))
                    torch.testing.assert_close(found, wanted, rtol=0, atol=0)

    def test_a_tied_master_weight_may_differ_from_its_bf16_copy(self) -> None:
        def main() -> None:
            gpt = new_gpt(pp=2, bf16=True, params_dtype=torch.bfloat16)
            model, optimizer = wrapped(gpt, False)
            for parameter in gpt.parameters():  # A checkpoint's masters have more bits than bf16.
                parameter.main_param.detach().mul_(1 + 2**-12)
            diloco.save_initial(model, run.initial, shards=diloco.megatron.shards(model, optimizer))

        with Run() as run:
            job(run, 2, main)
            tied = load_file(run.initial)["embedding.word_embeddings.weight"]
            self.assertFalse(tied.equal(tied.bfloat16().float()))

    def test_multi_token_prediction_in_a_pipeline(self) -> None:
        def main() -> None:
            model, optimizer = wrapped(new_gpt(pp=2, mtp_num_layers=1), True)
            diloco.save_initial(model, run.initial, shards=diloco.megatron.shards(model, optimizer))

        with Run() as run:
            job(run, 2, main)
            self.assertTrue([name for name in load_file(run.initial) if name.startswith("mtp.")])

    def test_a_permuted_mapping_is_refused(self) -> None:
        def main() -> None:
            gpt = new_gpt(bf16=True, params_dtype=torch.bfloat16)
            model, optimizer = wrapped(gpt, False)
            first, second = (layer.mlp.linear_fc1.weight for layer in gpt.decoder.layers)
            first.main_param, second.main_param = second.main_param, first.main_param
            with self.assertRaisesRegex(diloco.DilocoError, "1.mlp.linear_fc1.weight differ"):
                diloco.megatron.Worker(model, optimizer, **options(run)).__enter__()

        with Run() as run:
            job(run, 1, main)

    def test_refusals(self) -> None:
        def main() -> None:
            def refused(words: str) -> Any:
                return self.assertRaisesRegex(diloco.DilocoError, words)

            gpt = new_gpt(tp=2)
            with refused("hold different values of"):
                diloco.Worker(gpt, torch.optim.SGD(gpt.parameters())).__enter__()
            model, optimizer = wrapped(gpt, True)
            with refused("use diloco.megatron.Worker"):
                diloco.Worker(model, optimizer).__enter__()
            with refused("on rank 1, .*KeyError"), contextlib.ExitStack() as faults:
                if dist.get_rank():
                    fault = mock.patch.object(gpt, "sharded_state_dict", side_effect=KeyError)
                    faults.enter_context(fault)
                diloco.megatron.Worker(model, optimizer)
            optimizer.config.use_precision_aware_optimizer = True
            with refused("does not support use_precision_aware_optimizer"):
                diloco.megatron.Worker(model, optimizer)

        with Run() as run:
            job(run, 2, main)

    def test_the_example(self) -> None:
        run_example("megatron_gpt.py", ["--tp", "2"], ["--pp", "2"])
