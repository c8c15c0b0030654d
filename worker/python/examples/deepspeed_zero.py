"""Trains a small GPT-2 with DeepSpeed ZeRO on the bytes of a text file.

Start each worker, and --save-initial too, with `torchrun --standalone --nproc-per-node=N`.
"""

import argparse
import secrets
from pathlib import Path

import deepspeed
import torch
from transformers import AutoModelForCausalLM, GPT2Config

import diloco.deepspeed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--stage", type=int, choices=(1, 2, 3), default=2)
    parser.add_argument("--text", type=Path, default=__file__)
    parser.add_argument("--save-initial", metavar="FILE", help="write the run's model and exit")
    parser.add_argument("--coordinator", metavar="HOST:PORT")
    parser.add_argument("--name")
    args = parser.parse_args()

    shape = {"vocab_size": 256, "n_positions": 64, "n_embd": 64, "n_layer": 2, "n_head": 2}
    model = AutoModelForCausalLM.from_config(GPT2Config.from_dict(shape))  # type: ignore[no-untyped-call]
    schedule = {"total_num_steps": 100, "warmup_num_steps": 5, "warmup_max_lr": 3e-3}
    config = {
        "train_batch_size": 8,
        "zero_optimization": {"stage": args.stage, "reduce_bucket_size": 1_000_000},
        "bf16": {"enabled": torch.cuda.is_available()},
        "scheduler": {"type": "WarmupDecayLR", "params": schedule},
    }
    optimizer = torch.optim.AdamW(model.parameters())
    engine, *_ = deepspeed.initialize(model=model, optimizer=optimizer, config=config)
    if args.save_initial:
        diloco.save_initial(model, args.save_initial, shards=diloco.deepspeed.shards(engine))
        return

    rows = torch.frombuffer(bytearray(args.text.read_bytes()), dtype=torch.uint8).unfold(0, 64, 1)
    torch.manual_seed(secrets.randbits(31))  # Ranks and workers must not draw the same batches.
    with diloco.deepspeed.Worker(engine, coordinator=args.coordinator, name=args.name) as worker:
        while worker.running:
            drawn = torch.randint(len(rows), (engine.train_micro_batch_size_per_gpu(),))
            ids = rows[drawn].to(engine.device, torch.long)
            loss = engine(ids, labels=ids).loss
            worker.log(loss=loss, tokens=ids.numel())
            engine.backward(loss)
            engine.step()
            if engine.global_rank == 0:
                print(f"{worker.progress:4.0%} loss {loss.item():.3f}")


if __name__ == "__main__":
    main()
