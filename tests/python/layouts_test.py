"""Sites in PyTorch's own parallel layouts and with shards=, on real ranks."""

import contextlib
import itertools
import tempfile
import unittest
from collections.abc import Callable, Iterator
from typing import Any
from unittest import mock

import torch
import torch.distributed as dist
from safetensors import safe_open
from safetensors.torch import save_file
from support import INTERVAL, Run, assert_holds, data, diloco, load_file
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor import Replicate, Shard, distribute_tensor
from torch.distributed.tensor.parallel import ColwiseParallel, RowwiseParallel, parallelize_module
from torch.distributed.tensor.placement_types import _StridedShard
from torch.utils._python_dispatch import TorchDispatchMode
from two_layouts import (
    ADAM,
    ROWS,
    Mlp,
    assert_equal,
    batches,
    job,
    loss_of,
    new_run,
    options,
    plain_mlp,
    train_with_restart,
)

CASE = unittest.TestCase()


@contextlib.contextmanager
def inferring(count: int) -> Iterator[None]:
    """The only warning is the leader's, about the number of batches that it has inferred."""
    with mock.patch("diloco._base.log.logger.handle") as handle:
        yield
    records = (call.args[0] for call in handle.call_args_list)
    warnings = [each.getMessage() for each in records if each.levelname == "WARNING"]
    CASE.assertEqual(len(warnings), dist.get_rank() == 0, warnings)
    for warning in warnings:
        CASE.assertRegex(warning, f"were {count};.*data_parallel=")


def loop(worker: diloco.Worker, rows: Any, steps: int, step: Callable[[Any], None]) -> None:
    for ids in itertools.islice(worker.batches(rows), steps):
        step(ids)
        worker.log(tokens=len(ids))
    CASE.assertCountEqual(worker.flattened, Mlp.HIDDEN)


def fsdp_with_tensor_parallel(site: int, joins: dict[str, Any], steps: int) -> None:
    """The vocabulary is uneven, and the norm and the head are sharded by FSDP2 alone."""
    mesh, model = init_device_mesh("cpu", (2, 2), mesh_dim_names=("a", "b")), Mlp()
    plan = {"0": RowwiseParallel(input_layouts=Replicate()), "2": ColwiseParallel()}
    parallelize_module(model, mesh["b"], {**plan, "4": RowwiseParallel()})
    fully_shard(model, mesh=mesh["a"])
    optimizer = torch.optim.AdamW(model.parameters(), **ADAM, foreach=False)

    def step(ids: torch.Tensor) -> None:
        loss_of(model(ids), ids).backward()
        optimizer.step()
        optimizer.zero_grad()

    with inferring(2), diloco.Worker(model, optimizer, **joins) as worker:
        loop(worker, batches(site, mesh["a"].get_local_rank(), 2), steps, step)


def pipeline(site: int, joins: dict[str, Any], steps: int) -> None:
    """Each rank has two stages of plain tensors, and each of the first three ends in a layer."""
    whole, rank = Mlp(), dist.get_rank()
    stages = [whole[:2], whole[3:5]] if rank == 0 else [whole[2:3], whole[5:]]
    optimizer = torch.optim.AdamW([p for each in stages for p in each.parameters()], **ADAM)

    def received(width: int) -> torch.Tensor:
        dist.recv(values := torch.empty(ROWS, width), 1 - rank)
        return values.requires_grad_()

    def step(ids: torch.Tensor) -> None:
        passes = []
        for stage, width in zip(stages, ((0, 12), (6, 6))[rank], strict=True):
            inputs = received(width) if width else ids
            passes.append((inputs, outputs := stage(inputs)))
            if stage is not stages[-1] or rank == 0:
                dist.send(outputs.detach(), 1 - rank)
        for inputs, outputs in reversed(passes):
            if rank == 1 and outputs is passes[-1][1]:
                loss_of(outputs, ids).backward()
            else:
                outputs.backward(received(outputs.size(1)))
            if inputs is not ids:
                dist.send(inputs.grad, 1 - rank)
        optimizer.step()
        optimizer.zero_grad()

    with inferring(1), diloco.Worker(stages, optimizer, **joins) as worker:
        loop(worker, batches(site), steps, step)


