"""Every entry of a state_dict() is synchronised, constant or local."""

import io
import unittest
from typing import Any
from unittest import mock

import torch
from resume_test import start
from support import INTERVAL, Net, Run, adam, assert_holds, data, diloco, step
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from two_layouts import job


class Mixed(Net):
    def __init__(self, changes: bool = False) -> None:
        super().__init__(norm=nn.BatchNorm1d)
        self.teacher = nn.Parameter(torch.rand(5000), requires_grad=False)
        self.register_buffer("table", torch.arange(9) + 2**40)
        self.changes, self.calls = changes, 0

    def forward(self, ids: torch.Tensor) -> torch.Tensor:
        if self.changes:
            self.calls += 1
            self.teacher.data[1] += 1  # Neither a sample nor the tensor's version shows this.
            self.head.bias.data[3] += 1
        return super().forward(ids)

    def get_extra_state(self) -> Any:
        return {"calls": self.calls}

    def set_extra_state(self, state: Any) -> None:
        self.calls = state["calls"]


CHANGED = {"exclude": ["teacher", "head.bias"]}


class Entries(unittest.TestCase):
    def test_a_mask_that_the_model_makes_again_for_a_longer_input_is_local(self) -> None:
        def masked() -> Net:
            model = Net()
            model.register_buffer("mask", torch.ones(2, 2, dtype=torch.bool).tril())
            longer = torch.ones(8, 8, dtype=torch.bool).tril()
            model.register_forward_pre_hook(lambda *_: setattr(model, "mask", longer))
            return model

        with Run(masked(), rounds=2) as run:
            start(run, INTERVAL + 1, masked())
            start(run, None, masked())
            self.assertEqual(run.folded(), 2 * INTERVAL * 8)

    def test_each_is_listed_and_the_constants_are_checked_and_exported(self) -> None:
        model = Mixed()
        with Run(model) as run:
            model.table += 1
            with self.assertRaisesRegex(diloco.DilocoError, "the integers in table are not"):
                start(run, 0, model)
            start(run, 0, model, exclude="table")
            model.table -= 1
            with run.worker(model, adam(model)) as worker:
                wanted = dict.fromkeys(model.state_dict(), "synchronised")
            model.table += 1
            wanted |= dict.fromkeys(("teacher", "table", "head.bias"), "constant")
            wanted |= dict.fromkeys(("_extra_state", "blocks.2.num_batches_tracked"), "local")
            self.assertEqual(worker.entries, wanted)
            model.teacher.zero_()
            run.export("--dtype", "bf16")
            with self.assertLogs("diloco", "WARNING"):
                diloco.load_export(model, run.path("export"), frozen=True)
            assert_holds(model, {"table": Mixed().table, "teacher": Mixed().teacher})
            diloco.load_export(Net(norm=nn.BatchNorm1d), run.path("export"))

    def test_a_constant_may_change_only_if_excluded_and_then_survives_restarts(self) -> None:
        with Run(Mixed()) as run:
            with self.assertRaisesRegex(diloco.DilocoError, "changed head.bias.*exclude="):
                start(run, INTERVAL, Mixed(changes=True))
            self.assertEqual(run.folded(), 0)
            first = start(run, INTERVAL, Mixed(changes=True), **CHANGED)[0]
            start(run, INTERVAL, Mixed(), **CHANGED)
            last = start(run, 1, Mixed(), **CHANGED)[0]
            run.export()
            diloco.load_export(last, run.path("export"), frozen=True)
        assert_holds(last, {"teacher": first.teacher, "head.bias": first.head.bias})
        self.assertEqual(last.calls, INTERVAL)

    def test_a_change_that_the_checksum_misses_survives_a_restart(self) -> None:
        def make() -> Any:
            model = Mixed()
            model.register_buffer("turn", torch.eye(16, dtype=torch.bool)[1])
            return model

        def change(model: Any, *_: object) -> None:
            model.table += 1  # fp32 rounds this away.
            model.turn = model.turn.roll(1)

        with Run(first := make()) as run:
            first.register_forward_hook(change)
            start(run, INTERVAL, first, exclude=["table", "turn"])
            last = start(run, 0, make(), exclude=["table", "turn"])[0]
        self.assertEqual(last.table.tolist(), first.table.tolist())
        self.assertEqual(last.turn.tolist(), first.turn.tolist())

    def test_load_export_keeps_what_a_start_after_the_run_has_restored(self) -> None:
        with Run(Mixed(), rounds=1) as run:
            first = start(run, None, Mixed(changes=True), **CHANGED)[0]
            last = start(run, None, Mixed(), **CHANGED)[0]
            assert_holds(last, {"teacher": first.teacher})
            run.export()
            diloco.load_export(last, run.path("export"), frozen=True)
        assert_holds(last, {"teacher": first.teacher})

    def test_integers_are_saved_under_another_default_device(self) -> None:
        model = Mixed()
        with Run() as run, torch.device("meta"):
            diloco.save_initial(model, run.path("other.safetensors"))

    def test_stages_may_differ_in_whether_their_library_could_load_them(self) -> None:
        def main() -> None:
            rank = torch.distributed.get_rank()
            files = {"config.json": "{}"} if rank else {}
            with mock.patch("diloco._export.initial.pretrained_files", return_value=(files, [])):
                stage = nn.ModuleDict({f"stage{rank}": Net()})
                diloco.save_initial([stage], run.path("stages.safetensors"))

        with Run(Net()) as run:
            job(run, 2, main)

    def test_a_sharded_constant_may_change_on_one_rank(self) -> None:
        def make() -> Any:
            return fully_shard(Net(), mesh=init_device_mesh("cpu", (2,)))

        def changing(model: Any) -> torch.optim.Optimizer:
            optimizer, own = adam(model), model.head.bias.to_local()
            optimizer.register_step_post_hook(lambda *_: own.add_(torch.distributed.get_rank()))
            return optimizer

        def main() -> None:
            with self.assertRaisesRegex(diloco.DilocoError, "changed head.bias"):
                start(run, INTERVAL, make(), changing)
            model = start(run, INTERVAL, make(), changing, exclude="head.bias")[0]
            first = model.head.bias.full_tensor()
            self.assertFalse(first.equal(Net().head.bias))
            assert_holds(start(run, 0, make(), exclude="head.bias")[0], {"head.bias": first})

        with Run(Net()) as run:
            job(run, 2, main)

    def test_each_replica_gets_its_own_extra_state_back(self) -> None:
        def main() -> None:
            model, own = Mixed(), 4 + 400 * torch.distributed.get_rank()
            model.register_forward_hook(lambda *_: setattr(model, "calls", own))
            start(run, INTERVAL, model)
            self.assertEqual(start(run, 0, Mixed())[0].calls, own)

        with Run(Mixed()) as run:
            job(run, 2, main)
            with self.assertLogs("diloco", "WARNING") as logs:
                self.assertEqual(start(run, 0, Mixed())[0].calls, 0)
        self.assertRegex(str(logs.output), "must set _extra_state, .* from 2 to 1")

    def test_extra_state_returns_to_its_kind_of_device(self) -> None:
        def serialised(model: Any) -> bytes:
            with mock.patch("torch.serialization.location_tag", return_value="cuda:3"):
                torch.save({"calls": torch.tensor(model.calls)}, file := io.BytesIO())
            return file.getvalue()

        with Run(Mixed()) as run:
            with mock.patch("diloco._model.extra_state._serialised", serialised):
                start(run, 1, Mixed(changes=True), **CHANGED)
            with mock.patch("torch.serialization.default_restore_location") as move:
                move.side_effect = lambda storage, _: storage
                self.assertEqual(start(run, 0, Mixed(), **CHANGED)[0].calls, 1)
        self.assertIn("cuda", [call.args[1] for call in move.call_args_list])

    def test_load_export_keeps_the_scripts_frozen_weights(self) -> None:
        model = Mixed()
        with Run(Mixed().bfloat16()) as run:
            run.export()
            with self.assertNoLogs("diloco", "WARNING"):
                diloco.load_export(model, run.path("export"))
                diloco.load_export(model, run.path("export"), frozen=True)
            assert_holds(model, {"teacher": Mixed().teacher})
            model.load_state_dict(own := {"teacher": torch.rand(5000)}, strict=False)
            with self.assertRaisesRegex(diloco.DilocoError, "frozen teacher .*frozen=True"):
                diloco.load_export(model, run.path("export"))
            diloco.load_export(model, run.path("export"), frozen=False)
        assert_holds(model, own)

    def test_a_merge_after_the_loop_is_not_restored_but_the_loops_change_is(self) -> None:
        # The last step's sync comes after the merge. The sample misses element 1.
        for steps, merged in ((INTERVAL, slice(None)), (INTERVAL + 3, slice(1, 2))):
            with self.subTest(steps=steps), Run(model := Mixed()) as run:
                with self.assertLogs("diloco", "WARNING") as logs:
                    with run.worker(model, optimizer := adam(model), exclude="head.bias") as worker:
                        for number, batch in enumerate(worker.batches(data(0)), 1):
                            step(model, optimizer, batch)
                            model.head.bias.data += number >= steps - 1
                            if number == steps:
                                break
                        model.teacher.data[merged] += 1
                wanted = {"teacher": Mixed().teacher, "head.bias": model.head.bias}
                assert_holds(start(run, 0, Mixed(), exclude="head.bias")[0], wanted)
                self.assertIn("the change to teacher showed only after", str(logs.output))
