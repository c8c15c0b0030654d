"""One site of a baseline in link_bench.py. It prints a line before each sync, until it is ended.

Usage: link_baselines.py gloo|torchft RANK SITES PARAMETERS PIECES OWN_IP FIRST_SITE_IP IDLE_SECONDS
"""

import datetime
import itertools
import sys
import time

import torch
import torch.distributed as dist

PORT = 7600
TIMEOUT = datetime.timedelta(minutes=5)


def outer_optimizer(parameters):
    return torch.optim.SGD(parameters, lr=0.7, momentum=0.9, nesterov=True)


def gloo_syncs(rank, sites, parameters, pieces, _, first_ip):
    """OpenDiLoCo's sync: subtract, all-reduce in fp16, and take a Nesterov step."""
    address = f"tcp://{first_ip}:{PORT}"
    dist.init_process_group("gloo", address, TIMEOUT, world_size=sites, rank=rank)
    theta, local = torch.zeros(parameters), torch.zeros(parameters)
    theta.grad = torch.zeros(parameters)
    update = torch.zeros(parameters, dtype=torch.float16)
    parts = update.chunk(pieces)
    outer = outer_optimizer([theta])
    while True:
        yield
        update.copy_(torch.sub(theta, local, out=theta.grad))
        for work in [dist.all_reduce(part, async_op=True) for part in parts]:
            work.wait()
        theta.grad.copy_(update).div_(sites)
        outer.step()
        local.copy_(theta)


def torchft_syncs(rank, sites, parameters, pieces, own_ip, first_ip):
    """torchft's DiLoCo in fp32, because its `should_quantize` needs Triton and a GPU."""
    from torchft import Manager, ProcessGroupGloo
    from torchft.coordination import LighthouseServer
    from torchft.local_sgd import DiLoCo

    lighthouse = rank == 0 and LighthouseServer(bind=f"{own_ip}:{PORT}", min_replicas=sites)
    model = torch.nn.ParameterList(torch.zeros(parameters).chunk(pieces))
    store = dist.TCPStore(own_ip, 0, is_master=True, wait_for_workers=False)
    manager = Manager(
        ProcessGroupGloo(TIMEOUT),
        model.load_state_dict,
        model.state_dict,
        min_replica_size=sites,
        use_async_quorum=False,
        timeout=TIMEOUT,
        quorum_timeout=TIMEOUT,
        rank=0,
        world_size=1,
        store_addr=own_ip,
        store_port=store.port,
        lighthouse_addr=lighthouse.address() if lighthouse else f"http://{first_ip}:{PORT}",
        replica_id=str(rank),
        hostname=own_ip,
        init_sync=False,
    )
    inner, outer = torch.optim.SGD(model.parameters()), outer_optimizer(model.parameters())
    with DiLoCo(manager, [model], inner, outer, 1, pin_memory=False):
        for done in itertools.count():
            assert manager.current_step() == done, "torchft did not commit a sync"
            yield
            inner.step()  # Without gradients, the step is nothing but the sync.


def main():
    system, *numbers, own_ip, first_ip, idle = sys.argv[1:]
    torch.set_num_threads(1)
    syncs = {"gloo": gloo_syncs, "torchft": torchft_syncs}[system]
    for _ in syncs(*map(int, numbers), own_ip, first_ip):
        time.sleep(float(idle))
        print("a sync begins", flush=True)


if __name__ == "__main__":
    main()
