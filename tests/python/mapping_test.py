"""Shards that do not hold the model's own values are refused."""

import dataclasses
import unittest
from typing import Any
from unittest import mock

import torch
from support import Run, diloco
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from two_layouts import job

from diloco._model.optimizers import Optimizers
from diloco._model.shards import own_shards


class Mapping(unittest.TestCase):
    def test_master_weights_must_equal_the_model_within_rounding(self) -> None:
        def shards(name: str, tensor: torch.Tensor) -> list[diloco.Shard]:
            own = diloco.Shard(name, (9, 9), (0, 0), tensor)
            return [own, dataclasses.replace(own, values=master, master=True)]

        for dtype in (torch.bfloat16, torch.float16):
            master = torch.logspace(-12, 2, 81).view(9, 9)
            model = nn.ParameterDict({"table": master.to(dtype)})
            with Run() as run, mock.patch("diloco._model.mapping._CHUNK", 20):
                diloco.save_initial(model, run.initial, shards=shards)
                master[8, 7:] = master[8, 7:].flip(0)
                with self.assertRaisesRegex(diloco.DilocoError, "weights of table differ"):
                    diloco.save_initial(model, run.initial, shards=shards)
                with self.assertRaisesRegex(diloco.DilocoError, "weights of table differ"):
                    run.worker(model, torch.optim.SGD([master]), shards=shards).__enter__()

    def test_a_shard_must_not_be_its_neighbour_in_a_flat_buffer(self) -> None:
        def shards(name: str, _: torch.Tensor) -> diloco.Shard:
            return diloco.Shard(name, [4], [0], model[1 - int(name)])

        model = nn.ParameterList(torch.rand(2, 4).unbind())
        with Run() as run, self.assertRaisesRegex(diloco.DilocoError, "of 0, 1 differ"):
            diloco.save_initial(model, run.initial, shards=shards)

    def test_the_parts_of_a_dtensor_must_be_where_pytorch_has_them(self) -> None:
        def swapped(*arguments: Any) -> list[diloco.Shard]:
            (shard,) = own_shards(*arguments)
            return [dataclasses.replace(shard, offset=(2 - shard.offset[0], 0))]

        def main() -> None:
            model = fully_shard(nn.Linear(3, 4, bias=False), mesh=init_device_mesh("cpu", (2,)))
            diloco.save_initial(model, run.initial)
            with mock.patch("diloco._model.tensors.own_shards", swapped):
                with self.assertRaisesRegex(diloco.DilocoError, "of weight differ"):
                    diloco.save_initial(model, run.initial)

        with Run() as run:
            job(run, 2, main)

    def test_master_weights_count_in_the_learning_rate(self) -> None:
        groups = [{"params": [torch.ones(3)], "lr": rate} for rate in (0.1, 0.7)]
        self.assertAlmostEqual(Optimizers(torch.optim.SGD(groups)).learning_rate(), 0.5)