def rows_of(shape: tuple[int, ...], offsets: tuple[int, Any]) -> Any:
    def shards(name: str, tensor: torch.Tensor) -> diloco.Shard | None:
        offset = offsets[dist.get_rank()], 0
        return diloco.Shard(name, shape, offset, tensor) if name == "weight" else None

    return shards


class LargestTensor(TorchDispatchMode):
    """Records the largest storage that any operation makes."""

    nbytes = 0

    def __torch_dispatch__(
        self, function: Any, _: Any, arguments: Any = (), keys: Any = None
    ) -> Any:
        result = function(*arguments, **keys or {})
        if type(result) is torch.Tensor and not result._is_view():
            self.nbytes = max(self.nbytes, result.nbytes)
        return result


class Layouts(unittest.TestCase):
    def test_fsdp2_with_tensor_parallel_beside_a_pipeline(self) -> None:
        def save_and_load(export: str = "") -> None:
            whole = Mlp()
            stages = [(whole[:3], whole[3:])[dist.get_rank()]]
            if export:
                diloco.load_export(stages, export)
                assert_holds(stages[0], {name: found[name] for name in stages[0].state_dict()})
            else:
                diloco.save_initial(stages, run.initial)

        with new_run() as run:
            job(run, 2, save_and_load)
            found = train_with_restart(run, (4, fsdp_with_tensor_parallel), (2, pipeline))
            assert_equal(found, plain_mlp())
            self.assertEqual(run.folded(), run.settings["train"]["tokens"])
            job(run, 2, save_and_load, run.path("export"))

    def test_each_stage_may_name_its_own_layers_to_flatten(self) -> None:
        def flattened(patterns: list[str] | None) -> tuple[str, ...]:
            stage = (Mlp()[:3], Mlp()[3:])[dist.get_rank()]
            optimizer = torch.optim.SGD(stage.parameters())
            with run.worker([stage], optimizer, flatten=patterns) as worker:
                return worker.flattened

        def rank_main() -> None:
            rank = dist.get_rank()
            self.assertEqual(flattened((["0", "2"], ["4"])[rank]), ("0.weight", *Mlp.HIDDEN))
            self.assertEqual(flattened((None, ["4"])[rank]), ("4.weight",))
            with self.assertRaisesRegex(diloco.DilocoError, "'typo' matches no"):
                flattened((["2"], ["4", "typo"])[rank])

        with Run(Mlp(), sync={"flatten": True}) as run:
            job(run, 2, rank_main)

    def test_interleaved_and_replicated_dtensors_are_saved_and_loaded(self) -> None:
        def make(sharded: bool) -> nn.Module:
            torch.manual_seed(0)
            model = nn.ParameterList(
                torch.randn(*shape) for shape in ((8, 3), (3, 12), (13, 2), (5,))
            )
            model[3].requires_grad = False
            if sharded:
                mesh = init_device_mesh("cpu", (2, 2), mesh_dim_names=("a", "b"))
                cuts = _StridedShard(0, split_factor=2), _StridedShard(1, split_factor=3), Shard(0)
                for number, cut in enumerate(cuts):
                    part = distribute_tensor(
                        model[number].data, mesh["b"], [cut], src_data_rank=None
                    )
                    model[number] = nn.Parameter(part)
                fully_shard(model := Holder(model), mesh=mesh["a"])
                return model
            return Holder(model)

        class Holder(nn.Module):
            def __init__(self, inner: nn.Module) -> None:
                super().__init__()
                self.inner = inner

        def rank_main() -> None:
            diloco.save_initial(make(True), run.path("sharded.safetensors"))
            model = make(True)
            for parameter in model.parameters():
                parameter.to_local().data.mul_(not parameter.requires_grad)
            diloco.load_export(model, run.path("export"))
            torch.testing.assert_close(
                *([p.to_local() for p in each.parameters()] for each in (model, make(True)))
            )

        with Run(make(False)) as run:
            run.export()
            job(run, 4, rank_main)
            with (
                open(run.initial, "rb") as plain,
                open(run.path("sharded.safetensors"), "rb") as own,
            ):
                self.assertEqual(own.read(), plain.read())

    def test_no_rank_allocates_a_whole_tensor(self) -> None:
        def rank_main(joins: bool) -> None:
            model = nn.Embedding(rows // 2, 1024)
            model.weight.data.copy_(whole.chunk(2)[dist.get_rank()])
            optimizer = torch.optim.SGD(model.parameters())
            shards = rows_of((rows, 1024), (0, rows // 2))
            with LargestTensor() as largest:
                if not joins:
                    diloco.save_initial(model, run.initial, shards=shards)
                    self.assertLess(largest.nbytes, whole.nbytes)
                    return
                with diloco.Worker(model, optimizer, shards=shards, **options(run)) as worker:
                    for _ in worker.batches([0]):
                        model.weight.detach().mul_(0.5)
                        optimizer.step()
            self.assertLess(largest.nbytes, whole.nbytes)

        rows = 4200  # The whole tensor is a little larger than the window.
        whole = torch.rand(rows, 1024)
        with Run(rounds=1, sync={"up": "fp32"}, outer={"lr": 1, "momentum": 0}) as run:
            job(run, 2, rank_main, False)
            self.assertTrue(load_file(run.initial)["weight"].equal(whole))
            run.start_coordinator()
            job(run, 2, rank_main, True)
            torch.testing.assert_close(run.export()["weight"], whole / 2**INTERVAL)

    def test_frozen_checksums_are_those_of_earlier_releases(self) -> None:
        def rank_main() -> None:
            model = nn.Linear(2, 2)
            values = (torch.arange(4200 * 1024) % 251 / 7).view(4200, 1024)
            model.big = nn.Parameter(values, requires_grad=False)
            diloco.save_initial(fully_shard(model), run.initial)

        with Run() as run:
            job(run, 2, rank_main)
            found = safe_open(run.initial, "pt").metadata()["diloco.file.frozen.json"]
        self.assertEqual(found, '{"big": {"bf16": 404991231, "fp16": 1088922047}}')


class Refusals(unittest.TestCase):
    """Every rank must raise the same error, and then be ready for the next case."""

    def test_bad_layouts(self) -> None:
        def refused(words: str, model: Any, **more: Any) -> None:
            before = {name: tensor.clone() for name, tensor in model.state_dict().items()}
            with self.assertRaisesRegex(diloco.DilocoError, words):
                with run.worker(model, torch.optim.SGD(model.parameters()), **more):
                    pass
            assert_holds(model, before)
            if more:
                with self.assertRaisesRegex(diloco.DilocoError, words):
                    diloco.save_initial(model, run.path("refused.safetensors"), **more)

        def layer(rows: int = 2, seed: int = 0) -> nn.Module:
            torch.manual_seed(seed)
            return nn.Linear(3, rows, bias=False)

        def rank_main() -> None:
            rank = dist.get_rank()
            refused("ranks 0 and 1 hold different values of weight", layer(seed=rank))
            refused("different values", layer(seed=rank), shards=rows_of((2, 3), (0, 0)))
            refused(r"\[2, 3\] on rank 0, but \[3, 3\] on rank 1", layer(2 + rank))
            refused(r"no rank holds weight\[2:3, 0:3\]", layer(), shards=rows_of((5, 3), (0, 3)))
            refused(r"0:2, 0:3\] on rank 0 overlaps", layer(), shards=rows_of((3, 3), (0, 1)))
            refused("on rank 1, .*do not fit", layer(), shards=rows_of((4, 3), (0, 3)))
            refused("on rank 1, .*whole numbers", layer(), shards=rows_of((4, 3), (0, 2.5)))
            refused("on rank 0, .*by zero", layer(), shards=lambda *_: 1 / rank and None)
            refused("not Tensor", layer(), shards=lambda _, tensor: tensor)
            refused("takes a function", layer(), shards=[])
            refused("a copy", layer(), shards=lambda n, t: diloco.Shard(n, t.shape, (0, 0), t + 0))
            kept = diloco.Shard("weight", (2, 3), (0, 0), layer().weight.detach())
            refused("on rank 1, .*a copy", layer(), shards=lambda *_: kept if rank else None)
            refused("on rank 1, weight is frozen", layer().requires_grad_(rank == 0))
            with self.assertRaisesRegex(diloco.DilocoError, "cannot write"):
                path = f"{run.initial}/below-a-file.safetensors"
                diloco.save_initial(layer(), path, shards=rows_of((4, 3), (0, 2)))
            model = layer()
            optimizer = torch.optim.SGD(model.parameters())
            with self.assertRaisesRegex(diloco.DilocoError, "values of weight after training"):
                with run.worker(model, optimizer) as worker:
                    for _ in worker.batches([0]):
                        model.weight.grad = torch.full((2, 3), rank + 1.0)
                        optimizer.step()
            model = layer()
            optimizer = torch.optim.SGD(model.parameters())
            with self.assertRaisesRegex(diloco.DilocoError, "on rank 1, .*no longer has"):
                with run.worker(model, optimizer) as worker:
                    for _ in worker.batches([0]):
                        optimizer.step()
                        model.weight = None if rank else model.weight

        with Run(layer()) as run:
            job(run, 2, rank_main)
            self.assertEqual(run.folded(), 0)

    def test_arguments_that_differ_or_are_invalid_on_one_rank(self) -> None:
        def refused(words: str, **on_rank_1: Any) -> None:
            model = Mlp()
            given = {"optimizer": torch.optim.SGD(model.parameters()), **options(run)}
            worker = diloco.Worker(model, **given | (on_rank_1 if dist.get_rank() else {}))
            dist.barrier()  # A script may make collective calls of its own before the block.
            with self.assertRaisesRegex(diloco.DilocoError, words), worker:
                pass

        def rank_main() -> None:
            refused("rank 0 has resume=True, but rank 1 has resume=False", resume=False)
            refused("rank 1 has data_parallel=2", data_parallel=2)
            refused("need the same name", name="other")
            refused("on rank 1, data_parallel=0", data_parallel=0)
            refused("on rank 1, flatten= takes", flatten=True)
            refused("on rank 1, the hook must be", on_sync=1)
            refused("on rank 1, optimizer must be", optimizer=None)

        with Run(Mlp()) as run:
            job(run, 2, rank_main)
        with self.assertRaisesRegex(ValueError, "data_parallel=0"):
            diloco.Worker(model := Mlp(), torch.optim.SGD(model.parameters()), data_parallel=0)

    def test_replicas_are_checked_after_a_warm_up_without_changes(self) -> None:
        def rank_main() -> None:
            model = nn.Linear(3, 2, bias=False)
            nn.init.zeros_(model.weight)
            optimizer = torch.optim.SGD(model.parameters())
            with self.assertRaisesRegex(diloco.DilocoError, "values of weight after training"):
                with run.worker(model, optimizer) as worker:
                    for step, _ in enumerate(worker.batches([0])):
                        optimizer.param_groups[0]["lr"] = 0.1 * (step >= 2 * INTERVAL)
                        model.weight.grad = torch.full((2, 3), float(dist.get_rank()))
                        optimizer.step()

        with Run(nn.Linear(3, 2, bias=False)) as run:
            job(run, 2, rank_main)

    def test_dtensors_may_differ_only_within_their_mesh(self) -> None:
        def save(mesh: Any, seed: int) -> None:
            torch.manual_seed(seed)
            diloco.save_initial(fully_shard(nn.Linear(3, 4, bias=False), mesh=mesh), run.initial)

        def rank_main() -> None:
            mesh = init_device_mesh("cpu", (2, 2), mesh_dim_names=("a", "b"))
            save(mesh, dist.get_rank())
            save(mesh["b"], 0)
            with self.assertRaisesRegex(diloco.DilocoError, "ranks 0 and 2 hold different values"):
                save(mesh["b"], mesh["a"].get_local_rank())

        with Run() as run:
            job(run, 4, rank_main)

    def test_an_optimiser_that_cannot_be_hooked(self) -> None:
        class Shell(torch.optim.Optimizer):
            def __init__(self) -> None:
                self.param_groups = []

        for optimizer, words in ((Shell(), "cannot be hooked"), (object(), "not object")):
            self.assertRaisesRegex(diloco.DilocoError, words, diloco.Worker, Mlp(), optimizer)


class SavedState(unittest.TestCase):
    def test_state_returns_only_to_the_same_parts(self) -> None:
        def start(offsets: tuple[int, int], steps: int) -> tuple[Any, torch.Tensor]:
            model = nn.Linear(3, 2)
            optimizer = torch.optim.Adam(model.parameters())
            more = {"shards": rows_of((4, 3), offsets), "exclude": "bias"}
            with run.worker(model, optimizer, resume="state", **more) as worker:
                for _ in itertools.islice(worker.batches([0]), steps):
                    model.weight.grad = torch.full((2, 3), dist.get_rank() + 1.0)
                    model.bias.grad = model.weight.grad[:, 0].clone()
                    optimizer.step()
            return optimizer.state.get(model.weight, {}).get("exp_avg"), model.bias.detach()

        def rank_main() -> None:
            torch.manual_seed(dist.get_rank())
            saved = start((0, 2), INTERVAL)
            with self.assertNoLogs("diloco", "WARNING"):
                torch.testing.assert_close(start((0, 2), 0), saved)
            with self.assertLogs("diloco", "WARNING") as logs:
                self.assertIsNone(start((2, 0), 0)[0])
            self.assertIn(
                "without its state for weight, because the ranks now hold", logs.output[0]
            )

        with Run(nn.Linear(3, 4, bias=False)) as run:
            job(run, 2, rank_main)

    def test_an_excluded_tensor_returns_only_to_the_same_parts(self) -> None:
        def start(offsets: tuple[int, int], steps: int) -> list[float]:
            model = nn.Linear(3, 2)
            nn.init.zeros_(model.weight)
            nn.init.zeros_(model.bias)
            optimizer = torch.optim.SGD([model.bias])
            more = {"shards": rows_of((4, 3), offsets), "exclude": "weight"}
            with run.worker(model, optimizer, resume="state", **more) as worker:
                for _ in itertools.islice(worker.batches([0]), steps):
                    model.weight.detach().fill_(dist.get_rank() + 1)
                    model.bias.grad = torch.ones(2)
                    optimizer.step()
            return model.weight.unique().tolist()

        def rank_main() -> None:
            start((0, 2), INTERVAL)
            self.assertEqual(start((0, 2), 0), [dist.get_rank() + 1])
            with self.assertLogs("diloco", "WARNING") as logs:
                self.assertEqual(start((2, 0), 0), [0])
            self.assertIn("no saved values fit weight", logs.output[-1])

        with Run(nn.ParameterDict({"bias": torch.zeros(2)})) as run:
            job(run, 2, rank_main)

    def test_sharded_state_of_the_last_release_is_restored_with_a_warning(self) -> None:
        def start(steps: int) -> list[torch.Tensor]:
            model = fully_shard(Mlp())
            optimizer = torch.optim.Adam(model.parameters())
            with run.worker(model, optimizer, resume="state") as worker:
                for ids in itertools.islice(worker.batches(batches(0)), steps):
                    loss_of(model(ids), ids).backward()
                    optimizer.step()
            return [state["exp_avg"].to_local() for state in optimizer.state.values()]

        def rank_main() -> None:
            saved = start(INTERVAL)
            path = run.path("site-0", "python", f"state-{dist.get_rank()}.pt")
            state = torch.load(path)
            for entry in state["optimizers"][0]["parameters"].values():
                del entry["boxes"]
            torch.save(state, path)
            with self.assertLogs("diloco", "WARNING") as logs:
                torch.testing.assert_close(start(0), saved)
            self.assertIn("without its layout", logs.output[0])

        with Run(Mlp()) as run:
            job(run, 2, rank_main)


class Notices(unittest.TestCase):
    def test_a_sharded_table_is_not_silently_taken_for_a_shared_batch(self) -> None:
        def start(**more: Any) -> int:
            model, mesh = nn.Embedding(4, 3), init_device_mesh("cpu", (2,))
            model.weight = nn.Parameter(distribute_tensor(model.weight.data, mesh, [Shard(0)]))
            optimizer = torch.optim.SGD(model.parameters())
            with run.worker(model, optimizer, resume="state", **more) as worker:
                before = worker.position
                for _ in itertools.islice(worker.batches(data(0)), 3):
                    model.weight.grad = torch.full_like(model.weight, 1 + worker.position)
                    optimizer.step()
                    worker.log(tokens=2)
                return worker.position - before

        def rank_main() -> None:
            with inferring(1):
                inferred = start()
            with self.assertNoLogs("diloco", "WARNING"):
                self.assertEqual(start(data_parallel=2), 2 * inferred)

        with Run(nn.Embedding(4, 3)) as run:
            job(run, 2, rank_main)

    def test_a_weight_that_is_tied_across_stages_needs_one_name(self) -> None:
        def make(tied: bool) -> nn.Sequential:
            torch.manual_seed(0)
            model = nn.Sequential(nn.Embedding(4, 3), nn.Linear(3, 4, bias=False))
            if tied:
                model[1].weight = model[0].weight
            return model

        def join(**more: Any) -> None:
            stage = (make(True)[:1], make(True)[1:])[dist.get_rank()]
            with run.worker([stage], torch.optim.SGD(stage.parameters()), **more):
                pass

        def rank_main() -> None:
            with mock.patch("diloco._base.log.logger.warning") as warning:
                with self.assertRaisesRegex(diloco.DilocoError, "(?s)not in the run.*two names"):
                    join()
                has_warned = "0.weight and 1.weight" in str(warning.mock_calls)
                self.assertEqual(has_warned, dist.get_rank() == 0)
                warning.reset_mock()
                join(shards=lambda _, tensor: diloco.Shard("0.weight", (4, 3), (0, 0), tensor))
                stage = (make(False)[:1], make(False)[1:])[dist.get_rank()]
                diloco.save_initial([stage], run.path("untied.safetensors"))
                self.assertNotIn("untie", str(warning.mock_calls))

        with Run(make(True)) as run:
            job(run, 2, rank_main)

    def test_a_sync_that_unties_two_stages_is_an_error(self) -> None:
        model = nn.Sequential(nn.Embedding(4, 3), nn.Linear(3, 4, bias=False))
        model[1].weight = nn.Parameter(model[0].weight.detach().clone())

        def rank_main() -> None:
            stage = (model[:1], model[1:])[dist.get_rank()]
            optimizer = torch.optim.SGD(stage.parameters(), lr=0.1)
            with self.assertRaisesRegex(diloco.DilocoError, "untied 0.weight and 1.weight"):
                with run.worker([stage], optimizer) as worker:
                    for _ in worker.batches([0]):
                        stage[0].weight.grad = torch.ones(4, 3)
                        optimizer.step()

        with Run(model, sync={"fragments": 2}) as run:
            job(run, 2, rank_main)

    def test_different_values_are_not_silently_loaded_into_a_tied_tensor(self) -> None:
        model = nn.Sequential(nn.Embedding(4, 3), nn.Linear(3, 4, bias=False))
        model[1].weight = model[0].weight
        with tempfile.TemporaryDirectory() as export:
            path, values = f"{export}/model.safetensors", torch.rand(4, 3)
            save_file({"0.weight": values, "1.weight": values.clone()}, path)
            with self.assertNoLogs("diloco", "WARNING"):
                diloco.load_export(model, export)
            save_file({"0.weight": values, "1.weight": values + 1}, path)
            with self.assertRaisesRegex(diloco.DilocoError, "ties 0.weight to 1.weight"):
                diloco.load_export(model, export)

    def test_a_long_sync_is_not_reported_as_connecting(self) -> None:
        model = Mlp()
        with Run(model) as run, mock.patch("diloco._worker.session.Watchdog") as watchdog:
            with run.worker(model, torch.optim.SGD(model.parameters())):
                self.assertNotIn("connecting", watchdog.call_args.args[0]())
