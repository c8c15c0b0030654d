"""A whole run in one script: a coordinator, two workers and the trained model."""

import torch

import diloco


def train(site: int, address: str) -> None:
    torch.manual_seed(site)  # Each worker needs its own data.
    model = torch.nn.Linear(8, 1)
    optimizer = torch.optim.SGD(model.parameters(), lr=0.1)
    with diloco.Worker(model, optimizer, coordinator=address, name=f"site-{site}") as worker:
        for x in worker.batches(torch.randn(1000, 32, 8)):
            loss = (model(x) - x.sum(1, keepdim=True) - torch.randn(32, 1) / 1000).square().mean()
            loss.backward()
            optimizer.step()
            optimizer.zero_grad()
            worker.log(loss=loss)


if __name__ == "__main__":
    model = torch.nn.Linear(8, 1)
    sync, outer = {"interval": 10}, {"momentum": 0.5}  # These are sections of a run file.
    with diloco.Coordinator(
        model, tokens=12800, batch_tokens=32, workers=2, sync=sync, outer=outer
    ) as run:
        torch.multiprocessing.spawn(train, args=(run.address,), nprocs=2)  # type: ignore
        run.wait()
        run.load(model)
    print(f"1 + 2 + ... + 8 = {model(torch.arange(1.0, 9.0)).item():.1f}")
