"""DeepSpeed's own engine on Gloo ranks, from `tests/setup --frameworks`."""

import contextlib
import dataclasses
import itertools
import json
import math
import os
import sys
import unittest
from pathlib import Path
from typing import Any
from unittest import mock

os.environ["DS_ACCELERATOR"] = "cpu"

import deepspeed
import torch
import torch.distributed as dist
from accelerate import Accelerator, DistributedType, PartialState
from examples_test import tiny_llama
from sft_support import chat, sft, start_run, tiny, write_rows
from support import INTERVAL, Run, assert_holds, diloco
from trainer_test import Watch
from transformers import AutoModelForCausalLM, Trainer, TrainerCallback, TrainingArguments
from two_layouts import (
    ADAM,
    ROUNDS,
    ROWS,
    Mlp,
    Site,
    assert_equal,
    batches,
    job,
    loss_of,
    may_end_early,
    new_run,
    options,
    plain_mlp,
    run_example,
    train_with_restart,
)

import diloco.deepspeed  # noqa: F811
from diloco.huggingface import DilocoCallback, train as train_trainer

CASE = unittest.TestCase()
# DeepSpeed would compile an extension for collectives in shared memory.
sys.modules["deepspeed.comm.torch"].build_shm_op = lambda: None


def new_engine(stage: int, model: Any = None, halves: int = 1, **config: Any) -> Any:
    model = model or Mlp()
    trained = [each for each in model.parameters() if each.requires_grad]
    groups = [{"params": [each for each in trained if each.ndim == n]} for n in (1, 2)]
    zero = {"stage": stage, "reduce_bucket_size": 1000, "allgather_bucket_size": 1000}
    # Some parameters stay gathered, and a group has several flat partitions.
    zero |= {"stage3_param_persistence_threshold": 10, "sub_group_size": 50} if stage == 3 else {}
    zero |= config.pop("zero", {})
    config |= {
        "train_batch_size": ROWS,
        "gradient_accumulation_steps": halves,
        "gradient_clipping": 0,
        "zero_optimization": zero,
    }
    optimizer = torch.optim.AdamW([each for each in groups if each["params"]], **ADAM)
    return deepspeed.initialize(model=model, optimizer=optimizer, config=config)[0]


def train(worker: diloco.Worker, engine: Any, site: int, steps: int) -> None:
    halves = engine.gradient_accumulation_steps()
    rows = batches(site, dist.get_rank(), dist.get_world_size())
    parts = (half for ids in rows for half in ids.chunk(halves))
    for ids in itertools.islice(worker.batches(parts), steps * halves):
        engine.backward(loss_of(engine(ids), ids))
        engine.step()
        worker.log(tokens=len(ids))


def zero(stage: int, halves: int = 1) -> Site:
    def main(site: int, joins: dict[str, Any], steps: int) -> None:
        engine = new_engine(stage, halves=halves)
        with CASE.assertNoLogs("diloco", "WARNING"), may_end_early():
            with diloco.deepspeed.Worker(engine, **joins) as worker:
                worker.on_sync(lambda sync: sync.model(torch.arange(3)))
                train(worker, engine, site, steps)
        CASE.assertCountEqual(worker.flattened, Mlp.HIDDEN)

    return main


@dataclasses.dataclass
class StopAt(TrainerCallback):
    step: int

    def on_step_end(self, args: Any, state: Any, control: Any, **_: Any) -> None:
        control.should_training_stop |= state.global_step == self.step


