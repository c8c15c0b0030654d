"""The geometry of shards, against slices of whole tensors and on many fake ranks."""

import itertools
import math
import random
import unittest
from collections.abc import Iterator

import torch
import torch.distributed as dist
from support import Run, diloco
from torch import nn
from torch.distributed.device_mesh import init_device_mesh
from torch.distributed.fsdp import fully_shard
from torch.distributed.tensor.parallel import ColwiseParallel, RowwiseParallel, parallelize_module
from torch.testing._internal.distributed.fake_pg import FakeStore

from diloco._base.ranks import Ranks
from diloco._model.boxes import Box, Boxes
from diloco._model.catalog import Catalog, Part
from diloco._model.parameters import Parameters
from diloco._model.shards import _held_runs
from diloco._model.tensors import Names, Selection

# The tensors of Llama 3 70B, with the dimension that tensor parallelism cuts.
LLAMA = {
    "embedding": ((128256, 8192), 0),
    "wq": ((8192, 8192), 0),
    "wk": ((1024, 8192), 0),
    "wo": ((8192, 8192), 1),
    "w1": ((28672, 8192), 0),
    "w2": ((8192, 28672), 1),
    "norm": ((8192,), None),
}


def random_tiles(draw: random.Random, box: Box) -> Iterator[Box]:
    dims = [dim for dim, size in enumerate(box.size) if size > 1]
    if not dims or draw.random() < 0.25:
        yield box
        return
    dim = draw.choice(dims)
    cut = draw.randrange(1, box.size[dim])
    for start, length in ((0, cut), (cut, box.size[dim] - cut)):
        offset, size = list(box.offset), list(box.size)
        offset[dim], size[dim] = offset[dim] + start, length
        yield from random_tiles(draw, Box(tuple(offset), tuple(size)))


def random_cases(count: int) -> Iterator[tuple[random.Random, torch.Tensor, Box, list[Box]]]:
    for seed in range(count):
        draw = random.Random(seed)
        shape = tuple(draw.randint(1, 6) for _ in range(draw.randint(0, 4)))
        outer = Box((0,) * len(shape), shape)
        whole = torch.arange(1.0, outer.volume + 1).view(shape)
        yield draw, whole, outer, list(random_tiles(draw, outer))


def llama_parts(rank: int) -> list[Part]:
    """The parts of a rank under FSDP2 over 64 ranks and tensor parallelism over 8."""
    parts = []
    for name, (shape, dim) in LLAMA.items():
        cuts = [(0, 8 if dim == 0 else 1, 64, rank // 8)]
        cuts += [] if dim is None else [(dim, 1, 8, rank % 8)]
        for runs in itertools.product(*_held_runs(shape, cuts, is_fsdp=True)):
            box = Box(tuple(run.start for run in runs), tuple(map(len, runs)))
            parts.append(Part(name, shape, "parameter", torch.float32, box, False))
    return parts


class Geometry(unittest.TestCase):
    def test_ranges_of_random_boxes_are_slices_of_the_whole(self) -> None:
        for draw, whole, outer, tiles in random_cases(200):
            held = [whole[box.within(outer)].clone() for box in tiles]
            shards = [
                diloco.Shard("t", whole.shape, box.offset, values)
                for box, values in zip(tiles, held, strict=True)
            ]
            if is_zero := draw.random() < 0.5:  # The boxes are then copies of flat masters.
                flat = torch.cat([whole.flatten(), torch.zeros(3)])
                cuts = [0, *sorted(draw.choices(range(len(flat)), k=3)), len(flat)]
                for start, end in itertools.pairwise(cuts):
                    shards += diloco.Shard.from_range(
                        "t", whole.shape, start, flat[start:end], True
                    )
                for values in held:
                    values.zero_()
            emptied = nn.ParameterList([torch.empty(0)])  # ZeRO 3 leaves a parameter like this.
            selection = Selection(emptied, declare=lambda *_, own=shards: own)
            parameters = Parameters(selection, selection.synced, Ranks())
            first = draw.randrange(outer.volume)
            count = draw.randint(1, outer.volume - first)
            window = torch.zeros(count + 2)
            parameters.read([[("t", first, 2, count)]], window)
            self.assertEqual(window[2:].tolist(), whole.flatten()[first : first + count].tolist())
            parameters.write([[("t", first, 2, count)]], -window)
            whole.view(-1)[first : first + count] *= -1
            if is_zero:
                self.assertEqual(flat.tolist(), [*whole.flatten().tolist(), 0, 0, 0])
                whole.clamp_(max=0)
            for box, values in zip(tiles, held, strict=True):
                self.assertTrue(values.equal(whole[box.within(outer)]))

    def test_a_missing_box_is_found(self) -> None:
        for draw, _, outer, tiles in random_cases(200):
            self.assertIsNone(Boxes(tiles, outer.size).hole() or Boxes(tiles, outer.size).overlap())
            lost = tiles.pop(draw.randrange(len(tiles)))
            hole = Boxes(tiles, outer.size).hole()
            self.assertEqual(Boxes([lost], outer.size).meeting(hole), [(0, hole)])

    def test_llama_3_70b_is_covered_exactly_on_512_ranks(self) -> None:
        lists = [llama_parts(rank) for rank in range(512)]
        catalog = Catalog(lists)
        for name, (shape, _) in LLAMA.items():
            size = math.prod(shape)
            self.assertEqual(sum(piece.box.volume for piece in catalog.pieces(name, 0, size)), size)
        with self.assertRaisesRegex(diloco.DilocoError, r"holds embedding\[128037:128256, 0:8192"):
            Catalog(lists[:-1])

        def compare() -> None:  # PyTorch's own sharding must give these boxes.
            for rank in (0, 77, 504, 511):
                self.assertEqual(sharded_llama(rank), [(p.name, p.box) for p in lists[rank]])

        with Run() as run:  # A process that has had fake tensors cannot fork after backward().
            run.fork(compare)
            run.join_forks()


def sharded_llama(rank: int) -> list[tuple[str, Box]]:
    dist.init_process_group("fake", store=FakeStore(), rank=rank, world_size=512)
    try:
        dp, tp = f"dp{rank}", f"tp{rank}"  # PyTorch's caches would return another rank's mesh.
        mesh = init_device_mesh("cpu", (64, 8), mesh_dim_names=(dp, tp))
        model = nn.Module()
        for name, (shape, dim) in LLAMA.items():
            with torch.device("meta"):
                layer = nn.RMSNorm(shape) if dim is None else nn.Linear(*shape[::-1], bias=False)
            if dim is not None:
                parallelize_module(layer, mesh[tp], (ColwiseParallel, RowwiseParallel)[dim]())
            model.add_module(name, layer)
        names = Names(fully_shard(model, mesh=mesh[dp]))
        shards = [shard for slot in names.slots() for shard in names.shards(slot)]
        return [(shard.name.removesuffix(".weight"), shard.box) for shard in shards]
    finally:
        dist.destroy_process_group()
