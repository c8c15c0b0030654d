"""FSDP2 under torchrun, with Streaming DiLoCo, a scheduler and a compiled optimiser."""

import os
import sys
import unittest

import torch
from support import Net, Run, adam, assert_holds, data, diloco, harness, load_file
from torch.distributed.fsdp import fully_shard


def rank_main(directory, address):
    os.chdir(directory)
    torch.distributed.init_process_group("gloo")
    model = fully_shard(Net(norm=torch.nn.BatchNorm1d))
    diloco.save_initial(model, "initial.safetensors")
    optimizer = adam(model)
    worker = diloco.Worker(model, optimizer, coordinator=address, name="site-a")
    scheduler = torch.optim.lr_scheduler.LambdaLR(
        optimizer, lambda _: 1 - worker.progress // 0.6 / 2
    )
    step = torch.compile(optimizer.step, backend="eager")
    batches = data(torch.distributed.get_rank())
    loader = torch.utils.data.DataLoader([next(batches) for _ in range(9)], None, num_workers=1)
    with worker:
        for batch in worker.batches(loader):
            model(batch).backward()
            step()
            scheduler.step()
            optimizer.zero_grad()
    assert scheduler.get_last_lr() == [0.005]
    diloco.save_initial(model, "final.safetensors")
    torch.distributed.destroy_process_group()


class Torchrun(unittest.TestCase):
    def test_two_ranks_are_one_worker(self):
        with Run(sync={"preset": "streaming"}) as run:
            torchrun = [sys.executable, "-m", "torch.distributed.run", "--nproc-per-node=2"]
            torchrun += ["--master-addr=127.0.0.1", f"--master-port={harness.free_port()}"]
            run.workers[0] = run.start_program([*torchrun, __file__, run.dir, run.address], "job")
            run.wait(lambda: os.path.exists(run.initial), "the initial file is written")
            assert_holds(Net(norm=torch.nn.BatchNorm1d), run.initial_tensors())
            run.start_coordinator()
            run.finish()
            self.assertEqual([worker["name"] for worker in run.status()["workers"]], ["site-a"])
            final = load_file(run.path("final.safetensors"))
            del final["diloco.file.constants.safetensors"]  # The frozen bias is in there.
            torch.testing.assert_close(final, run.export(), rtol=0, atol=0)
            self.assertFalse(final["embed.weight"].equal(Net().embed.weight))


if __name__ == "__main__":
    rank_main(*sys.argv[1:])