class DeepSpeed(unittest.TestCase):
    def check(self, *sites: tuple[int, Site]) -> None:
        def save() -> None:
            engine = new_engine(3)
            diloco.save_initial(engine.module, run.initial, shards=diloco.deepspeed.shards(engine))

        def load() -> None:
            engine, plain, ids = new_engine(3), Mlp(), torch.arange(17)
            shards = diloco.deepspeed.shards(engine)
            diloco.load_export(engine.module, run.path("export"), shards=shards)
            plain.load_state_dict(found)
            torch.testing.assert_close(engine(ids), plain(ids))

        with new_run() as run:
            job(run, 2, save)
            found = train_with_restart(run, *sites)
            assert_equal(found, plain_mlp())
            self.assertEqual(run.folded(), run.settings["train"]["tokens"])
            job(run, 2, load)

    def test_zero_2_beside_zero_3(self) -> None:
        self.check((2, zero(2, halves=2)), (4, zero(3)))

    def test_zero_1_beside_zero_2(self) -> None:
        self.check((2, zero(1)), (4, zero(2)))

    def test_staggered_fragments_with_overlap_are_as_without_sharding(self) -> None:
        def plain() -> None:
            model = Mlp()
            optimizer = torch.optim.AdamW(model.parameters(), **ADAM)
            with diloco.Worker(model, optimizer, **options(run)) as worker:
                for ids in worker.batches(batches(0)):
                    loss_of(model(ids), ids).backward()
                    optimizer.step()
                    optimizer.zero_grad()

        def sharded() -> None:
            zero(3)(0, options(run), 100)

        exports = []
        for size, main in ((1, plain), (2, sharded)):
            with new_run(
                sync={"stagger": True, "overlap": 1, "mix": 0.5}, join={"wait_for": 1}
            ) as run:
                diloco.save_initial(Mlp(), run.initial)
                run.start_coordinator()
                job(run, size, main)
                exports.append(run.export())
        assert_equal(*exports)

    def test_the_export_of_a_partly_frozen_model_loads(self) -> None:
        def main(joins: bool) -> None:
            model = AutoModelForCausalLM.from_pretrained(base)
            model.model.layers[0].requires_grad_(False)
            engine = new_engine(3, model)
            if not joins:
                diloco.save_initial(model, run.initial, shards=diloco.deepspeed.shards(engine))
                return
            with diloco.deepspeed.Worker(engine, **options(run)) as worker:
                for ids in worker.batches(batches(0, dist.get_rank(), 2)):
                    engine.backward(engine(ids[None], labels=ids[None]).loss)
                    engine.step()
            torch.save(engine(probe).logits.detach(), run.path(f"logits-{dist.get_rank()}"))

        probe = torch.arange(8)[None]
        with Run(rounds=1) as run:
            base = tiny_llama(run.path("base"))
            job(run, 2, main, False)
            run.start_coordinator()
            job(run, 2, main, True)
            run.export()
            exported = AutoModelForCausalLM.from_pretrained(run.path("export"))
            torch.testing.assert_close(exported(probe).logits, torch.load(run.path("logits-1")))

    def test_bf16_synchronises_the_master_weights_and_follows_the_schedule(self) -> None:
        def main(stage: int, more: dict[str, Any]) -> None:
            limits = {"total_num_steps": 2 * ROUNDS * INTERVAL, "warmup_num_steps": 2}
            schedule = {"type": "WarmupDecayLR", "params": {**limits, "warmup_max_lr": 0.01}}
            engine = new_engine(stage, bf16={"enabled": True}, scheduler=schedule, **more)
            rates: list[float] = []
            engine.basic_optimizer.register_step_pre_hook(
                lambda inner, *_: rates.append(inner.param_groups[0]["lr"])
            )
            with diloco.deepspeed.Worker(engine, **options(run)) as worker:
                train(worker, engine, 0, 100)
            self.assertAlmostEqual(rates[-1], 0.01 / (limits["total_num_steps"] - 2))
            full = deepspeed.utils.safe_get_full_fp32_param
            masters = {name: full(each) for name, each in engine.module.named_parameters()}
            logits = engine(torch.arange(17)).detach()
            torch.save((masters, logits), run.path(f"out-{dist.get_rank()}"))

        accumulation = {"data_types": {"grad_accum_dtype": "fp32"}}
        for stage, more in ((1, accumulation), (2, {}), (3, {})):
            settings = {"batch_tokens": ROWS, "tokens": 2 * INTERVAL * ROWS}
            with self.subTest(stage), Run(Mlp(), train=settings, sync={"up": "fp32"}) as run:
                job(run, 2, main, stage, more)
                (masters, logits), plain = torch.load(run.path("out-1")), Mlp()
                torch.testing.assert_close(masters, run.export(), rtol=0, atol=0)
                plain.load_state_dict(masters)
                torch.testing.assert_close(logits, plain.bfloat16()(torch.arange(17)))

    def test_checkpoints_are_loaded_before_the_block_and_not_inside(self) -> None:
        def main() -> None:
            engine = new_engine(2)
            with (
                self.assertRaisesRegex(diloco.DilocoError, "ended before the run"),
                diloco.deepspeed.Worker(engine, **options(run)) as worker,
            ):
                train(worker, engine, 0, 1)
                engine.save_checkpoint(run.path("checkpoint"))
                train(worker, engine, 0, 2 * INTERVAL - 1)
            engine = new_engine(2)
            engine.load_checkpoint(run.path("checkpoint"))
            with self.assertRaisesRegex(diloco.DilocoError, "as if a checkpoint had been loaded"):
                with diloco.deepspeed.Worker(engine, **options(run)) as worker:
                    self.assertEqual(worker.version, 2)
                    engine.load_checkpoint(run.path("checkpoint"))
                    train(worker, engine, 0, INTERVAL)

        with Run(Mlp(), train={"batch_tokens": ROWS, "tokens": 100 * ROWS}) as run:
            job(run, 2, main)

    def test_zero_3_gets_back_the_counters_of_its_groups(self) -> None:
        def count(optimizer: Any, *_: object) -> None:
            for group in optimizer.param_groups:
                group["step"] = group.get("step", 0) + 1

        def start(steps: int) -> list[int | None]:
            engine = new_engine(3)
            inner = engine.optimizer.optimizer
            inner.register_step_post_hook(count)
            with may_end_early(), diloco.deepspeed.Worker(engine, **options(run)) as worker:
                train(worker, engine, 0, steps)
            return [group.get("step") for group in inner.param_groups]

        def main() -> None:
            saved = start(INTERVAL)
            self.assertTrue(all(saved))
            self.assertEqual(start(0), saved)

        with Run(Mlp(), train={"batch_tokens": ROWS, "tokens": 100 * ROWS}) as run:
            job(run, 2, main)

    def test_options_that_move_the_weights_change_nothing(self) -> None:
        def main() -> None:
            engine = new_engine(stage, zero=more, zero_force_ds_cpu_optimizer=False)
            with diloco.deepspeed.Worker(engine, **options(run)) as worker:
                train(worker, engine, 0, 100)

        on_cpu = {"device": "cpu", "pin_memory": False}
        wanted = None
        for stage, more in (
            (2, {}),
            (1, {"round_robin_gradients": True}),
            (2, {"round_robin_gradients": True}),
            (2, {"round_robin_gradients": True, "parameter_alignment": True}),
            (2, {"round_robin_gradients": True, "offload_optimizer": on_cpu}),
            (3, {"offload_optimizer": on_cpu, "offload_param": on_cpu}),
            (3, {"zero_hpz_partition_size": 2}),
            (3, {"leaf_module": {"names": ["4"]}}),
        ):
            settings = {"batch_tokens": ROWS, "tokens": 2 * INTERVAL * ROWS}
            run = Run(Mlp(), train=settings, sync={"up": "fp32"})
            with self.subTest((stage, more)), run:
                job(run, 2, main)
                assert_equal(found := run.export(), wanted := wanted or found)

    def test_a_permuted_mapping_is_refused(self) -> None:
        def swapped(*arguments: Any, own: Any = diloco.Shard.from_range, **keys: Any) -> Any:
            return [
                dataclasses.replace(each, offset=[2 - each.offset[0], 0])
                for each in own(*arguments, **keys)
            ]

        def main() -> None:
            # Equal values hide the fault until the run's model has been loaded and stepped.
            for stage, when in itertools.product((2, 3), ("at the start", "after the first step")):
                torch.manual_seed(0)
                model = torch.nn.Linear(4, 4, bias=False)
                model.weight.data *= when == "at the start"
                engine = new_engine(stage, model)
                with (
                    mock.patch.object(diloco.Shard, "from_range", swapped),
                    self.assertRaisesRegex(diloco.DilocoError, f"{when}.* of weight differ"),
                    diloco.deepspeed.Worker(engine, **options(run)),
                ):
                    engine.backward(engine(torch.ones(4)).sum())
                    engine.step()

        with Run(torch.nn.Linear(4, 4, bias=False)) as run:
            job(run, 2, main)

    def test_the_trainers_callback_is_as_without_deepspeed_across_restarts(self) -> None:
        def main(last_step: int) -> None:
            zero = {"stage": stage, "reduce_bucket_size": 1000, "allgather_bucket_size": 1000}
            keys = "train_micro_batch_size_per_gpu", "gradient_accumulation_steps"
            config = {"zero_optimization": zero, "gradient_clipping": 0}
            os.environ["MASTER_PORT"] = "1"  # Accelerate wants one, although the group exists.
            # Without a GPU, Accelerate would take each of DeepSpeed's ranks for a job of its own.
            PartialState._prepare_backend = lambda *_: ("gloo", DistributedType.MULTI_CPU)
            arguments = TrainingArguments(
                run.path("trainer"),
                deepspeed=config | dict.fromkeys(keys, "auto") if stage else None,
                use_cpu=not stage,
                ddp_backend="gloo",
                per_device_train_batch_size=1,
                gradient_accumulation_steps=2,
                max_steps=100,
                max_grad_norm=0,
                learning_rate=ADAM["lr"],
                adam_epsilon=ADAM["eps"],
                save_strategy="no",
                report_to="none",
                disable_tqdm=True,
            )
            model = AutoModelForCausalLM.from_pretrained(base)
            rows = [{"input_ids": ids, "labels": ids} for ids in torch.arange(128).view(-1, 4)]
            callbacks = [DilocoCallback(**options(run)), StopAt(last_step)]
            with may_end_early():
                Trainer(model, arguments, train_dataset=rows, callbacks=callbacks).train()
            torch.save(model(probe).logits.detach(), run.path(f"logits-{dist.get_rank()}"))

        wanted, probe = None, torch.arange(8)[None]
        base = tiny_llama(self.enterContext(Run()).path("base"))
        for stage in (0, 2, 3):
            initial = AutoModelForCausalLM.from_pretrained(base)
            with self.subTest(stage), Run(initial, rounds=2, sync={"up": "fp32"}) as run:
                for last_step in (INTERVAL, 100, 100):  # The last start finds the run finished.
                    job(run, 2, main, last_step)
                assert_equal(found := run.export(), wanted := wanted or found)
                exported = AutoModelForCausalLM.from_pretrained(run.path("export"))
                torch.testing.assert_close(exported(probe).logits, torch.load(run.path("logits-1")))

    def test_a_trainers_schedule_from_deepspeed_has_the_runs_length(self) -> None:
        def rates(how: str, max_steps: int) -> list[float]:
            keys = "warmup_min_lr", "warmup_max_lr", "warmup_num_steps", "total_num_steps"
            config = {
                "zero_optimization": {"stage": 2, "reduce_bucket_size": 1000},
                "train_micro_batch_size_per_gpu": "auto",
                "scheduler": {"type": "WarmupDecayLR", "params": dict.fromkeys(keys, "auto")},
            }
            given = {"deepspeed": config, "ddp_backend": "gloo", "disable_tqdm": True}
            arguments = TrainingArguments("out", max_steps=max_steps, warmup_steps=0.5, **given)
            rows = [{"input_ids": ids, "labels": ids} for ids in torch.arange(128).view(-1, 4)]
            model = AutoModelForCausalLM.from_pretrained(base)
            trainer = Trainer(model, arguments, None, rows, rows)
            trainer.add_callback(watch := Watch(None))
            if how == "train":
                train_trainer(trainer, **options(run))
            else:
                trainer.add_callback(DilocoCallback(**options(run)))
                trainer.train()
            return [rate / arguments.learning_rate for rate in watch.rates]

        def main(how: str) -> None:
            os.environ["MASTER_PORT"] = "1"
            wanted = [math.log(step, 4) for step in (1, 2, 3, 4)] + [1.0, 0.75, 0.5, 0.25]
            torch.testing.assert_close(rates(how, 1_000_000), wanted)

        base = tiny_llama(self.enterContext(Run()).path("base"))
        for how in ("train", "callback"):
            with Run(AutoModelForCausalLM.from_pretrained(base), rounds=2) as run:
                job(run, 1, main, how)
                self.assertEqual([bool(row.train_loss) for row in run.history()], [True, True])

    def test_a_fine_tune_under_zero_3_leaves_a_model_that_loads(self) -> None:
        def main() -> None:
            os.environ.update(MASTER_PORT="1", DILOCO_JOIN_TOKEN=token, DILOCO_NAME="a")
            PartialState._prepare_backend = lambda *_: ("gloo", DistributedType.MULTI_CPU)
            Accelerator.end_training = lambda _: None  # The job still needs its process group.
            own = "--deepspeed zero.json --use_cpu false --ddp_backend gloo --output_dir model"
            self.assertEqual(sft.main(f"{flags} {own} --dataset_name rows.jsonl".split()), 0)

        run = self.enterContext(Run())
        self.enterContext(contextlib.chdir(run.dir))
        self.enterContext(mock.patch("datasets.config.HF_DATASETS_CACHE", run.path("cache")))
        zero = {"stage": 3, "reduce_bucket_size": 1000}
        config = {"zero_optimization": zero, "train_micro_batch_size_per_gpu": "auto"}
        Path("zero.json").write_text(json.dumps(config))
        write_rows("rows.jsonl", [chat("q", f"{n}") for n in range(32)])
        flags = f"--model_name_or_path {tiny('base')} --max_steps 2 --loss_type nll"
        token = start_run(run, f"{flags} --sites 1 --ranks 2")
        job(run, 2, main)
        assert_holds(AutoModelForCausalLM.from_pretrained("model"), run.export(out="out"))

    def test_refusals(self) -> None:
        def main() -> None:
            def refused(words: str) -> Any:
                return self.assertRaisesRegex(diloco.DilocoError, words)

            engine = new_engine(3)
            version = ("0.20.4", "0.21.0")[dist.get_rank()]
            with (
                mock.patch("diloco._base.log.logger.warning") as warning,
                mock.patch("deepspeed.__version__", version),
            ):
                diloco.deepspeed.Worker(engine)
            self.assertEqual("0.21.0" in str(warning.call_args), dist.get_rank() == 0)
            with refused("use diloco.deepspeed.Worker"):
                diloco.Worker(engine, engine.optimizer).__enter__()
            with refused("DeepSpeed has partitioned"):
                diloco.save_initial(engine.module, run.initial)
            with refused("stage of 1, 2 or 3"):
                diloco.deepspeed.Worker(new_engine(0))

        with Run() as run:
            job(run, 2, main)

    def test_the_example(self) -> None:
        run_example("deepspeed_zero.py", ["--stage", "3"], ["--stage", "1"])
